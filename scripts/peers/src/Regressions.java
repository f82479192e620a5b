import java.nio.file.Path;
import java.util.ArrayList;
import java.util.EnumMap;
import java.util.HashMap;
import java.util.List;
import java.util.Map;

/** Runs two executables in turns, and names what the second does worse. */
final class Regressions {
    /** In the order in which they run. `volume` is the first, because it counts all that new bookies write. */
    static final List<String> ROWS =
        List.of("volume", "batches", "commits", "keyed", "backlog", "delayed", "compressed", "waiting", "catch-up", "publish", "latency");
    private static final List<String> CLUSTER_ROWS = ROWS.subList(0, ROWS.indexOf("delayed"));
    /** The slack of latencies in milliseconds: over a few seconds of load they vary by more than a tenth. */
    private static final double P50_SLACK = 0.2;
    private static final double P99_SLACK = 5;

    private enum Side { BEFORE, AFTER }

    private interface Turn {
        Map<Figure, Double> run(Side side) throws Exception;
    }

    /** Measures both sides, in this order. */
    private interface Round {
        Map<Side, Map<Figure, Double>> run(List<Side> order) throws Exception;
    }

    private final Options options;
    private final Workloads workloads;
    private final Map<Side, Cluster> clusters = new EnumMap<>(Side.class);
    private final List<Change> changes = new ArrayList<>();
    /** Another side begins each round, also where a row has only one. */
    private int roundsDone;

    Regressions(Options options) {
        this.options = options;
        workloads = new Workloads(options);
    }

    /** Returns the exit status: 1 if something is worse, or was not measured. */
    int run() {
        System.out.printf("before: %s%nafter: %s%n", executable(Side.BEFORE), executable(Side.AFTER));
        List<String> failed = new ArrayList<>();
        for (String row : options.rows()) {
            long begun = System.nanoTime();
            try {
                if (CLUSTER_ROWS.contains(row)) startClusters();
                else stopClusters();
                measure(row);
                System.err.printf("the row %s took %.0f s%n", row, Machine.secondsSince(begun));
            } catch (Exception failure) {
                if (Machine.ending) return 1;
                System.err.println("error: the row " + row + " failed: " + failure);
                failed.add(row);
                stopClusters();
            }
        }
        System.out.println("\n" + Change.HEADING);
        changes.forEach(change -> System.out.println(change.line()));
        System.out.print("\n" + Change.summary(changes, failed));
        return Change.status(changes, failed);
    }

    /** Each judged measure has its slack. A run that takes long and is mostly counted has one round. */
    private void measure(String row) throws Exception {
        int rounds = options.rounds();
        switch (row) {
            case "volume" -> judge("volume: 200 MiB on 100 partitions", 1, Map.of(Figure.DEVICE_WRITTEN, 0.0, Figure.COPY_READ, 0.05), this::volume);
            case "batches" -> inTurns("batches: 100 keyed messages at a time", rounds, Map.of(Figure.BATCH_ALLOCATIONS, 0.0, Figure.CPU, 0.0),
                side -> workloads.batches(clusters.get(side)));
            case "commits" -> inTurns("commits: 100 new offsets", rounds, Map.of(Figure.ALLOCATIONS, 0.0, Figure.COMMIT_CPU, 0.0),
                side -> workloads.commits(clusters.get(side), 1, "commit"));
            // Not its CPU: a faster server gets smaller requests.
            case "keyed" -> inTurns("keyed: " + Rounds.text(options.keyedRate()) + " msg/s", rounds,
                Map.of(Figure.P50, P50_SLACK, Figure.P99, P99_SLACK, Figure.CROSS_ZONE, 0.0), side -> workloads.keyed(clusters.get(side), Compare.LEAD));
            case "backlog" -> backlog();
            case "delayed" -> {
                inTurns("delayed: 3,000 a second", 1, Map.of(Figure.SENT_BYTES, 0.0), side -> sdk(side).delayed(3_000));
                inTurns("delayed: 30,000 a second", 1, Map.of(Figure.SENT_BYTES, 0.0, Figure.MESSAGE_ALLOCATIONS, 0.1, Figure.CPU, 0.0, Figure.P99, 20.0),
                    side -> sdk(side).delayed(30_000));
            }
            // The CPU of so short a run is known to two ticks of its clock.
            case "compressed" -> inTurns("compressed: 40 key-shared consumers", rounds, Map.of(Figure.SENT_BYTES, 0.0, Figure.CPU, 0.5),
                side -> sdk(side).compressed(40));
            case "waiting" -> inTurns("waiting: 500 workers", 1, Map.of(Figure.POLLS, 0.05), side -> sdk(side).waiting(500));
            case "catch-up" -> catchUp();
            case "publish" -> inTurns("publish: one producer", rounds, Map.of(Figure.RATE, 0.0, Figure.CPU, 0.0),
                side -> standalone(side).bench(Machine.WORK, "produce --count 1000000000000 --duration " + options.seconds()));
            case "latency" -> inTurns("latency: " + Rounds.text(options.rate()) + " msg/s", rounds, Map.of(Figure.P50, P50_SLACK, Figure.P99, P99_SLACK),
                side -> standalone(side).benchBesideSyncs(Machine.WORK, new Steady(1, options.rate(), Compare.LEAD, options.seconds()).asBench()));
            default -> throw new IllegalArgumentException(row);
        }
    }

