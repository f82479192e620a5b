package io.geminga;

import static java.lang.System.Logger.Level.WARNING;
import static java.util.concurrent.TimeUnit.MILLISECONDS;

import com.google.protobuf.UnsafeByteOperations;
import io.geminga.GemingaException.Refused;
import io.geminga.GemingaException.Undecodable;
import java.time.Duration;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.TimeoutException;

/**
 * A serde on one topic, whose subject is {@code TOPIC-value}.
 *
 * @param <T> the type of the values
 */
public final class Typed<T> {
    static final Message EMPTY = Message.builder().build();
    /** The time after which a message comes again if the registry has not given its schema. */
    private static final Duration ASK_AGAIN_AFTER = Duration.ofSeconds(1);
    private static final long EXTEND_EVERY_MS = 250;

    private final String topic;
    private final ValueSerde<T> serde;
    private final Schemas registry;
    private final Decoders<T> decoders;
    private volatile Schemas.Writer writer;

    Typed(Client client, String topic, ValueSerde<T> serde) {
        this.topic = topic;
        this.serde = Objects.requireNonNull(serde, "serde");
        registry = client.schemas(Arguments.namespaceOf(topic));
        decoders = new Decoders<>(registry, serde);
    }

    /**
     * Returns a message with this value, for any call that takes one. The first one registers the schema.
     *
     * @throws Refused with {@link Reason#INVALID_REQUEST} if the value does not fit its schema, or with the registry's reason, such as
     *     {@link Reason#INCOMPATIBLE_SCHEMA}
     */
    public Message encode(T value) throws InterruptedException {
        return encode(value, EMPTY);
    }

    /** As {@link #encode(Object)}, with the key, the headers, the delay and all else of {@code rest}. */
    public Message encode(T value, Message rest) throws InterruptedException {
        Objects.requireNonNull(value, "the value is null: to send a tombstone, use ValueSerde.optional");
        byte[] encoded;
        try {
            encoded = serde.encode(value);
        } catch (Exception error) {
            throw new Refused(Reason.INVALID_REQUEST, "the value cannot be encoded: " + Decoders.describe(error));
        }
        var message = rest.wire.toBuilder().clearValue();
        if (encoded != null) message.setValue(UnsafeByteOperations.unsafeWrap(writer().frame(encoded)));
        // A header that was copied from a received message would name the old value's schema, and readers prefer it to the prefix.
        if (Framing.header(rest.wire, Framing.VALUE_HEADER) != null) {
            message.removeHeaders(Framing.VALUE_HEADER).clearOtherHeaders()
                    .addAllOtherHeaders(rest.wire.getOtherHeadersList().stream().filter(other -> !other.getName().equals(Framing.VALUE_HEADER)).toList());
        }
        return new Message(message.build());
    }

    /**
     * Returns the value of a consumer's or reader's message. Nothing is settled.
     *
     * @throws Undecodable if the value is at fault: reject the message
     * @throws GemingaException of another kind if the registry has not given the schema within the client's open timeout: try again later
     */
    public T decode(Message message) throws InterruptedException {
        return decoders.decode(message, Tasks::await);
    }

    /**
     * Returns a handler for a worker that calls this one with each value. A message whose value cannot be decoded is rejected instead. If the registry does not
     * give its schema, it is given back, which counts as no attempt.
     */
    public Handler<Received> handler(TypedHandler<T> handler) {
        Objects.requireNonNull(handler, "handler");
        return message -> {
            for (Decoded<T> one : decoded(List.of(message))) handler.handle(one.value(), message);
        };
    }

    /** As {@link #handler}, for batches. The handler gets the rest of a batch with rejected messages, and is never called with none. */
    public Handler<List<Received>> batchHandler(Handler<List<Decoded<T>>> handler) {
        Objects.requireNonNull(handler, "handler");
        return messages -> {
            List<Decoded<T>> batch = decoded(messages);
            if (!batch.isEmpty()) handler.handle(batch);
        };
    }

    /** Settles the messages that it leaves out. */
    private List<Decoded<T>> decoded(List<Received> messages) throws InterruptedException {
        var decoded = new ArrayList<Decoded<T>>(messages.size());
        var reasons = new LinkedHashMap<Received, String>();
        var waiting = new Extending(messages);
        for (Received message : messages) {
            try {
                decoded.add(new Decoded<>(decoders.decode(message, waiting), message));
            } catch (Undecodable undecodable) {
                reasons.put(message, undecodable.getMessage());
            } catch (GemingaException error) {
                Tasks.LOG.log(WARNING, "messages of " + topic + " wait for their schema, which the registry does not give: " + error.getMessage());
                // All of them, so that none overtakes another.
                messages.forEach(one -> one.giveBack(ASK_AGAIN_AFTER));
                return new ArrayList<>();
            }
        }
        reasons.forEach(Received::reject);
        return decoded;
    }

    /** The wait for the registry is no part of a handler's processing time. */
    private record Extending(List<Received> messages) implements Schemas.Waiting {
        @Override
        public <R> R await(CompletableFuture<R> answer) throws InterruptedException {
            while (true) {
                try {
                    return answer.get(EXTEND_EVERY_MS, MILLISECONDS);
                } catch (TimeoutException slow) {
                    messages.forEach(message -> message.extend(Duration.ZERO));
                } catch (ExecutionException failed) {
                    throw Tasks.cause(failed);
                }
            }
        }
    }

    /** Threads that come first together each register, and get the same version. */
    private Schemas.Writer writer() throws InterruptedException {
        if (writer != null) return writer;
        ValueSerde.Definition definition = serde.definition();
        var versions = new HashMap<String, Integer>();
        for (var imported : definition.imports()) versions.put(imported.getKey(), registry.register(imported.getKey(), pinned(imported.getValue(), versions)).version());
        String subject = topic.substring(topic.lastIndexOf('/') + 1) + "-value";
        writer = registry.writer(subject, pinned(definition.schema(), versions)).withMessage(definition.messageIndexes());
        return writer;
    }

    /** Lets its references name these versions of their subjects. */
    private static SchemaSource pinned(SchemaSource schema, Map<String, Integer> versions) {
        return new SchemaSource(schema.type(), schema.text(),
                schema.references().stream().map(one -> new SchemaSource.Reference(one.name(), one.subject(), versions.getOrDefault(one.subject(), one.version()))).toList());
    }
}
