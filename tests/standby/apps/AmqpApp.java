import com.rabbitmq.client.ConnectionFactory;
import com.rabbitmq.client.MessageProperties;

final class AmqpApp {
    public static void main(String[] words) throws Exception {
        String name = words[0], address = words[1];
        var factory = new ConnectionFactory();
        factory.setUri("amqp://" + address);
        var channel = factory.newConnection().createChannel();
        channel.queueDeclare(name, true, false, false, null);
        channel.confirmSelect();
        channel.basicConsume(name, false, (tag, message) -> {
            App.got(message.getBody());
            channel.basicAck(message.getEnvelope().getDeliveryTag(), false);
        }, tag -> System.err.println("the consumer was cancelled"));
        App.produce(value -> {
            channel.basicPublish("", name, MessageProperties.PERSISTENT_BASIC, value);
            if (!channel.waitForConfirms(30_000)) throw new IllegalStateException("the message was refused");
        });
    }
}