    /** The bookies' own counts are apart, so both sides share the rest in which they sort. It has no warm-up, which they would sort then too. */
    private Map<Side, Map<Figure, Double>> volume(List<Side> order) throws Exception {
        int steps = 800;
        int batch = 256;
        Map<Side, Cluster.Traffic> before = new EnumMap<>(Side.class);
        Map<Side, Long> written = new EnumMap<>(Side.class);
        for (Side side : order) {
            Machine.settle();
            before.put(side, clusters.get(side).traffic());
            try (Load load = new Load(clusters.get(side), "single", "volume", "--groups 1 --batch %d --steps %d".formatted(batch, steps))) {
                load.takeCountedSteps();
            }
            written.put(side, System.nanoTime());
        }
        // A load begins with one message for each partition.
        double copies = (double) Cluster.ZONES * (Workloads.PARTITIONS + steps * batch) * Steady.VALUE_BYTES;
        Map<Side, Map<Figure, Double>> results = new EnumMap<>(Side.class);
        for (Side side : order) {
            restAfter(written.get(side));
            Cluster.Traffic traffic = clusters.get(side).traffic().since(before.get(side));
            results.put(side, Map.of(Figure.DEVICE_WRITTEN, traffic.written() / copies, Figure.COPY_READ, traffic.read() / copies));
        }
        return results;
    }

    private void backlog() throws Exception {
        List<Integer> batches = List.of(1, 16);
        for (Cluster cluster : clusters.values()) {
            for (int batch : batches) workloads.fill(cluster, batch);
        }
        restAfter(System.nanoTime());
        for (int batch : batches) {
            // The CPU of so short a run is known to a few ticks of its clock.
            Map<Figure, Double> slacks = new HashMap<>(Map.of(Figure.RATE, 0.0, Figure.CPU, 0.3));
            if (batch == 1) slacks.putAll(Map.of(Figure.BROKER_ENTRY_ALLOCATIONS, 0.03, Figure.BOOKIE_ENTRY_ALLOCATIONS, 0.03));
            inTurns("backlog: batches of " + batch + " KiB", options.rounds(), slacks, side -> {
                Cluster cluster = clusters.get(side);
                cluster.awaitEmptyBrokerCaches();
                cluster.emptyPageCache();
                return workloads.drain(cluster, batch, 0, Workloads.PARTITIONS);
            });
        }
    }

    private void catchUp() throws Exception {
        try (Server forBefore = new Server(); Server forAfter = new Server()) {
            Map<Side, GoSteps> steps = new EnumMap<>(Side.class);
            Map<Side, String> addresses = new EnumMap<>(Side.class);
            for (Side side : Side.values()) {
                Server server = side == Side.BEFORE ? forBefore : forAfter;
                addresses.put(side, standalone(side).listenFor("kafka", server));
                steps.put(side, new GoSteps(server, Options.messagesIn(options.backlogMib()), "none"));
                steps.get(side).run("produce", addresses.get(side), "kafka", Compare.REST);
            }
            inTurns("catch-up: franz-go", options.rounds(), Map.of(Figure.RATE, 0.0, Figure.CPU, 0.0),
                side -> steps.get(side).run("fetch", addresses.get(side), "kafka", 0));
        }
    }

    private void inTurns(String work, int planned, Map<Figure, Double> slacks, Turn turn) throws Exception {
        judge(work, planned, slacks, order -> {
            Map<Side, Map<Figure, Double>> results = new EnumMap<>(Side.class);
            for (Side side : order) {
                if (!Machine.settle()) System.err.println("the next run begins on a busy machine");
                results.put(side, turn.run(side));
            }
            return results;
        });
    }

    private void judge(String work, int planned, Map<Figure, Double> slacks, Round round) throws Exception {
        List<Map<Figure, Double>> before = new ArrayList<>();
        List<Map<Figure, Double>> after = new ArrayList<>();
        List<Change> row = List.of();
        while (Change.needsRound(row, before.size(), planned)) {
            List<Side> order = List.of(Side.values());
            Map<Side, Map<Figure, Double>> results = round.run(roundsDone++ % 2 == 0 ? order : order.reversed());
            before.add(results.get(Side.BEFORE));
            after.add(results.get(Side.AFTER));
            System.err.printf("%s, round %d%n  before: %s%n  after: %s%n", work, before.size(), Rounds.describe(before.getLast()), Rounds.describe(after.getLast()));
            row = slacks.keySet().stream().sorted().map(figure -> Change.of(work, figure, slacks.get(figure), before, after)).toList();
        }
        Rounds.explainStalls(work + ", before", before);
        Rounds.explainStalls(work + ", after", after);
        changes.addAll(row);
    }

    private void restAfter(long nanos) throws InterruptedException {
        Thread.sleep(Math.max(0, Math.round(1000 * (options.rest() - Machine.secondsSince(nanos)))));
    }

    private void startClusters() throws Exception {
        if (!clusters.isEmpty()) return;
        for (Side side : Side.values()) {
            clusters.put(side, new Cluster());
            new GemingaNodes(executable(side), clusters.get(side), Map.of()).start();
        }
    }

    private void stopClusters() {
        clusters.values().forEach(Cluster::close);
        clusters.clear();
    }

    private Path executable(Side side) {
        return side == Side.BEFORE ? options.against().orElseThrow() : options.executable();
    }

    private Geminga standalone(Side side) {
        return new Geminga(executable(side), options.bookies());
    }

    private SdkWorkloads sdk(Side side) {
        return new SdkWorkloads(executable(side), Map.of());
    }
}
