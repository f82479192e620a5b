import java.util.ArrayList;
import java.util.HashSet;
import java.util.List;
import java.util.Map;
import java.util.Set;

/** The rows with three copies and many partitions. The clusters of Geminga and Kafka stay up from row to row. */
final class ClusterRows {
    private static final int PARTITIONS = Workloads.PARTITIONS;
    private static final int STEPS = Workloads.STEPS;

    /** A run on either cluster, whose first `lead` seconds are not counted. */
    private interface Work {
        Map<Figure, Double> run(Cluster cluster, int lead) throws Exception;
    }

    private final Options options;
    private final Rounds rounds;
    private final Workloads workloads;
    private Cluster ours;
    private Cluster kafka;
    private boolean isWarm;
    private RateRows rates;

    ClusterRows(Options options, Rounds rounds) {
        this.options = options;
        this.rounds = rounds;
        workloads = new Workloads(options);
    }

    private void start() throws Exception {
        if (kafka != null) return;
        kafka = new Cluster();
        ours = new Cluster();
        Kafka.startCluster(kafka);
        new GemingaNodes(options.executable(), ours, Map.of()).start();
        rates = new RateRows(options, rounds, kafka, ours);
    }

    void stop() {
        if (kafka == null) return;
        kafka.close();
        ours.close();
        kafka = null;
        isWarm = false;
    }

    /** Kafka's first run begins with its warm-up. That of a new cluster is longer, because three JVMs compile on the same cores. */
    private List<Report.Ratio> besideKafka(String title, List<Figure> reported, int warmup, Work work) throws Exception {
        start();
        int first = Math.max(Compare.LEAD, isWarm ? warmup : 3 * options.warmup());
        isWarm |= warmup > 0;
        List<Map<Figure, Double>> results = new ArrayList<>();
        return rounds.ratios(title, reported, new Rounds.Entrant(kafka.name, () -> work.run(kafka, results.isEmpty() ? first : Compare.LEAD), results),
            new Rounds.Entrant(ours.name, () -> work.run(ours, Compare.LEAD)));
    }

    List<Report.Ratio> keyed() throws Exception {
        return besideKafka("keyed, 100 partitions, " + Rounds.text(options.keyedRate()) + " msg/s",
            List.of(Figure.RATE, Figure.CPU, Figure.P99, Figure.CROSS_ZONE), options.warmup(), workloads::keyed);
    }

    List<Report.Ratio> fanout() throws Exception {
        return besideKafka("ten groups that name their zone", List.of(Figure.CROSS_ZONE, Figure.P99), options.warmup() / 2,
            (cluster, lead) -> workloads.steady(cluster, lead, "fanout", "--groups 10 --partitions 6", 300, 16 << 10));
    }

    RateRows rates() throws Exception {
        startWarm();
        return rates;
    }

    List<Report.Ratio> throttled() throws Exception {
        DiskLimit limit = DiskLimit.of(options);
        startWarm();
        try {
            return new ThrottledRow(options, rounds, limit).run(kafka, ours);
        } finally {
            stop();
        }
    }

    /** For the rows whose own load would fill the disk during a warm-up. */
    private void startWarm() throws Exception {
        start();
        if (!isWarm) workloads.keyed(kafka, 3 * options.warmup());
        isWarm = true;
    }

    List<Report.Ratio> commits() throws Exception {
        List<Figure> reported = List.of(Figure.COMMIT_CPU, Figure.ENTRIES, Figure.CALLS);
        List<Report.Ratio> ratios = new ArrayList<>(besideKafka("a commit of 100 new offsets", reported, options.warmup(), committing("commit")));
        ratios.addAll(besideKafka("a commit of 100 unchanged offsets", reported, 0, committing("recommit")));
        return ratios;
    }

    private Work committing(String workload) {
        return (cluster, lead) -> workloads.commits(cluster, lead, workload);
    }

    List<Report.Ratio> sparse() throws Exception {
        int messages = STEPS * options.seconds();
        List<Report.Ratio> ratios = new ArrayList<>();
        for (int partitions : List.of(3, options.sparsePartitions())) {
            ratios.addAll(besideKafka("one message on " + partitions + " partitions", List.of(Figure.CLIENT_BYTES, Figure.CPU), options.warmup() / 2,
                (cluster, lead) -> {
                    Load.Cost cost = Load.measure(cluster, "single", "sparse-" + partitions,
                        "--partitions %d --groups 1 --size 100 --lead %d --steps %d".formatted(partitions, STEPS * lead, messages));
                    return Map.of(Figure.CLIENT_BYTES, cost.clientBytes() / messages, Figure.CPU, cost.cpuMicros() / messages, Figure.P50, cost.times().p50());
                }));
        }
        return ratios;
    }

