package io.geminga;

import geminga.v1.MessagesGrpc;
import geminga.v1.RequestCall;
import geminga.v1.SubscriberGrpc;
import geminga.v1.SubscriberOuterClass.SeekRequest;
import geminga.v1.SubscriberOuterClass.SeekResponse;
import io.geminga.GemingaException.Closed;
import io.grpc.Channel;
import io.grpc.MethodDescriptor;
import io.opentelemetry.api.GlobalOpenTelemetry;
import io.opentelemetry.api.metrics.MeterProvider;
import java.net.URI;
import java.nio.file.Path;
import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ConcurrentHashMap;
import java.util.function.Predicate;
import java.util.function.Supplier;
import java.util.stream.Collectors;
import java.util.stream.Stream;

/**
 * The connection to a cluster. One is enough for a process. It connects on first use, and fails over by itself. A topic's name without a slash is in the
 * namespace {@code public/default}.
 */
public final class Client implements AutoCloseable {
    /** Builds a client. Files are read again when they may have changed. */
    public static final class Builder {
        private final List<URI> servers;
        private Supplier<String> token;
        private Path ca;
        private Path certificate;
        private Path key;
        private long openTimeoutMs = 30_000;
        private boolean needsSubscription = true;
        private MeterProvider meterProvider;

        private Builder(String addresses) {
            servers = Stream.of(addresses.split(",", -1)).map(String::strip).map(Arguments::server).toList();
        }

        /** Sets a fixed token. */
        public Builder token(String token) {
            String checked = Credentials.token(token);
            return tokenSupplier(() -> checked);
        }

        /** Reads the token from a file, which may be replaced. */
        public Builder tokenFile(Path file) {
            return tokenSupplier(Credentials.refreshed(() -> Credentials.token(Credentials.text(file))));
        }

        /** Sets a supplier that is asked for each call, from any thread. It should cache its token. */
        public Builder tokenSupplier(Supplier<String> supplier) {
            token = Objects.requireNonNull(supplier, "supplier");
            return this;
        }

        /** Trusts the certificates in this PEM file instead of the JVM's. */
        public Builder caFile(Path file) {
            ca = Objects.requireNonNull(file, "file");
            return this;
        }

        /** Sets the PEM files for mTLS. */
        public Builder clientCertificate(Path certificateFile, Path keyFile) {
            certificate = Objects.requireNonNull(certificateFile, "certificateFile");
            key = Objects.requireNonNull(keyFile, "keyFile");
            return this;
        }

        /** Sets the time for which opening and closing wait for a server: by default 30 seconds. */
        public Builder openTimeout(Duration timeout) {
            openTimeoutMs = Arguments.positiveMillis("openTimeout", timeout);
            return this;
        }

        /** By default a request to a topic without a subscription fails at once. Pass false if a reader replies. */
        public Builder requestsNeedSubscription(boolean needs) {
            needsSubscription = needs;
            return this;
        }

        /** Reports metrics to this provider instead of OpenTelemetry's global one. */
        public Builder meterProvider(MeterProvider provider) {
            meterProvider = Objects.requireNonNull(provider, "provider");
            return this;
        }

        /** Returns a client, which has not connected yet. */
        public Client build() {
            long secured = servers.stream().filter(server -> server.getScheme().equals("https")).count();
            if (secured < servers.size() && (secured > 0 || ca != null || certificate != null)) {
                throw new IllegalArgumentException("a server would be used without TLS: write https:// before each address");
            }
            return new Client(this, ca, certificate, key);
        }
    }

    final Connection connection;
    final long openTimeoutMs;
    final Map<List<String>, Transaction.Identity> identities = new ConcurrentHashMap<>();
    final HeldSchemas heldSchemas;
    /** The settles of pulled messages that have no answer yet, by a token of each. */
    final Map<Object, CompletableFuture<?>> settles = new ConcurrentHashMap<>();
    private final Map<String, Schemas> registries = new ConcurrentHashMap<>();
    /** Null: the global one. */
    private final MeterProvider meterProvider;
    /** Waiting requests could use up the streams of the other connection, which their replies may need. */
    private final Connection forRequests;
    private final boolean needsSubscription;
    private final Map<Object, Runnable> closers = new ConcurrentHashMap<>();
    private volatile boolean isClosed;

