package io.geminga;

import geminga.v1.Common.SubscriptionType;
import geminga.v1.OpenWork;
import geminga.v1.SubscriberOuterClass.SubscriptionStart;
import java.time.Duration;
import java.util.List;
import java.util.Locale;
import java.util.Objects;
import java.util.UUID;

/**
 * Builds a {@link Worker} or a {@link Consumer}.
 *
 * <p>With {@link #start} a missing subscription is created, with the settings from {@link #type} to {@link #settings}. An existing one keeps its own:
 * another type is refused, and other differences are logged.
 */
public final class Subscription {
    /** The way in which consumers share messages. */
    public enum Type {
        /** One consumer, in order. */
        EXCLUSIVE,
        /** One active consumer for each segment, in order. */
        FAILOVER,
        /** Any consumer, in any order. */
        SHARED,
        /** Any consumer, and each key in order. */
        KEY_SHARED;

        /** Takes a name in any case, such as {@code key_shared} or {@code key-shared}. */
        public static Type parse(String name) {
            for (Type type : values()) {
                if (type.name().equals(name.replace('-', '_').toUpperCase(Locale.ROOT))) return type;
            }
            throw new IllegalArgumentException(name + " is no subscription type: give exclusive, failover, shared or key_shared");
        }

        SubscriptionType wire() {
            return SubscriptionType.valueOf("SUBSCRIPTION_TYPE_" + name());
        }
    }

    /** The position of a new subscription. */
    public enum Start {
        /** The oldest retained message. */
        EARLIEST,
        /** The first message that is published from now on. */
        LATEST;

        SubscriptionStart wire() {
            return SubscriptionStart.valueOf("SUBSCRIPTION_START_" + name());
        }
    }

    private static final int CONCURRENCY_DEFAULT = 16;

    private final Client client;
    private final OpenWork.Builder open = OpenWork.newBuilder().setProcessingMsMax(300_000).setShortDeliveries(true);
    private long stopTimeoutMs = 30_000;
    /** 0: the default. */
    private int concurrency;

    Subscription(Client client, String topic, String name) {
        this.client = client;
        open.setTopic(topic).setSubscription(name);
    }

    /** Creates the subscription at this position if it is missing, and the topic if its namespace allows that. */
    public Subscription start(Start start) {
        open.setCreateAt(start.wire()).setCreateTopic(true);
        return this;
    }

    /** Sets the type of a new subscription: by default exclusive. */
    public Subscription type(Type type) {
        open.getSettingsBuilder().setType(type.wire());
        return this;
    }

    /** The same as {@link #type} and {@link #start}. */
    public Subscription create(Type type, Start start) {
        return type(type).start(start);
    }

    /** Sets the deliveries after which a message becomes a dead letter. The default, 0, is no limit. */
    public Subscription attemptsMax(int attempts) {
        open.getSettingsBuilder().getRetryBuilder().setAttemptsMax(Arguments.within("attemptsMax", attempts, 0, Integer.MAX_VALUE));
        return this;
    }

    /** Sets the delay after a failed attempt, which doubles up to the maximum. */
    public Subscription backoff(Duration first, Duration max) {
        open.getSettingsBuilder().getRetryBuilder().setBackoffMs(Arguments.millis("first", first)).setBackoffMsMax(Arguments.positiveMillis("max", max));
        return this;
    }

    /** Replaces the default, {@code TOPIC~SUBSCRIPTION~dlq}. */
    public Subscription deadLetterTopic(String topic) {
        open.getSettingsBuilder().getRetryBuilder().setDeadLetterTopic(Arguments.topic(topic));
        return this;
    }

    /** Sets the silence after which a consumer is lost, from 5 to 30 seconds. A slow handler has {@link #processingTimeMax} instead. */
    public Subscription lease(Duration lease) {
        open.getSettingsBuilder().setLeaseMs(Arguments.positiveMillis("lease", lease));
        return this;
    }

    /** Delivers only the messages that match, such as {@code subject MATCHES 'order.*'}. */
    public Subscription filter(String condition) {
        open.getQueueBuilder().setFilter(condition);
        return this;
    }

    /** Lets a shared subscription deliver by priority, up to this one. */
    public Subscription priorityMax(int priority) {
        open.getQueueBuilder().setPriorityMax(Arguments.within("priorityMax", priority, 0, 31));
        return this;
    }

    /** Drops the messages that have waited this long. */
    public Subscription ttl(Duration ttl) {
        open.getQueueBuilder().setTtlMs(Arguments.millis("ttl", ttl));
        return this;
    }

