package io.geminga;

import java.util.concurrent.CompletableFuture;

/**
 * Publishes typed values to one topic. A value for which {@link Typed#encode(Object)} fails throws at once, before anything is sent.
 *
 * @param <T> the type of the values
 */
public final class TypedProducer<T> implements AutoCloseable {
    private final Typed<T> typed;
    private final Producer producer;

    TypedProducer(Typed<T> typed, Producer producer) {
        this.typed = typed;
        this.producer = producer;
    }

    /** Sends a value without a key, and waits until it is stored. */
    public Receipt send(T value) throws InterruptedException {
        return send(value, Typed.EMPTY);
    }

    /** As {@link #send(Object)}, with the key, the headers, the delay and all else of {@code rest}, such as {@code Message.builder().key(key).build()}. */
    public Receipt send(T value, Message rest) throws InterruptedException {
        return producer.send(typed.encode(value, rest));
    }

    /** Queues a value without a key, as {@link Producer#sendAsync} does. The first one waits for the registry. */
    public CompletableFuture<Receipt> sendAsync(T value) throws InterruptedException {
        return sendAsync(value, Typed.EMPTY);
    }

    /** As {@link #sendAsync(Object)}, with all else of {@code rest}. */
    public CompletableFuture<Receipt> sendAsync(T value, Message rest) throws InterruptedException {
        return producer.sendAsync(typed.encode(value, rest));
    }

    /** Queues a value in a transaction. One that cannot be encoded leaves the transaction as it was. */
    public CompletableFuture<Receipt> sendIn(Transaction transaction, T value) throws InterruptedException {
        return sendIn(transaction, value, Typed.EMPTY);
    }

    /** As {@link #sendIn(Transaction, Object)}, with all else of {@code rest}. */
    public CompletableFuture<Receipt> sendIn(Transaction transaction, T value, Message rest) throws InterruptedException {
        return transaction.send(producer, typed.encode(value, rest));
    }

    /** As {@link Producer#flush}. */
    public void flush() throws InterruptedException {
        producer.flush();
    }

    /** Returns the producer that sends the encoded messages. */
    public Producer untyped() {
        return producer;
    }

    /** As {@link Producer#close}. */
    @Override
    public void close() {
        producer.close();
    }
}
