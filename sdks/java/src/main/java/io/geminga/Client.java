package io.geminga;

import geminga.v1.MessagesGrpc;
import geminga.v1.RequestCall;
import geminga.v1.SendRequest;
import io.geminga.GemingaException.Closed;
import io.geminga.GemingaException.Refused;
import io.grpc.Channel;
import io.grpc.MethodDescriptor;
import java.net.URI;
import java.nio.file.Path;
import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.UUID;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.Semaphore;
import java.util.function.Predicate;
import java.util.function.Supplier;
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

        private Builder(String addresses) {
            servers = Stream.of(addresses.split(",", -1)).map(String::strip).map(Arguments::server).toList();
        }

        public Builder token(String token) {
            String checked = Credentials.token(token);
            return tokenSupplier(() -> checked);
        }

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
    }

    /** Takes addresses such as {@code https://broker-0:8650}, with commas between them. */
    public static Builder builder(String servers) {
        return new Builder(servers);
    }

    /** Opens a producer, and creates a missing topic if its namespace allows that. */
    public Producer producer(String topic) throws InterruptedException {
        return producer(topic, Producer.Options.DEFAULT);
    }

    public Producer producer(String topic, Producer.Options options) throws InterruptedException {
        var request = SendRequest.newBuilder().setTopic(Arguments.topic(topic)).setLayoutEpoch(1);
        try {
            request.setLayoutEpoch(Tasks.await(call(MessagesGrpc.getSendMethod(), request.build())).getLayoutEpoch());
        } catch (Refused refused) {
            if (!refused.is(Reason.INVALID_REQUEST) || Errors.isTooOld(refused)) throw refused;
            throw Errors.tooOld(refused.getMessage());
        }
        var producer = new Producer(this, request.setProducerName("java-" + UUID.randomUUID()).build(), options, new Semaphore(options.memoryBytes(), true));
        return adopt(producer, Producer::close);
    }

    /** Returns a builder for a worker or a consumer. */
    public Subscription subscription(String topic, String name) {
        return new Subscription(this, Arguments.topic(topic), name);
    }

    public Transaction.Builder transaction() {
        return new Transaction.Builder(this);
    }

    /** Publishes a message, and waits for the first {@linkplain Received#reply reply}, or fails with {@link Reason#NO_REPLY}. The timeout is at most an hour. */
    public Message request(String topic, Message message, Duration timeout) throws InterruptedException {
        return Tasks.await(requestAsync(topic, message, timeout));
    }

    public CompletableFuture<Message> requestAsync(String topic, Message message, Duration timeout) {
        long deadline = Tasks.now() + Arguments.positiveMillis("timeout", timeout);
        var request = RequestCall.newBuilder().setTopic(Arguments.topic(topic)).setMessage(Tracing.inject(message)).setNeedsSubscription(needsSubscription);
        Predicate<GemingaException> isUnpublished = error -> error.retry() == Retry.SAFE || !Errors.detail(error, "not_sent").isEmpty();
        return Connection.retry(deadline, isUnpublished.and(Errors::isTransient), failures -> {
            long leftMs = Math.max(1, deadline - Tasks.now());
            // The server's own NO_REPLY says more than a deadline.
            return forRequests.once(MessagesGrpc.getRequestMethod(), request.setTimeoutMs(leftMs).build(), leftMs + Errors.attemptMs(0))
                    .thenApply(reply -> new Message(reply.getMessage()));
        });
    }

    /** Returns a channel with this client's TLS and token, for the generated stubs. After a call that reaches no server, the next one tries another. */
    public Channel channel() {
        return connection;
    }

    /** Shuts the workers down gracefully, aborts open transactions, and closes producers and consumers. Then it throws as {@link Producer#flush} does. */
    @Override
    public void close() {
        for (Object each : closers.keySet()) {
            if (each instanceof Worker worker) worker.stop();
        }
        // Running handlers may still begin transactions and open producers.
        var errors = new ArrayList<GemingaException>();
        closeAll(Worker.class, errors);
        isClosed = true;
        List.of(Worker.class, Transaction.class, Producer.class, Consumer.class).forEach(kind -> closeAll(kind, errors));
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
