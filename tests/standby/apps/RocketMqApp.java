import java.util.Map;
import org.apache.rocketmq.client.apis.ClientConfiguration;
import org.apache.rocketmq.client.apis.ClientServiceProvider;
import org.apache.rocketmq.client.apis.consumer.ConsumeResult;
import org.apache.rocketmq.client.apis.consumer.FilterExpression;

final class RocketMqApp {
    public static void main(String[] words) throws Exception {
        String name = words[0], address = words[1];
        var provider = ClientServiceProvider.loadService();
        var settings = ClientConfiguration.newBuilder().setEndpoints(address).enableSsl(false).build();
        provider.newPushConsumerBuilder().setClientConfiguration(settings).setConsumerGroup(name)
            .setSubscriptionExpressions(Map.of(name, FilterExpression.SUB_ALL)).setMessageListener(message -> {
                var value = new byte[message.getBody().remaining()];
                message.getBody().get(value);
                App.got(value);
                return ConsumeResult.SUCCESS;
            }).build();
        var producer = provider.newProducerBuilder().setClientConfiguration(settings).setTopics(name).build();
        App.produce(value -> producer.send(provider.newMessageBuilder().setTopic(name).setBody(value).build()));
    }
}
