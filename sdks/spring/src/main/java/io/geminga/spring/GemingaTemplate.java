package io.geminga.spring;

import io.geminga.Client;
import io.geminga.GemingaException;
import io.geminga.Message;
import io.geminga.Producer;
import io.geminga.Receipt;
import io.geminga.Typed;
import java.util.Map;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ConcurrentHashMap;
import java.util.function.Consumer;
import java.util.function.Function;
import org.springframework.beans.factory.DisposableBean;
import org.springframework.transaction.support.TransactionTemplate;

/**
 * Sends to any topic, from any thread. In a transaction of {@link GemingaTransactionManager}, a send takes effect with the commit.
 *
 * <p>A {@code String}, a {@code byte[]} and a {@link Message} are sent as they are, and null is a tombstone. Any other value is typed: the application's
 * {@link io.geminga.ValueSerde} bean for its class encodes it, or else the application's Jackson mapper, and its schema is registered.
 *
 * <p>A send is retried without duplicates, and its result completes when the message is stored. The first send of a type to a topic waits for the server.
 * It throws a {@link GemingaException} if the topic or the schema is refused, as any send does whose value cannot be encoded.
 */
public class GemingaTemplate implements DisposableBean {
    private record TopicAndType(String topic, Class<?> type) {}

    private final Client client;
    private final GemingaProperties.Producer options;
    private final Serdes serdes;
    private final GemingaTransactionManager transactions;
    private final Map<String, Producer> producers = new ConcurrentHashMap<>();
    private final Map<TopicAndType, Typed<Object>> encoders = new ConcurrentHashMap<>();

    GemingaTemplate(Client client, GemingaProperties.Producer options, Serdes serdes, GemingaTransactionManager transactions) {
        this.client = client;
        this.options = options;
        this.serdes = serdes;
        this.transactions = transactions;
    }

    /** Sends a value without a key. */
    public CompletableFuture<Receipt> send(String topic, Object value) {
        return send(topic, null, value);
    }

    /** Sends a value with a key, which may be null. Messages of one key keep their order. */
    public CompletableFuture<Receipt> send(String topic, String key, Object value) {
        return send(topic, key, value, _ -> {});
    }

    /** Sends a value with headers, a delay or all else that a message has, as in {@code message -> message.header("region", "eu")}. */
    public CompletableFuture<Receipt> send(String topic, String key, Object value, Consumer<Message.Builder> rest) {
        var builder = value instanceof Message given ? given.toBuilder() : Message.builder();
        if (key != null) builder.key(key);
        rest.accept(builder);
        Producer producer = producer(topic);
        Message message = switch (value) {
            case null -> builder.build();
            case Message _ -> builder.build();
            case String text -> builder.value(text).build();
            case byte[] bytes -> builder.value(bytes).build();
            case org.springframework.messaging.Message<?> _ -> throw new IllegalArgumentException("Spring's Message is no value: send its payload");
            default -> Interrupts.unchecked(() -> encoder(topic, value.getClass()).encode(value, builder.build()));
        };
        return transactions.current().map(transaction -> transaction.send(producer, message)).orElseGet(() -> producer.sendAsync(message));
    }

    /** Runs the work in the thread's transaction, or else in a new one, which commits unless the work throws. */
    public <T> T executeInTransaction(Function<GemingaTemplate, T> work) {
        return new TransactionTemplate(transactions).execute(_ -> work.apply(this));
    }

    /** Waits for all earlier sends, apart from those of other threads' transactions. It throws as {@link Producer#flush} does. */
    public void flush() {
        Interrupts.unchecked(() -> {
            var transaction = transactions.current();
            if (transaction.isPresent()) transaction.get().flush();
            for (Producer producer : producers.values()) producer.flush();
            return null;
        });
    }

    /** Waits for all sends. Spring calls this after the listeners have stopped, and after it has destroyed the beans that use the template. */
    @Override
    public void destroy() {
        GemingaException first = null;
        for (Producer producer : producers.values()) {
            try {
                producer.close();
            } catch (GemingaException error) {
                if (first == null) first = error;
                else first.addSuppressed(error);
            }
        }
        if (first != null) throw first;
    }

    /** Opens outside the map's lock, so that a slow topic holds up no other. */
    private Producer producer(String topic) {
        Producer known = producers.get(topic);
        if (known != null) return known;
        Producer opened = Interrupts.unchecked(client.producerBuilder(topic).messageTimeout(options.messageTimeout())
                .memoryBytes(Math.toIntExact(options.memoryBytes().toBytes())).compression(options.compression())::open);
        Producer earlier = producers.putIfAbsent(topic, opened);
        if (earlier == null) return opened;
        opened.close();
        return earlier;
    }

    private Typed<Object> encoder(String topic, Class<?> type) {
        var serde = serdes.writer(type);
        return encoders.computeIfAbsent(new TopicAndType(topic, type), _ -> client.typed(topic, serde));
    }
}
