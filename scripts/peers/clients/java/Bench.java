package bench;

import geminga.admin.v1.AdminGrpc;
import geminga.admin.v1.AdminOuterClass.DeleteTopicRequest;
import io.geminga.Client;
import io.geminga.Message;
import io.geminga.Subscription;
import java.time.Duration;
import java.util.List;
import java.util.Locale;
import java.util.Map;
import java.util.Set;
import java.util.UUID;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.ThreadLocalRandom;
import java.util.concurrent.TimeUnit;
import org.apache.kafka.clients.admin.Admin;
import org.apache.kafka.clients.admin.NewTopic;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.serialization.ByteArrayDeserializer;
import org.apache.kafka.common.serialization.ByteArraySerializer;

/**
 * Publishes N messages to one fresh partition, then consumes and acknowledges them. Prints a JSON line for each phase, with this process's CPU time.
 * Two passes come first and are not counted, so that the JIT compiler has done most of its work.
 */
public record Bench(String system, String address, int count, int size, String topic, boolean isCounted) {
    private static final int HANDLERS = 16;

    private interface Phase {
        void run() throws Exception;
    }

    public static void main(String[] args) throws Exception {
        if (!String.join(" ", args).matches("(worker|kafka) \\S+ --count [1-9]\\d{0,8} --size \\d{1,6}")) {
            System.err.println("usage: bench worker|kafka ADDRESS --count N --size BYTES");
            System.exit(2);
        }
        for (int pass = 0; pass < 3; pass++) {
            var bench = new Bench(args[0], args[1], Integer.parseInt(args[3]), Integer.parseInt(args[5]), "bench-" + UUID.randomUUID(), pass == 2);
            byte[] value = new byte[bench.size];
            ThreadLocalRandom.current().nextBytes(value);
            if (bench.system.equals("kafka")) bench.withKafka(value);
            else bench.withWorker(value);
        }
    }

    private void withWorker(byte[] value) throws Exception {
        try (var client = Client.builder(address).build()) {
            var producer = client.producer(topic);
            var queue = client.subscription(topic, "bench").type(Subscription.Type.SHARED).start(Subscription.Start.EARLIEST);
            queue.consumer().close();
            var stored = new CountDownLatch(count);
            measure("publish", () -> {
                for (int i = 0; i < count; i++) producer.sendAsync(Message.of(value)).thenRun(stored::countDown);
                await(stored);
            });
            var handled = new CountDownLatch(count);
            measure("consume", () -> {
                var worker = queue.worker(HANDLERS, message -> {
                    if (message.value().length == size) handled.countDown();
                });
                await(handled);
                worker.stop();
                worker.await();
            });
            AdminGrpc.newBlockingStub(client.channel()).deleteTopic(DeleteTopicRequest.newBuilder().setName("public/default/" + topic).build());
        }
    }

    /** Its defaults: idempotent, with acks=all. Offsets are committed in the background and at the end. */
    private void withKafka(byte[] value) throws Exception {
        Map<String, Object> settings = Map.of("bootstrap.servers", address, "group.id", topic);
        var partition = new TopicPartition(topic, 0);
        try (var admin = Admin.create(settings);
                var producer = new KafkaProducer<>(settings, new ByteArraySerializer(), new ByteArraySerializer());
                var consumer = new KafkaConsumer<>(settings, new ByteArrayDeserializer(), new ByteArrayDeserializer())) {
            admin.createTopics(List.of(new NewTopic(topic, 1, (short) 1))).all().get();
            // Waiting for a producer id and a coordinator is not throughput.
            producer.send(new ProducerRecord<>(topic, value)).get();
            consumer.committed(Set.of(partition));
            var stored = new CountDownLatch(count);
            measure("publish", () -> {
                for (int i = 0; i < count; i++) {
                    producer.send(new ProducerRecord<>(topic, value), (receipt, error) -> {
                        if (error == null) stored.countDown();
                    });
                }
                await(stored);
            });
            measure("consume", () -> {
                consumer.assign(List.of(partition));
                consumer.seek(partition, 1);
                for (int left = count; left > 0; ) {
                    var records = consumer.poll(Duration.ofMinutes(2));
                    if (records.isEmpty()) throw new IllegalStateException("messages are missing");
                    for (var each : records) left -= each.value().length == size ? 1 : 0;
                }
                consumer.commitSync();
            });
            consumer.unsubscribe();
            admin.deleteTopics(List.of(topic)).all().get();
        }
    }

    private static void await(CountDownLatch left) throws InterruptedException {
        if (!left.await(2, TimeUnit.MINUTES)) throw new IllegalStateException(left.getCount() + " messages are missing");
    }

    private void measure(String name, Phase phase) throws Exception {
        long began = System.nanoTime();
        double cpu = cpuSeconds();
        phase.run();
        if (!isCounted) return;
        System.out.printf(Locale.ROOT, "{\"system\": \"%s\", \"phase\": \"%s\", \"messages\": %d, \"seconds\": %.4f, \"cpu_s\": %.4f}%n",
                system, name, count, (System.nanoTime() - began) / 1e9, cpuSeconds() - cpu);
    }

    private static double cpuSeconds() {
        return ProcessHandle.current().info().totalCpuDuration().orElseThrow().toNanos() / 1e9;
    }
}
