import java.nio.file.Path;
import java.util.Map;

/** Runs of the Go SDK, each on a new standalone. */
record SdkWorkloads(Path executable, Map<String, String> environment) {
    /** Messages of 8 bytes that are due within ten seconds, in random order. Their latency counts from the due time. */
    Map<Figure, Double> delayed(int rate) throws Exception {
        int messages = 10 * rate;
        return run("delayed", "--rate %d --steps %d".formatted(rate, messages), load -> SyncLoop.beside(Machine.WORK, () -> {
            Load.Cost cost = load.cost();
            return Map.of(Figure.P50, cost.times().p50(), Figure.P99, cost.times().p99(), Figure.CPU, cost.cpuMicros() / messages,
                Figure.SENT_BYTES, cost.sentBytes() / messages, Figure.MESSAGE_ALLOCATIONS, cost.metrics().get(Cluster.ALLOCATIONS) / messages);
        }));
    }

    Map<Figure, Double> compressed(int consumers) throws Exception {
        int messages = 40_000;
        return run("compressed", "--consumers %d --size 100 --steps %d".formatted(consumers, messages), load -> {
            Load.Cost cost = load.cost();
            return Map.of(Figure.CPU, cost.cpuMicros() / messages, Figure.SENT_BYTES, cost.sentBytes() / messages);
        });
    }

    /** Ten seconds, so that pings of a longer interval count too. */
    Map<Figure, Double> waiting(int workers) throws Exception {
        return run("waiting", "--consumers " + workers + " --steps 10", load -> {
            Load.Cost cost = load.cost();
            return Map.of(Figure.POLLS, cost.metrics().get("process_task_polls_total") / cost.times().seconds() / workers);
        });
    }

    private interface Counted {
        Map<Figure, Double> of(Load load) throws Exception;
    }

    private Map<Figure, Double> run(String workload, String flags, Counted counted) throws Exception {
        try (Cluster cluster = new Cluster()) {
            new GemingaNodes(executable, cluster, environment).startStandalone();
            try (Load load = new Load(cluster, "http://" + cluster.grpc, workload, workload, flags)) {
                return counted.of(load);
            }
        }
    }
}