    private Client(Builder builder, Path ca, Path certificate, Path key) {
        var tls = Credentials.refreshed(() -> Credentials.tls(ca, certificate, key));
        connection = new Connection(builder.servers, tls, builder.token);
        forRequests = new Connection(builder.servers, tls, builder.token);
        openTimeoutMs = builder.openTimeoutMs;
        needsSubscription = builder.needsSubscription;
        meterProvider = builder.meterProvider;
        heldSchemas = new HeldSchemas(connection);
    }

    /** Takes addresses such as {@code https://broker-0:8650}, with commas between them. */
    public static Builder builder(String servers) {
        return new Builder(servers);
    }

    /** Opens a producer, and creates a missing topic if its namespace allows that. */
    public Producer producer(String topic) throws InterruptedException {
        return producer(topic, Producer.Options.DEFAULT);
    }

    /** As {@link #producer(String)}, with these limits. */
    public Producer producer(String topic, Producer.Options options) throws InterruptedException {
        return new Producer.Builder(this, Arguments.topic(topic), options).open();
    }

    /** Opens a producer of typed values, as in {@code producer("orders", ValueSerde.json(Order.class))}. */
    public <T> TypedProducer<T> producer(String topic, ValueSerde<T> serde) throws InterruptedException {
        return producerBuilder(topic).open(serde);
    }

    /** Returns a builder for a producer with a name, compression or other options. */
    public Producer.Builder producerBuilder(String topic) {
        return new Producer.Builder(this, Arguments.topic(topic), Producer.Options.DEFAULT);
    }

    /** Returns a builder for a producer of transactional messages. */
    public HalfProducer.Builder halfProducer(String topic) {
        return new HalfProducer.Builder(this, Arguments.topic(topic));
    }

    /** Returns a builder for a reader, which needs no subscription. */
    public TopicReader.Builder reader(String topic) {
        return new TopicReader.Builder(this, Arguments.topic(topic));
    }

    /** Returns a builder for calls that fetch a subscription's messages without a stream. */
    public Pull pull(String topic, String subscription) {
        return new Pull(this, Arguments.topic(topic), subscription);
    }

    /** Returns stored messages of one segment: at most {@code messagesMax}, which is 1,000 or less. No subscription is affected. */
    public Peeked peek(String topic, int segment, TopicPosition start, int messagesMax) throws InterruptedException {
        return Peeked.fetch(this, Arguments.topic(topic), Arguments.segment(segment), start, Arguments.within("messagesMax", messagesMax, 1, 1_000));
    }

    /** Moves a subscription, and revokes the messages that its consumers hold. Returns each segment's first unsettled offset. */
    public Map<Integer, Long> seek(String topic, String subscription, TopicPosition to) throws InterruptedException {
        return seek(SeekRequest.newBuilder().setTopic(Arguments.topic(topic)).setSubscription(subscription).setTo(to.wire));
    }

    /** As {@link #seek(String, String, TopicPosition)}, on one segment. */
    public Map<Integer, Long> seek(String topic, String subscription, int segment, TopicPosition to) throws InterruptedException {
        return seek(SeekRequest.newBuilder().setTopic(Arguments.topic(topic)).setSubscription(subscription).setSegment(Arguments.segment(segment)).setTo(to.wire));
    }

    private Map<Integer, Long> seek(SeekRequest.Builder request) throws InterruptedException {
        return Tasks.await(call(SubscriberGrpc.getSeekMethod(), request.build())).getSegmentsList().stream()
                .collect(Collectors.toUnmodifiableMap(SeekResponse.Place::getSegment, SeekResponse.Place::getMarkDeleteNext));
    }

    /** Returns the calls for topics, subscriptions and dead letters. */
    public GemingaAdmin admin() {
        return new GemingaAdmin(this);
    }

    /** Returns the schema registry of {@code public/default}. */
    public Schemas schemas() {
        return schemas("public/default");
    }

    /** Returns the schema registry of a namespace. */
    public Schemas schemas(String namespace) {
        return registries.computeIfAbsent(Arguments.namespace(namespace), name -> new Schemas(this, name));
    }

