import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.util.List;
import java.util.Map;
import java.util.concurrent.atomic.AtomicReference;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.Uuid;
import org.apache.kafka.common.replica.RackAwareReplicaSelector;
import org.apache.kafka.common.serialization.ByteArrayDeserializer;
import org.apache.kafka.common.serialization.ByteArraySerializer;

/** One node that is broker and controller, with one partition. */
final class Kafka {
    private static final TopicPartition BACKLOG = new TopicPartition("backlog", 0);
    private static final String STARTED = "Kafka Server started";

    final String name;
    private final Server server;
    final String address = "127.0.0.1:" + Machine.freePort();

    Kafka(Server server) throws Exception {
        this(server, false);
    }

    /** If it syncs, it does so before each answer to a producer, and for each record of its transaction log. */
    Kafka(Server server, boolean syncs) throws Exception {
        this.server = server;
        Path home = Machine.install("kafka");
        name = home.getFileName().toString();
        String controller = "127.0.0.1:" + Machine.freePort();
        launch(server, home, Uuid.randomUuid(), List.of(
            "node.id=0", "process.roles=controller,broker", "log.dirs=" + server.directory.resolve("data"),
            "listeners=PLAINTEXT://" + address + ",QUORUM://" + controller, "controller.listener.names=QUORUM",
            "controller.quorum.voters=0@" + controller, "offsets.topic.num.partitions=1", "offsets.topic.replication.factor=1",
            "transaction.state.log.num.partitions=16", "transaction.state.log.replication.factor=1", "transaction.state.log.min.isr=1",
            "log.flush.interval.messages=" + (syncs ? 1 : Long.MAX_VALUE)));
        server.await(() -> server.wrote(STARTED));
    }

    /** A broker in each zone, of which the first is also the controller. Three replicas, of which two must be in sync; no fsync. */
    static void startCluster(Cluster cluster) throws Exception {
        Path home = Machine.install("kafka");
        cluster.name = home.getFileName().toString() + ", three copies, not synced";
        String controller = Machine.freeAddress();
        Uuid id = Uuid.randomUuid();
        for (int zone = 0; zone < Cluster.ZONES; zone++) {
            Server node = cluster.add(Cluster.Role.PEER, zone, 0);
            String listener = zone == 0 ? cluster.kafka + ",QUORUM://" + controller : Machine.freeAddress();
            launch(node, home, id, List.of("node.id=" + zone, "process.roles=" + (zone == 0 ? "controller,broker" : "broker"),
                "log.dirs=" + node.directory.resolve("data"), "listeners=PLAINTEXT://" + listener, "controller.listener.names=QUORUM",
                "controller.quorum.voters=0@" + controller, "default.replication.factor=3", "min.insync.replicas=2",
                "broker.rack=" + Cluster.zone(zone), "replica.selector.class=" + RackAwareReplicaSelector.class.getName(),
                "offsets.topic.num.partitions=" + Cluster.ZONES, "group.initial.rebalance.delay.ms=0", "log.segment.delete.delay.ms=1000",
                "broker.session.timeout.ms=" + Machine.TIMEOUT * 1000, "initial.broker.registration.timeout.ms=" + Machine.TIMEOUT * 1000));
        }
        for (Server node : cluster.servers(Cluster.Role.PEER)) node.await(() -> node.wrote(STARTED));
    }

    private static void launch(Server server, Path home, Uuid cluster, List<String> lines) throws Exception {
        Path settings = Files.write(server.directory.resolve("settings"), lines);
        Machine.output(java(server, home, "-XX:TieredStopAtLevel=1", "kafka.tools.StorageTool", "format", "--config=" + settings, "--cluster-id=" + cluster));
        // The compiler's threads stay, so that their time can be read.
        server.start(java(server, home, "-XX:-UseDynamicNumberOfCompilerThreads", "kafka.Kafka", settings.toString()), () -> true);
    }

    /** In batches as large as Geminga's. */
    void fill(long messages) throws Exception {
        Map<String, Object> settings = Map.of("bootstrap.servers", address, "batch.size", 64 << 10);
        AtomicReference<Exception> failed = new AtomicReference<>();
        try (KafkaProducer<byte[], byte[]> producer = new KafkaProducer<>(settings, new ByteArraySerializer(), new ByteArraySerializer())) {
            ProducerRecord<byte[], byte[]> message = new ProducerRecord<>(BACKLOG.topic(), new byte[Steady.VALUE_BYTES]);
            producer.send(message).get(); // creates the topic
            for (long sent = 1; sent < messages && failed.get() == null; sent++) {
                producer.send(message, (stored, failure) -> failed.compareAndSet(null, failure));
            }
        }
        if (failed.get() != null) throw failed.get();
    }

    /** From the start until the end is committed. It waits for no group to form, and checks no checksums. */
    Map<Figure, Double> read(long messages) throws Exception {
        Map<String, Object> settings = Map.of("bootstrap.servers", address, "group.id", "bench", "receive.buffer.bytes", 2 << 20, "check.crcs", false);
        try (KafkaConsumer<byte[], byte[]> consumer = new KafkaConsumer<>(settings, new ByteArrayDeserializer(), new ByteArrayDeserializer())) {
            consumer.assign(List.of(BACKLOG));
            consumer.seek(BACKLOG, 0);
            consumer.commitSync(); // finds the coordinator before the clock runs
            return server.measure(() -> {
                for (long left = messages; left > 0; ) {
                    int count = consumer.poll(Duration.ofSeconds(Machine.TIMEOUT)).count();
                    if (count == 0) throw new IOException(left + " messages did not come");
                    left -= count;
                }
                consumer.commitSync();
                return messages;
            });
        }
    }

    static ProcessBuilder java(Server server, Path home, String... words) {
        ProcessBuilder command = Machine.command(Path.of(System.getProperty("java.home"), "bin", "java"), "-Xms1g", "-Xmx1g", "-XX:+UseG1GC",
            "-XX:MaxGCPauseMillis=20", "-XX:-UsePerfData", "-Djava.io.tmpdir=" + server.directory, "-cp", home.resolve("lib/*"));
        command.command().addAll(List.of(words));
        return command;
    }
}