    /** Adds any of a subscription's settings, such as its length limits. The type is that of {@link #type}. */
    public Subscription settings(SubscriptionSettings settings) {
        open.mergeSettings(settings.settings.toBuilder().clearType().build());
        if (settings.namesQueue()) open.mergeQueue(settings.queue);
        return this;
    }

    /** Replaces the consumer's random name. A new consumer ends the one that has its name. */
    public Subscription name(String name) {
        open.setConsumerName(name);
        return this;
    }

    /** The same as {@link #name}. */
    public Subscription consumerName(String name) {
        return name(name);
    }

    /** Sets the number of handlers that {@link #run} calls at once, as far as the subscription's order allows: by default 16. */
    public Subscription concurrency(int handlers) {
        concurrency = Arguments.within("concurrency", handlers, 1, 10_000);
        return this;
    }

    /** Sets the time after which a handler is interrupted, and an unsettled message has failed an attempt: by default five minutes; zero is no limit. */
    public Subscription processingTimeMax(Duration time) {
        open.setProcessingMsMax(Arguments.millis("processingTimeMax", time));
        return this;
    }

    /** Sets the time that handlers get in a stopping worker before they are interrupted, and when overdue before they are hung: by default 30 seconds. */
    public Subscription stopTimeout(Duration timeout) {
        stopTimeoutMs = Arguments.millis("stopTimeout", timeout);
        return this;
    }

    /** Starts a pool of threads that call the handler, and returns once the subscription is open. */
    public Worker run(Handler<Received> handler) throws InterruptedException {
        // The default deserves no warning on a subscription that runs fewer.
        return concurrency == 0 ? pool(CONCURRENCY_DEFAULT, 1, handler) : worker(concurrency, handler);
    }

    /** As {@link #run(Handler)}, with a {@linkplain Typed#handler handler of typed values}. */
    public <T> Worker run(ValueSerde<T> serde, TypedHandler<T> handler) throws InterruptedException {
        return run(client.typed(open.getTopic(), serde).handler(handler));
    }

    /** Starts one thread, which calls the handler with batches like those of {@link Consumer#receiveBatch(int, Duration)}. */
    public Worker runBatches(int max, Duration wait, Handler<List<Received>> handler) throws InterruptedException {
        return batchWorker(max, wait, handler);
    }

    /** As {@link #runBatches(int, Duration, Handler)}, with a {@linkplain Typed#batchHandler handler of typed values}. */
    public <T> Worker runBatches(ValueSerde<T> serde, int max, Duration wait, Handler<List<Decoded<T>>> handler) throws InterruptedException {
        return batchWorker(max, wait, client.typed(open.getTopic(), serde).batchHandler(handler));
    }

    /** The same as {@link #run(Handler)}, with this {@link #concurrency}. */
    public Worker worker(int handlers, Handler<Received> handler) throws InterruptedException {
        return pool(Arguments.within("handlers", handlers, 1, 10_000), handlers, handler);
    }

    private Worker pool(int handlers, int expectedToRun, Handler<Received> handler) throws InterruptedException {
        Objects.requireNonNull(handler, "handler");
        return client.adopt(new Worker(connect(expectedToRun, false), stopTimeoutMs, handlers, 1, 0, batch -> {
            try (var _ = batch.getFirst().context().makeCurrent()) {
                handler.handle(batch.getFirst());
            }
        }).start(), Worker::close);
    }

    /** The same as {@link #runBatches(int, Duration, Handler)}. */
    public Worker batchWorker(int max, Duration wait, Handler<List<Received>> handler) throws InterruptedException {
        Objects.requireNonNull(handler, "handler");
        Arguments.within("max", max, 1, Consumer.BATCH_MAX);
        long waitMs = Arguments.millis("wait", wait);
        return client.adopt(new Worker(connect(1, true), stopTimeoutMs, 1, max, waitMs, handler).start(), Worker::close);
    }

    /** Opens a consumer, whose messages the application receives and settles itself. */
    public Consumer consumer() throws InterruptedException {
        return client.adopt(new Consumer(connect(0, false)), Consumer::close);
    }

    /** A consumer has no handlers. */
    private WorkStream connect(int handlers, boolean hasBatchHandler) throws InterruptedException {
        if (!open.hasCreateAt() && (open.hasSettings() || open.hasQueue())) {
            throw new IllegalStateException("settings apply only to a new subscription: call start, or use geminga sub update");
        }
        var id = UUID.randomUUID();
        var frame = open.clone().setSerial(handlers > 0).setInstance(id.getLeastSignificantBits());
        if (frame.getConsumerName().isEmpty()) frame.setConsumerName("java-" + id);
        var stream = new WorkStream(client, frame.build(), handlers, hasBatchHandler);
        stream.start();
        return stream;
    }
}
