import java.time.Duration;
import java.util.List;
import java.util.Map;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.serialization.ByteArrayDeserializer;
import org.apache.kafka.common.serialization.ByteArraySerializer;

final class KafkaApp {
    public static void main(String[] words) throws Exception {
        String name = words[0], address = words[1];
        Map<String, Object> group = Map.of("bootstrap.servers", address, "group.id", name, "auto.offset.reset", "earliest");
        var consumer = new KafkaConsumer<>(group, new ByteArrayDeserializer(), new ByteArrayDeserializer());
        consumer.subscribe(List.of(name));
        App.repeat(() -> consumer.poll(Duration.ofSeconds(5)).forEach(record -> App.got(record.value())));
        var producer = new KafkaProducer<>(Map.of("bootstrap.servers", address), new ByteArraySerializer(), new ByteArraySerializer());
        App.produce(value -> producer.send(new ProducerRecord<>(name, value)).get());
    }
}
