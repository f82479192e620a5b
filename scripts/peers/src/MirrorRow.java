import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.List;
import java.util.Map;
import java.util.function.DoubleSupplier;
import java.util.stream.Collectors;
import java.util.stream.IntStream;
import org.apache.kafka.clients.admin.Admin;
import org.apache.kafka.clients.admin.NewTopic;
import org.apache.kafka.clients.admin.OffsetSpec;
import org.apache.kafka.clients.admin.RecordsToDelete;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.serialization.ByteArraySerializer;

/** A mirror and MirrorMaker 2 each copy a topic from one Kafka to a standalone of their own. */
record MirrorRow(Options options, Geminga geminga, Rounds rounds) {
    private static final int PARTITIONS = 4;

    void run() throws Exception {
        Path tools = Path.of(Machine.output(Machine.command(Machine.script("kafka/install"), "applications")));
        try (Server forKafka = new Server(); Server copier = new Server(); Server theirTarget = new Server(); Server ourTarget = new Server()) {
            String source = new Kafka(forKafka).address;
            try (Admin admin = admin(source)) {
                admin.createTopics(List.of(new NewTopic("theirs", PARTITIONS, (short) 1), new NewTopic("ours", PARTITIONS, (short) 1))).all().get();
            }
            String target = geminga.listen(theirTarget).kafka();
            Path settings = Files.write(copier.directory.resolve("settings"), List.of("clusters=old,new", "old.bootstrap.servers=" + source,
                "new.bootstrap.servers=" + target, "old->new.enabled=true", "topics=theirs", "tasks.max=" + PARTITIONS,
                "replication.policy.class=org.apache.kafka.connect.mirror.IdentityReplicationPolicy", "emit.heartbeats.enabled=false",
                "offset-syncs.topic.location=target", "sync.topic.acls.enabled=false", "old.consumer.isolation.level=read_committed",
                "old.consumer.receive.buffer.bytes=" + (2 << 20), "new.producer.enable.idempotence=true",
                "new.producer.batch.size=" + (512 << 10), "new.producer.max.in.flight.requests.per.connection=5"));
            copier.start(Kafka.java(copier, tools, "-XX:-UseDynamicNumberOfCompilerThreads", "org.apache.kafka.connect.mirror.MirrorMaker",
                settings.toString()), () -> true);
            Rounds.Entrant peer = new Rounds.Entrant("MirrorMaker 2 and its target",
                () -> copy(source, target, "theirs", () -> copier.cpuMicros() - Cluster.compilerMicros(copier) + theirTarget.cpuMicros()));
            peer.run().call(); // includes its start
            long begun = System.nanoTime();
            do peer.run().call(); while (Machine.secondsSince(begun) < options.warmup());

            Geminga.Listeners at = geminga.listen(ourTarget);
            Machine.output(Machine.command(geminga.executable(), "--server", at.url(), "mirror", "create", "bench", "--bootstrap-server", source,
                "--topics", "ours"));
            Rounds.Entrant ours = new Rounds.Entrant(geminga.name() + ", a mirror", () -> copy(source, at.kafka(), "ours", ourTarget::cpuMicros));
            ours.run().call();
            rounds.run("a copy of " + options.kafkaMib() + " MiB from Kafka", peer, ours);
        }
    }

    /** The backlog is one transaction, so a running copier sees it all at once, when the clock starts. */
    private Map<Figure, Double> copy(String source, String target, String topic, DoubleSupplier cpuMicros) throws Exception {
        long messages = Options.messagesIn(options.kafkaMib());
        Map<String, Object> settings = Map.of("bootstrap.servers", source, "batch.size", 64 << 10, "linger.ms", 100, "transactional.id", topic,
            "transaction.timeout.ms", Machine.TIMEOUT * 1000);
        try (Admin from = admin(source); Admin to = admin(target);
            KafkaProducer<byte[], byte[]> producer = new KafkaProducer<>(settings, new ByteArraySerializer(), new ByteArraySerializer())) {
            Machine.await("the target has the topic " + topic, () -> to.listTopics().names().get().contains(topic));
            producer.initTransactions();
            producer.beginTransaction();
            byte[] value = new byte[Steady.VALUE_BYTES];
            for (long sent = 0; sent < messages; sent++) producer.send(new ProducerRecord<>(topic, (int) (sent % PARTITIONS), null, value));
            producer.flush();
            Machine.settle();
            long end = offsets(to, topic) + messages;
            double cpu = cpuMicros.getAsDouble();
            long begun = System.nanoTime();
            producer.commitTransaction();
            while (offsets(to, topic) < end) {
                if (Machine.secondsSince(begun) > Machine.TIMEOUT) throw new IOException("the topic " + topic + " was not copied");
                Thread.sleep(20);
            }
            Map<Figure, Double> result = Map.of(Figure.RATE, messages / Machine.secondsSince(begun), Figure.CPU, (cpuMicros.getAsDouble() - cpu) / messages);
            from.deleteRecords(each(topic, RecordsToDelete.beforeOffset(end / PARTITIONS - 1))).all().get();
            return result;
        }
    }

    private static long offsets(Admin admin, String topic) throws Exception {
        return admin.listOffsets(each(topic, OffsetSpec.latest())).all().get().values().stream().mapToLong(end -> end.offset()).sum();
    }

    private static <T> Map<TopicPartition, T> each(String topic, T value) {
        return IntStream.range(0, PARTITIONS).boxed().collect(Collectors.toMap(number -> new TopicPartition(topic, number), number -> value));
    }

    private static Admin admin(String address) {
        return Admin.create(Map.of("bootstrap.servers", address));
    }
}
