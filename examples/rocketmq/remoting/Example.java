// Sends a message with the remoting client rocketmq-client, and receives it. See docs/clients/rocketmq.md.
import static java.nio.charset.StandardCharsets.UTF_8;

import java.util.concurrent.CountDownLatch;
import org.apache.rocketmq.client.consumer.DefaultMQPushConsumer;
import org.apache.rocketmq.client.consumer.listener.*;
import org.apache.rocketmq.client.producer.DefaultMQProducer;
import org.apache.rocketmq.common.message.Message;

public class Example {
    public static void main(String[] args) throws Exception {
        String nameServer = "localhost:9876";
        var producer = new DefaultMQProducer("shop");
        producer.setNamesrvAddr(nameServer);
        producer.start();
        producer.send(new Message("orders", "paid", "order 7".getBytes(UTF_8)));
        producer.shutdown();

        var received = new CountDownLatch(1);
        var consumer = new DefaultMQPushConsumer("billing");
        consumer.setNamesrvAddr(nameServer);
        consumer.setAwaitTerminationMillisWhenShutdown(10_000); // the listener finishes before the last commit
        consumer.subscribe("orders", "paid");
        consumer.registerMessageListener((MessageListenerConcurrently) (messages, context) -> {
            messages.forEach(message -> System.out.println(new String(message.getBody(), UTF_8)));
            received.countDown();
            return ConsumeConcurrentlyStatus.CONSUME_SUCCESS;
        });
        consumer.start();
        received.await();
        consumer.shutdown();
    }
}