    /** Kafka writes its backlogs, and reads them to warm up, while Geminga's rest. */
    List<Report.Ratio> backlog() throws Exception {
        start();
        List<Integer> batches = List.of(1, 16);
        for (int batch : batches) workloads.fill(ours, batch);
        long written = System.nanoTime();
        for (int batch : batches) workloads.fill(kafka, batch);
        do {
            for (int batch : batches) workloads.drain(kafka, batch, 0, PARTITIONS);
        } while (Machine.secondsSince(written) < options.rest());
        ours.awaitEmptyBrokerCaches();
        List<Report.Ratio> ratios = new ArrayList<>();
        for (int batch : batches) {
            String title = "backlog, batches of " + batch + " KiB, ";
            ratios.addAll(besideKafka(title + "1 of 100 partitions", List.of(Figure.DEVICE_READ, Figure.DEVICE_READS), 0, fromDisk(batch, 0, 1)));
            ratios.addAll(besideKafka(title + "the other 99", List.of(Figure.RATE, Figure.CPU, Figure.DEVICE_READ, Figure.DEVICE_READS), 0,
                fromDisk(batch, 1, PARTITIONS - 1)));
        }
        return ratios;
    }

    /** Kafka reads from its page cache. Geminga's brokers have nothing of the partition in their caches when the first round begins. */
    List<Report.Ratio> catchUp() throws Exception {
        start();
        for (Cluster cluster : List.of(ours, kafka)) {
            Load.measure(cluster, "fill", "catch-up", "--partitions 1 --batch 512 --steps " + 2 * options.largeMib());
        }
        long messages = Options.messagesIn(options.largeMib());
        Work read = (cluster, _) -> {
            Load.Cost cost = Load.measure(cluster, "drain", "catch-up", "--partitions 1 --fetch-mib 8 --steps " + messages);
            return Map.of(Figure.RATE, messages / cost.times().seconds(), Figure.CPU, cost.cpuMicros() / messages);
        };
        for (long begun = System.nanoTime(); Machine.secondsSince(begun) < options.warmup(); ) read.run(kafka, 0);
        ours.awaitEmptyBrokerCaches();
        return besideKafka("catch-up on one partition with three copies", List.of(Figure.RATE, Figure.CPU), 0, read);
    }

    private Work fromDisk(int batch, int first, int partitions) {
        Set<Cluster> haveRead = new HashSet<>();
        return (cluster, lead) -> {
            if (!haveRead.add(cluster)) cluster.awaitEmptyBrokerCaches();
            cluster.emptyPageCache();
            return workloads.drain(cluster, batch, first, partitions);
        };
    }

    /** Pulsar's three bookies share the JVM of its one broker, so Geminga has one broker too. */
    List<Report.Ratio> besidePulsar() throws Exception {
        try (Cluster theirs = new Cluster(); Cluster cluster = new Cluster()) {
            Pulsar pulsar = new Pulsar(theirs.add(Cluster.Role.PEER, 0, 0), Cluster.ZONES);
            int rate = Math.max(1, options.keyedRate() / PARTITIONS);
            pulsar.steady(new Steady(PARTITIONS, rate, 0, 2 * options.warmup()));
            GemingaNodes nodes = new GemingaNodes(options.executable(), cluster, Map.of());
            nodes.start(1, List.of());
            for (int topic = 0; topic < PARTITIONS; topic++) nodes.run("topic create steady-" + topic + " --segments 1");
            Steady load = new Steady(PARTITIONS, rate, Compare.LEAD, options.seconds());
            return rounds.ratios("Pulsar's client, 100 topics of " + rate + " msg/s", List.of(Figure.RATE, Figure.CPU, Figure.P99),
                new Rounds.Entrant(pulsar.name + ", three synced copies", () -> Pulsar.steady(load, pulsar.urls.service(), theirs::cpuMicros)),
                new Rounds.Entrant(cluster.name, () -> Pulsar.steady(load, "pulsar://" + cluster.pulsar, cluster::cpuMicros)));
        }
    }
}
