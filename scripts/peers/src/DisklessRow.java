import java.io.IOException;
import java.util.ArrayList;
import java.util.EnumMap;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.concurrent.atomic.AtomicReference;
import org.apache.kafka.clients.admin.Admin;
import org.apache.kafka.clients.admin.NewTopic;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.serialization.ByteArraySerializer;

/** A diskless topic beside an ordinary one and Kafka, with clients in all zones. A diskless run is the whole life of one ledger of each partition. */
final class DisklessRow {
    /** Batches a second: 20 MiB/s at 16 KiB. */
    private static final int RATE = 1_280;
    /** A Kafka producer has five requests in flight, which must span the 250 ms between two uploads. More only adds to the latency. */
    private static final int LINGER_MS = 60;
    /** Seconds of load before the counted ones. */
    private static final int LEAD = 5;
    /** Seconds without load, in which requests are counted. */
    private static final int IDLE = 5;
    /** Seconds that a ledger is open beyond those, for the start of the clients. */
    private static final int MARGIN = 20;
    private static final String UPLOADS = "managed_ledger_uploads_total";

    private enum Kind { KAFKA, ORDINARY, DISKLESS }

    private final Options options;
    private final Rounds rounds;
    private final int disklessSeconds;
    private int topics;
    private SlowStore store;

    DisklessRow(Options options, Rounds rounds) {
        this.options = options;
        this.rounds = rounds;
        disklessSeconds = 15 * options.seconds();
    }

    /** The whole row, or only one round of Geminga with batches of 16 KiB. */
    List<Report.Ratio> run(boolean isWhole) throws Exception {
        try (Server gateway = new Server(); Server front = new Server(); Cluster ours = new Cluster(); Cluster kafka = new Cluster()) {
            store = new SlowStore(gateway, front);
            Map<String, String> environment = new HashMap<>(store.environment());
            environment.put("GEMINGA_DISKLESS_LEDGER_MS", Long.toString(ledgerMillis()));
            environment.put("GEMINGA_BACKUP_URL", "file://" + gateway.directory); // backups are not the topic's requests
            new GemingaNodes(options.executable(), ours, environment).start();
            if (!isWhole) {
                new Rounds(1, rounds.geminga()).run(title(16), entrant(ours, Kind.ORDINARY, 16), entrant(ours, Kind.DISKLESS, 16));
                return List.of();
            }
            Kafka.startCluster(kafka);
            steady(kafka, Kind.KAFKA, 1 << 10, 3 * options.warmup());
            List<Report.Ratio> ratios = new ArrayList<>();
            for (int kib : List.of(16, 1)) {
                ratios.addAll(rounds.ratios(title(kib), List.of(Figure.CROSS_ZONE, Figure.BOOKIE_BYTES, Figure.ALL_PUTS, Figure.LIVE_GETS, Figure.ALL_GETS,
                    Figure.CONFIRM_P99, Figure.P99, Figure.GB_CPU, Figure.ALL_GB_CPU),
                    entrant(kafka, Kind.KAFKA, kib), entrant(ours, Kind.ORDINARY, kib), entrant(ours, Kind.DISKLESS, kib)));
            }
            oneProducer(kafka, Kind.KAFKA);
            ratios.addAll(rounds.ratios("diskless, one Java producer with default settings", List.of(Figure.RATE),
                new Rounds.Entrant(name(kafka, Kind.KAFKA), () -> oneProducer(kafka, Kind.KAFKA)),
                new Rounds.Entrant(name(ours, Kind.ORDINARY), () -> oneProducer(ours, Kind.ORDINARY)),
                new Rounds.Entrant(name(ours, Kind.DISKLESS), () -> oneProducer(ours, Kind.DISKLESS))));
            return ratios;
        }
    }

    private long ledgerMillis() {
        return 1000L * (LEAD + disklessSeconds + IDLE + MARGIN);
    }

    /** Brokers close ledgers when the wall clock is at a multiple of their age, and a run must fit between two such times. */
    private void awaitNewLedgers() throws InterruptedException {
        long passed = System.currentTimeMillis() % ledgerMillis();
        if (passed > 1000L * MARGIN / 2) Thread.sleep(ledgerMillis() - passed);
    }

    private static String title(int kib) {
        return "diskless, " + Rounds.text(RATE) + " batches/s of " + kib + " KiB";
    }

    private static String name(Cluster cluster, Kind kind) {
        return kind == Kind.DISKLESS ? "geminga, diskless" : cluster.name;
    }

    private Rounds.Entrant entrant(Cluster cluster, Kind kind, int kib) {
        return new Rounds.Entrant(name(cluster, kind), () -> steady(cluster, kind, kib << 10, kind == Kind.DISKLESS ? disklessSeconds : 4 * options.seconds()));
    }

