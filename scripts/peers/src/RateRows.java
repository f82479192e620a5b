import java.util.ArrayList;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.OptionalInt;

/** OpenMessaging's load of 1 KiB on 100 partitions for one group: its highest rate, and the latency at half of Kafka's. */
final class RateRows {
    private static final double P99_MS_MAX = 50;
    private static final int BACKLOG_BATCH = 16;

    private enum Keys {
        WITH("100 partitions with keys", "--groups 1"),
        WITHOUT("100 partitions without keys", "--groups 1 --keyless");

        final String title;
        final String flags;

        Keys(String title, String flags) {
            this.title = title;
            this.flags = flags;
        }
    }

    private final Options options;
    private final Rounds rounds;
    private final Cluster kafka;
    private final Cluster ours;
    private final Map<Keys, Double> kafkasHighest = new HashMap<>();
    private int topics;

    /** Kafka must be warm. */
    RateRows(Options options, Rounds rounds, Cluster kafka, Cluster ours) {
        this.options = options;
        this.rounds = rounds;
        this.kafka = kafka;
        this.ours = ours;
    }

    List<Report.Ratio> highest() throws Exception {
        List<Report.Ratio> ratios = new ArrayList<>();
        for (Keys keys : Keys.values()) {
            Rounds.Entrant peer = searching(kafka, keys);
            ratios.addAll(rounds.ratios(keys.title + ", p99 below 50 ms", List.of(Figure.RATE), peer, searching(ours, keys)));
            kafkasHighest.put(keys, peer.middle(Figure.RATE));
        }
        return ratios;
    }

    /** A search begins where the last one ended. */
    private Rounds.Entrant searching(Cluster cluster, Keys keys) {
        List<Map<Figure, Double>> results = new ArrayList<>();
        return new Rounds.Entrant(cluster.name,
            () -> Map.of(Figure.RATE, search(cluster, keys, results.isEmpty() ? options.keyedRate() : results.getLast().get(Figure.RATE).intValue())), results);
    }

    private double search(Cluster cluster, Keys keys, int first) throws Exception {
        RateSearch search = RateSearch.UNTRIED;
        for (OptionalInt next; (next = search.next(first)).isPresent(); ) {
            int rate = next.getAsInt();
            Machine.settle();
            Map<Figure, Double> result;
            try (Load load = open(cluster, keys, rate, options.seconds())) {
                result = latency(load);
            }
            System.err.printf("  %s msg/s: %s%n", Rounds.text(rate), Rounds.describe(result));
            // Latency counts from when a message was due, so a system that falls behind misses it.
            search = search.after(rate, result.get(Figure.P99) < P99_MS_MAX);
        }
        return search.held();
    }

    List<Report.Ratio> halfRate() throws Exception {
        for (Keys keys : Keys.values()) {
            if (kafkasHighest.containsKey(keys)) continue;
            Rounds.Entrant peer = searching(kafka, keys);
            rounds.run(keys.title + ", p99 below 50 ms", peer);
            kafkasHighest.put(keys, peer.middle(Figure.RATE));
        }
        int steps = Math.ceilDiv((int) Options.messagesIn(options.largeMib()), Workloads.PARTITIONS * BACKLOG_BATCH);
        for (Cluster cluster : List.of(ours, kafka)) Load.measure(cluster, "fill", "behind", "--batch %d --steps %d".formatted(BACKLOG_BATCH, steps));
        Thread.sleep(options.rest() * 1000L);
        int backlog = steps * Workloads.PARTITIONS * BACKLOG_BATCH;
        List<Figure> reported = List.of(Figure.P99, Figure.P999);
        List<Report.Ratio> ratios = new ArrayList<>();
        for (Keys keys : Keys.values()) {
            int rate = Math.max(RateSearch.RATE_MIN, (int) (kafkasHighest.get(keys) / 2));
            String title = keys.title + ", " + Rounds.text(rate) + " msg/s";
            ratios.addAll(rounds.ratios(title, reported, alone(kafka, keys, rate), alone(ours, keys, rate)));
            ratios.addAll(rounds.ratios(title + ", beside a drain", reported, draining(kafka, keys, rate, backlog), draining(ours, keys, rate, backlog)));
        }
        return ratios;
    }

    private Rounds.Entrant alone(Cluster cluster, Keys keys, int rate) {
        return new Rounds.Entrant(cluster.name, () -> {
            try (Load load = open(cluster, keys, rate, 2 * options.seconds())) {
                return latency(load);
            }
        });
    }

    /** The backlog is read from the disk, evenly over the counted time, so that both systems have the same work. */
    private Rounds.Entrant draining(Cluster cluster, Keys keys, int rate, int backlog) {
        int seconds = 2 * options.seconds();
        return new Rounds.Entrant(cluster.name, () -> {
            cluster.awaitEmptyBrokerCaches();
            cluster.emptyPageCache();
            try (Load drain = new Load(cluster, "drain", "behind", "--spread %ds --steps %d".formatted(seconds, backlog));
                Load load = open(cluster, keys, rate, seconds)) {
                drain.beginCountedSteps();
                Map<Figure, Double> result = latency(load);
                result.put(Figure.CONSUMED, backlog / drain.awaitCountedSteps().seconds());
                return result;
            }
        });
    }

    /** Each run has a topic of its own, and deletes it. The servers free its space later. */
    private Load open(Cluster cluster, Keys keys, int rate, int seconds) throws Exception {
        Cluster.awaitSpace((long) rate * (Compare.LEAD + seconds));
        return new Load(cluster, "steady", "rate-" + ++topics,
            keys.flags + " --delete " + Workloads.steadyFlags(rate, Steady.VALUE_BYTES, Compare.LEAD, seconds));
    }

    private static Map<Figure, Double> latency(Load load) throws Exception {
        return SyncLoop.beside(Machine.WORK, () -> {
            Load.Times times = load.takeCountedSteps();
            return Map.of(Figure.P50, times.p50(), Figure.P99, times.p99(), Figure.P999, times.p999());
        });
    }
}