    /** Applies a serde to a topic, to decode the messages of a consumer or reader, or to encode one for any call. Keep the result, which has caches. */
    public <T> Typed<T> typed(String topic, ValueSerde<T> serde) {
        return new Typed<>(this, Arguments.topic(topic), serde);
    }

    /** Returns a builder for a worker or a consumer. */
    public Subscription subscription(String topic, String name) {
        return new Subscription(this, Arguments.topic(topic), name);
    }

    /** Returns a builder for transactions. */
    public Transaction.Builder transaction() {
        return new Transaction.Builder(this);
    }

    /** Publishes a message, and waits for the first {@linkplain Received#reply reply}, or fails with {@link Reason#NO_REPLY}. The timeout is at most an hour. */
    public Message request(String topic, Message message, Duration timeout) throws InterruptedException {
        return Tasks.await(requestAsync(topic, message, timeout));
    }

    /** As {@link #request}, without waiting. */
    public CompletableFuture<Message> requestAsync(String topic, Message message, Duration timeout) {
        long deadline = Tasks.now() + Arguments.positiveMillis("timeout", timeout);
        var request = RequestCall.newBuilder().setTopic(Arguments.topic(topic)).setMessage(Tracing.inject(message)).setNeedsSubscription(needsSubscription);
        Predicate<GemingaException> isUnpublished = error -> error.retry() == Retry.SAFE || !Errors.detail(error, "not_sent").isEmpty();
        return Connection.retry(deadline, isUnpublished.and(Errors::isTransient), failures -> heldSchemas.before(request.getTopic(), request.getMessage(),
                Math.min(Errors.attemptMs(failures), Math.max(1, deadline - Tasks.now())), () -> {
            long leftMs = Math.max(1, deadline - Tasks.now());
            // The server's own NO_REPLY says more than a deadline.
            return forRequests.once(MessagesGrpc.getRequestMethod(), request.setTimeoutMs(leftMs).build(), leftMs + Errors.attemptMs(0))
                    .thenApply(reply -> new Message(reply.getMessage()));
        }));
    }

    /** Returns a channel with this client's TLS and token, for the generated stubs. After a call that reaches no server, the next one tries another. */
    public Channel channel() {
        return connection;
    }

    /** Shuts the workers down gracefully, aborts open transactions, and closes all else that it has opened. Then it throws as {@link Producer#flush} does. */
    @Override
    public void close() {
        for (Object each : closers.keySet()) {
            if (each instanceof Worker worker) worker.stop();
        }
        // Running handlers may still begin transactions and open producers.
        var errors = new ArrayList<GemingaException>();
        closeAll(Worker.class, errors);
        isClosed = true;
        List.of(Worker.class, Transaction.class, Producer.class, Consumer.class, TopicReader.class, HalfProducer.class).forEach(kind -> closeAll(kind, errors));
        settles.values().forEach(Tasks::finish);
        connection.close();
        forRequests.close();
        if (errors.isEmpty()) return;
        errors.stream().skip(1).forEach(errors.getFirst()::addSuppressed);
        throw errors.getFirst();
    }

    private void closeAll(Class<?> kind, List<GemingaException> errors) {
        closers.forEach((each, closer) -> {
            try {
                if (kind.isInstance(each)) closer.run();
            } catch (GemingaException error) {
                errors.add(error);
            }
        });
    }

    <Q, R> CompletableFuture<R> call(MethodDescriptor<Q, R> method, Q request) {
        return connection.idempotent(method, request, openTimeoutMs);
    }

    /** Unlike {@code get}, {@code getOrNoop} lets the application set the global provider later. */
    Metrics metrics() {
        if (meterProvider != null) return new Metrics(meterProvider);
        try {
            return new Metrics(GlobalOpenTelemetry.getOrNoop().getMeterProvider());
        } catch (NoSuchMethodError olderApi) {
            // An application's BOM, such as Spring Boot's, can choose an older API than this SDK's POM.
            return new Metrics(MeterProvider.noop());
        }
    }

    <T> T adopt(T opened, java.util.function.Consumer<T> close) {
        closers.put(opened, () -> close.accept(opened));
        if (!isClosed) return opened;
        close.accept(opened);
        throw new Closed("client");
    }

    void forget(Object closed) {
        closers.remove(closed);
    }
}