    private Map<Figure, Double> steady(Cluster cluster, Kind kind, int size, int seconds) throws Exception {
        Cluster.awaitSpace((long) RATE * (LEAD + seconds) * size / Steady.VALUE_BYTES);
        if (kind == Kind.DISKLESS) awaitNewLedgers();
        try (Topic topic = new Topic(cluster, kind)) {
            double uploads = cluster.metrics().getOrDefault(UPLOADS, 0.0);
            Load.Cost cost;
            SlowStore.Requests requests;
            try (Load load = new Load(cluster, "zones", topic.name,
                "--zones %d --groups %1$d --linger %dms %s".formatted(Cluster.ZONES, LINGER_MS, Workloads.steadyFlags(RATE, size, LEAD, seconds)))) {
                store.takeRequests();
                cost = load.cost();
                requests = store.takeRequests();
            }
            double messages = (double) RATE * seconds;
            double bytes = messages * size;
            Map<Figure, Double> result = new EnumMap<>(Map.of(Figure.RATE, messages / cost.times().seconds(), Figure.P99, cost.times().p99(),
                Figure.CONFIRM_P99, cost.times().publishP99(), Figure.CROSS_ZONE, cost.crossZoneBytes() / bytes, Figure.GB_CPU, cost.cpuMicros() * 1e3 / bytes));
            if (kind == Kind.KAFKA) return result;
            result.put(Figure.BATCH, messages / cost.metrics().get("managed_ledger_appends_total"));
            result.put(Figure.BOOKIE_BYTES, cost.bookieBytes() / bytes);
            result.put(Figure.JOURNAL_BYTES, cost.bookieMetrics().get("bookie_journal_group_bytes_sum") / bytes);
            if (kind == Kind.ORDINARY) return result;
            if (cost.metrics().getOrDefault("diskless_staged_bytes_total", 0.0) == 0) throw new IOException("no payload was staged");
            result.put(Figure.FALLBACK, cost.metrics().getOrDefault("diskless_fallback_bytes_total", 0.0) / bytes);
            result.put(Figure.PUTS, requests.puts() / cost.times().seconds());
            result.put(Figure.LIVE_GETS, requests.gets() / bytes * (1 << 20));
            addConsolidation(result, cluster, uploads, LEAD + seconds, size);
            return result;
        }
    }

    /** Follows a load of so many seconds, before which the cluster had made so many uploads. Consolidation also covers the uncounted seconds. */
    private void addConsolidation(Map<Figure, Double> result, Cluster cluster, double uploads, int seconds, int size) throws Exception {
        store.takeRequests();
        Thread.sleep(IDLE * 1000L);
        result.put(Figure.IDLE_PUTS, store.takeRequests().puts() / IDLE);
        if (cluster.metrics().getOrDefault(UPLOADS, 0.0) > uploads) throw new IOException("the load fell behind, and ledgers were consolidated meanwhile");
        double cpu = cluster.cpuMicros();
        Machine.await("every partition is consolidated", () -> cluster.metrics().getOrDefault(UPLOADS, 0.0) >= uploads + Workloads.PARTITIONS);
        SlowStore.Requests requests = store.takeRequests();
        double bytes = (double) RATE * seconds * size;
        result.put(Figure.CONSOLIDATION_PUTS, requests.puts() / seconds);
        result.put(Figure.CONSOLIDATION_GETS, requests.gets() / bytes * (1 << 20));
        result.put(Figure.ALL_PUTS, result.get(Figure.PUTS) + result.get(Figure.CONSOLIDATION_PUTS));
        result.put(Figure.ALL_GETS, result.get(Figure.LIVE_GETS) + result.get(Figure.CONSOLIDATION_GETS));
        result.put(Figure.ALL_GB_CPU, result.get(Figure.GB_CPU) + (cluster.cpuMicros() - cpu) * 1e3 / bytes);
    }

    /** Messages without keys, as fast as they are taken. */
    private Map<Figure, Double> oneProducer(Cluster cluster, Kind kind) throws Exception {
        AtomicReference<Exception> failed = new AtomicReference<>();
        try (Topic topic = new Topic(cluster, kind); KafkaProducer<byte[], byte[]> producer =
            new KafkaProducer<>(Map.of("bootstrap.servers", cluster.kafka), new ByteArraySerializer(), new ByteArraySerializer())) {
            byte[] value = new byte[Steady.VALUE_BYTES];
            for (int partition = 0; partition < Workloads.PARTITIONS; partition++) producer.send(new ProducerRecord<>(topic.name, partition, null, value));
            producer.flush();
            ProducerRecord<byte[], byte[]> message = new ProducerRecord<>(topic.name, value);
            long begun = System.nanoTime();
            long sent = 0;
            for (; Machine.secondsSince(begun) < 2 * options.seconds(); sent++) producer.send(message, (_, failure) -> failed.compareAndSet(null, failure));
            producer.flush();
            if (failed.get() != null) throw failed.get();
            return Map.of(Figure.RATE, sent / Machine.secondsSince(begun));
        }
    }

    /** A new topic for one run; closing deletes it. */
    private final class Topic implements AutoCloseable {
        final String name = "zones-" + ++topics;
        private final Admin admin;

        Topic(Cluster cluster, Kind kind) throws Exception {
            admin = Admin.create(Map.of("bootstrap.servers", cluster.kafka));
            NewTopic topic = new NewTopic(name, Workloads.PARTITIONS, (short) -1);
            admin.createTopics(List.of(topic.configs(kind == Kind.DISKLESS ? Map.of("diskless.enable", "true") : Map.of()))).all().get();
        }

        @Override
        public void close() {
            try (admin) {
                admin.deleteTopics(List.of(name)).all().toCompletionStage().toCompletableFuture().join();
            }
        }
    }
}
