import java.time.Duration;
import java.util.*;
import org.apache.kafka.clients.consumer.*;
import org.apache.kafka.common.serialization.StringDeserializer;

public class Worker {
    public static void main(String[] args) {
        Map<String, Object> settings = Map.of(
            "bootstrap.servers", args[0], "group.id", "workers", "share.acknowledgement.mode", "explicit");
        try (var consumer = new KafkaShareConsumer<>(settings, new StringDeserializer(), new StringDeserializer())) {
            consumer.subscribe(List.of("jobs"));
            var begun = new HashSet<String>();
            while (true) {
                for (var job : consumer.poll(Duration.ofSeconds(1))) {
                    var outcome = switch (job.value()) {
                        // The next poll returns a renewed record again.
                        case "slow" -> begun.add(job.value()) ? AcknowledgeType.RENEW : AcknowledgeType.ACCEPT;
                        case "flaky" -> AcknowledgeType.RELEASE;
                        case "broken" -> AcknowledgeType.REJECT;
                        default -> AcknowledgeType.ACCEPT;
                    };
                    consumer.acknowledge(job, outcome);
                    System.out.println(job.value() + " " + job.deliveryCount().orElseThrow() + " " + outcome);
                }
            }
        }
    }
}
