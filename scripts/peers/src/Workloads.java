import java.util.EnumMap;
import java.util.Map;

/** Runs of franz-go on a cluster of either system. The first `lead` seconds of a run are not counted. */
record Workloads(Options options) {
    static final int PARTITIONS = 100;
    /** In runs that go step by step: the steps for each second of `--seconds` or `--warmup`. */
    static final int STEPS = 75;

    /** The flags of a load at a fixed rate, whose groups commit. */
    static String steadyFlags(int rate, int bytes, int lead, int seconds) {
        return "--commits --rate %d --size %d --lead %d --steps %d".formatted(rate, bytes, (long) rate * lead, (long) rate * seconds);
    }

    Map<Figure, Double> keyed(Cluster cluster, int lead) throws Exception {
        return steady(cluster, lead, "keyed", "--groups 1", options.keyedRate(), Steady.VALUE_BYTES);
    }

    Map<Figure, Double> steady(Cluster cluster, int lead, String topic, String flags, int rate, int bytes) throws Exception {
        int seconds = 2 * options.seconds();
        double messages = (double) rate * seconds;
        try (Load load = new Load(cluster, "steady", topic, flags + " --zone " + Cluster.zone(0) + " " + steadyFlags(rate, bytes, lead, seconds))) {
            return SyncLoop.beside(Machine.WORK, () -> {
                Load.Cost cost = load.cost();
                Map<Figure, Double> result = new EnumMap<>(Map.of(Figure.RATE, messages / cost.times().seconds(), Figure.P50, cost.times().p50(),
                    Figure.P99, cost.times().p99(), Figure.CPU, cost.cpuMicros() / messages, Figure.CROSS_ZONE, cost.crossZoneBytes() / messages / bytes));
                if (!cost.metrics().isEmpty()) result.put(Figure.BATCH, messages / cost.metrics().get("managed_ledger_appends_total"));
                return result;
            });
        }
    }

    /** The workload is `commit` or `recommit`. */
    Map<Figure, Double> commits(Cluster cluster, int lead, String workload) throws Exception {
        int commits = STEPS * options.seconds();
        Load.Cost cost = Load.measure(cluster, workload, "commits", "--size 8 --lead %d --steps %d".formatted(STEPS * lead, commits));
        Map<Figure, Double> result = new EnumMap<>(Map.of(Figure.COMMIT_CPU, cost.cpuMicros() / 1e3 / commits, Figure.COMMIT_P50, cost.times().p50()));
        Map.of(Figure.ENTRIES, "managed_ledger_settle_entries_total", Figure.CALLS, "broker_owner_calls_total", Figure.ALLOCATIONS, Cluster.ALLOCATIONS)
            .forEach((figure, name) -> {
                if (cost.metrics().containsKey(name)) result.put(figure, cost.metrics().get(name) / commits);
            });
        return result;
    }

    /** Keyed messages for one group, a hundred at a time, so that the batches do not depend on the machine. */
    Map<Figure, Double> batches(Cluster cluster) throws Exception {
        int steps = STEPS * options.seconds();
        Load.Cost cost = Load.measure(cluster, "single", "batches", "--groups 1 --batch 100 --lead %d --steps %d".formatted(STEPS, steps));
        return Map.of(Figure.CPU, cost.cpuMicros() / steps / 100,
            Figure.BATCH_ALLOCATIONS, cost.metrics().get(Cluster.ALLOCATIONS) / cost.metrics().get("managed_ledger_appends_total"));
    }

    /** Writes the backlog whose batches have so many messages. */
    void fill(Cluster cluster, int batch) throws Exception {
        Load.measure(cluster, "fill", "backlog-" + batch, "--batch %d --steps %d".formatted(batch, Math.ceilDiv(options.partitionKib(), batch)));
    }

    Map<Figure, Double> drain(Cluster cluster, int batch, int first, int partitions) throws Exception {
        int messages = partitions * options.partitionKib();
        double bytes = (double) messages * Steady.VALUE_BYTES;
        Load.Cost cost = Load.measure(cluster, "drain", "backlog-" + batch, "--first %d --partitions %d --steps %d".formatted(first, partitions, messages));
        Map<Figure, Double> result = new EnumMap<>(Map.of(Figure.RATE, messages / cost.times().seconds(),
            Figure.DEVICE_READ, cost.device().readBytes() / bytes, Figure.DEVICE_READS, cost.device().reads() / bytes * (1 << 20)));
        // One partition is read within a few ticks of the CPU clock.
        if (partitions == 1) return result;
        result.put(Figure.CPU, cost.cpuMicros() / messages);
        if (cost.metrics().containsKey(Cluster.ALLOCATIONS)) {
            result.put(Figure.BROKER_ENTRY_ALLOCATIONS, cost.metrics().get(Cluster.ALLOCATIONS) * batch / messages);
            result.put(Figure.BOOKIE_ENTRY_ALLOCATIONS, cost.bookieMetrics().get(Cluster.ALLOCATIONS) * batch / messages);
        }
        return result;
    }
}
