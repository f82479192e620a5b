import org.apache.pulsar.client.api.PulsarClient;

final class PulsarApp {
    public static void main(String[] words) throws Exception {
        String name = words[0], address = words[1];
        var client = PulsarClient.builder().serviceUrl("pulsar://" + address).build();
        client.newConsumer().topic(name).subscriptionName(name).messageListener((consumer, message) -> {
            App.got(message.getData());
            consumer.acknowledgeAsync(message);
        }).subscribe();
        App.produce(client.newProducer().topic(name).create()::send);
    }
}
