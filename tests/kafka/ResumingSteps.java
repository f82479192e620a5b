// Commits as Flink's sink does after a restart: from another producer, with only the id and epoch of a checkpoint.
// Arguments: the bootstrap address and the topic. Prints the writer's epoch after its own commit.

import java.util.List;
import java.util.Properties;
import org.apache.flink.connector.kafka.sink.internal.FlinkKafkaInternalProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.serialization.StringSerializer;

public record ResumingSteps(String address, String topic) {
    record Prepared(String id, long producerId, short epoch) {}

    public static void main(String[] arguments) throws Exception {
        new ResumingSteps(arguments[0], arguments[1]).run();
    }

    void run() throws Exception {
        Prepared committed, prepared;
        try (var writer = producer(topic + "-1")) {
            committed = prepare(writer, "committed");
            writer.commitTransaction();
            System.out.println(writer.getEpoch());
        }
        try (var writer = producer(topic + "-2")) {
            prepared = prepare(writer, "prepared");
        }
        // A producer that was never initialized sends its first commit in the older protocol, and its third in the newer.
        try (var committer = producer(topic)) {
            for (var transaction : List.of(committed, prepared, committed)) {
                committer.setTransactionId(transaction.id);
                committer.resumeTransaction(transaction.producerId, transaction.epoch);
                committer.commitTransaction();
            }
        }
        try (var writer = producer(topic + "-1")) {
            prepare(writer, "last");
            writer.commitTransaction();
        }
    }

    FlinkKafkaInternalProducer<String, String> producer(String id) {
        var settings = new Properties();
        settings.put("bootstrap.servers", address);
        settings.put("key.serializer", StringSerializer.class.getName());
        settings.put("value.serializer", StringSerializer.class.getName());
        return new FlinkKafkaInternalProducer<>(settings, id);
    }

    Prepared prepare(FlinkKafkaInternalProducer<String, String> writer, String value) throws Exception {
        writer.initTransactions();
        writer.beginTransaction();
        writer.send(new ProducerRecord<>(topic, value)).get();
        return new Prepared(writer.getTransactionalId(), writer.getProducerId(), writer.getEpoch());
    }
}
