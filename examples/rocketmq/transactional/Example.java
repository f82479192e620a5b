// Sends a transactional message with rocketmq-client-java, and receives it. See docs/clients/rocketmq.md.
import java.nio.charset.StandardCharsets;
import java.time.Duration;
import java.util.Map;
import java.util.concurrent.ConcurrentHashMap;
import org.apache.rocketmq.client.apis.*;
import org.apache.rocketmq.client.apis.consumer.*;
import org.apache.rocketmq.client.apis.producer.*;

public class Example {
    public static void main(String[] args) throws Exception {
        var provider = ClientServiceProvider.loadService();
        var settings = ClientConfiguration.newBuilder().setEndpoints("localhost:8650").build();
        // Stands for a table in your database, with the message id as its primary key: the first row for an id wins.
        var decisions = new ConcurrentHashMap<String, TransactionResolution>();
        TransactionChecker checker = half -> "shop".equals(half.getProperties().get("database"))
            ? decisions.computeIfAbsent(half.getMessageId().toString(), id -> TransactionResolution.ROLLBACK)
            : TransactionResolution.UNKNOWN; // only that database knows

        try (var producer = provider.newProducerBuilder().setClientConfiguration(settings)
                .setTopics("orders").setTransactionChecker(checker).build()) {
            var transaction = producer.beginTransaction();
            var receipt = producer.send(provider.newMessageBuilder().setTopic("orders").setKeys("7").addProperty("database", "shop")
                .setBody("order 7".getBytes(StandardCharsets.UTF_8)).build(), transaction);
            // The local transaction inserts this row together with the order. It fails if a check came first.
            if (decisions.putIfAbsent(receipt.getMessageId().toString(), TransactionResolution.COMMIT) == null) {
                transaction.commit();
            } else {
                transaction.rollback();
            }
        }

        try (var consumer = provider.newSimpleConsumerBuilder().setClientConfiguration(settings).setConsumerGroup("billing")
                .setSubscriptionExpressions(Map.of("orders", FilterExpression.SUB_ALL)).setAwaitDuration(Duration.ofSeconds(10)).build()) {
            for (var message : consumer.receive(16, Duration.ofSeconds(30))) {
                System.out.println(StandardCharsets.UTF_8.decode(message.getBody()));
                consumer.ack(message);
            }
        }
    }
}
