package io.geminga;

import static java.util.concurrent.TimeUnit.MILLISECONDS;

import geminga.v1.BeginTransactionRequest;
import geminga.v1.BeginTransactionResponse;
import geminga.v1.EndTransactionRequest;
import geminga.v1.SubscriberGrpc;
import geminga.v1.SubscriberOuterClass.OffsetRange;
import geminga.v1.SubscriberOuterClass.SettleRequest;
import geminga.v1.TransactionsGrpc;
import io.geminga.GemingaException.Closed;
import io.geminga.GemingaException.Indeterminate;
import io.geminga.GemingaException.NotHeld;
import io.geminga.GemingaException.Refused;
import java.time.Duration;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.OptionalLong;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CompletionException;
import java.util.concurrent.Semaphore;
import java.util.function.Supplier;
import java.util.stream.Stream;

/** Sends and accepts that take effect together on {@link #commit}, or not at all. Closing it before that aborts. */
public final class Transaction implements AutoCloseable {
    static final String CLOSED = "the transaction was closed without a commit";
    private static final long REPORT_MS = 5_000;
    /** The longest wait of a closed transaction for its handler's error. */
    private static final long HANDLER_END_MS = 5_000;

    /** Builds transactions. */
    public static final class Builder {
        private final Client client;
        private final BeginTransactionRequest.Builder request = BeginTransactionRequest.newBuilder().setNamespace("public/default").setHeld(true);

        Builder(Client client) {
            this.client = client;
        }

        /** Replaces {@code public/default}. The transaction may use any topic of the namespace's tenant. */
        public Builder namespace(String namespace) {
            request.setNamespace(Arguments.namespace(namespace));
            return this;
        }

        /** Sets the time after which the server aborts: by default one minute. */
        public Builder timeout(Duration timeout) {
            request.setTimeoutMs(Arguments.positiveMillis("timeout", timeout));
            return this;
        }

        /** Fences the client that used this id before. An id has one transaction at a time, and the next one waits. */
        public Builder transactionalId(String id) {
            request.setTransactionalId(id);
            return this;
        }

        /** By default a transaction ends a few seconds after its process. With false, only its timeout applies. */
        public Builder held(boolean held) {
            request.setHeld(held);
            return this;
        }

        /** Begins a transaction. The builder may be used again. */
        public Transaction begin() throws InterruptedException {
            // One of them may still have the transactional id.
            PostponedAborts.runOfThisThread();
            var next = request.clone();
            String name = next.getTransactionalId();
            Identity identity = name.isEmpty() ? new Identity() : client.identities.computeIfAbsent(List.of(next.getNamespace(), name), key -> new Identity());
            if (!identity.turn.tryAcquire(client.openTimeoutMs, MILLISECONDS)) {
                throw new Refused(Reason.BUSY, "this client has another open transaction with the transactional id " + name + ": end it first, or use another id");
            }
            BeginTransactionResponse begun;
            try {
                identity.epoch.ifPresent(next::setHeldEpoch);
                // Not interruptible: an abandoned call could take the id from the next one.
                begun = client.call(TransactionsGrpc.getBeginMethod(), next.build()).join();
                if (begun.getTxn().isEmpty()) throw new Refused(Reason.UNEXPECTED_FRAME, "the server answered without a transaction id");
                identity.epoch = OptionalLong.of(begun.getEpoch());
            } catch (CompletionException | GemingaException error) {
                identity.turn.release();
                throw Tasks.cause(error);
            }
            return client.adopt(new Transaction(client, begun).watch(begun, identity), transaction -> transaction.abort(CLOSED));
        }
    }

    /** A client's use of a transactional id. */
    static final class Identity {
        private final Semaphore turn = new Semaphore(1, true);
        private OptionalLong epoch = OptionalLong.empty();
    }

    private final Client client;
    private final String id;
    private final long timeoutAt;
    private final Map<Producer, Producer> producers = new HashMap<>();
    private final Map<Origin, List<Job>> accepted = new HashMap<>();
    private final List<CompletableFuture<?>> steps = new ArrayList<>();
    /** Fails with the first cause for which it cannot commit. */
    private final CompletableFuture<Void> doomed = new CompletableFuture<>();
    /** Succeeds only by a commit. */
    private final CompletableFuture<Void> outcome = new CompletableFuture<>();
    private boolean takesSteps = true;
    private boolean isEndRequested;

    private Transaction(Client client, BeginTransactionResponse begun) {
        this.client = client;
        id = begun.getTxn();
        timeoutAt = Tasks.now() + begun.getTimeoutMs();
    }

    private Transaction watch(BeginTransactionResponse begun, Identity identity) {
        var hold = new Hold(client.connection, id);
        if (begun.getHeld()) hold.start();
        outcome.whenComplete((ok, error) -> {
            hold.end();
            identity.turn.release();
            client.forget(this);
        });
        // This also ends one that the application has dropped.
        outcome.exceptionally(error -> null).completeOnTimeout(null, begun.getTimeoutMs(), MILLISECONDS)
                .thenRunAsync(() -> requestAbort(timeoutReason()), Tasks.POOL);
        return this;
    }

    private synchronized String timeoutReason() {
        return "the transaction timed out"
                + producers.values().stream().map(Producer::obstacle).filter(Objects::nonNull).findFirst().map(cause -> ": " + cause.getMessage()).orElse("");
    }

    /** Returns the id that {@code geminga txn describe} takes. */
    public String id() {
        return id;
    }

    /** Queues a message, as {@link Producer#sendAsync} does. The commit waits for it. */
    public CompletableFuture<Receipt> send(Producer producer, Message message) {
        return step(producer.client, () -> {
            Producer own;
            synchronized (this) {
                if (doomed.isDone()) return doomed.thenApply(never -> null);
                own = producers.computeIfAbsent(producer, key -> producer.in(id));
            }
            return own.sendAsync(message);
        });
    }

    /** Acknowledges a message with the commit. After any other end it is redelivered, which counts an attempt. Call this before the work that may fail. */
    public void accept(Received message) {
        step(message.origin.client(), () -> {
            synchronized (this) {
                accepted.computeIfAbsent(message.origin, key -> new ArrayList<>()).add(message.job);
            }
            if (message.job.transaction == null) message.job.transaction = this;
            return message.origin.settle(message.job, Verbs.ACCEPT.toBuilder().setTxn(id).build());
        });
    }

    private <T> CompletableFuture<T> step(Client owner, Supplier<CompletableFuture<T>> action) {
        var step = new CompletableFuture<Void>();
        synchronized (this) {
            if (!takesSteps) throw new Closed("transaction");
            steps.add(step);
        }
        try {
            // In another client's cluster the id may mean another transaction.
            if (owner != client) throw new IllegalArgumentException("the producer or message belongs to another client: use the transaction's client");
            var result = action.get();
            result.whenComplete((value, error) -> {
                if (error != null) doom(Tasks.cause(error));
                step.complete(null);
            });
            return result;
        } catch (RuntimeException error) {
            doom(Tasks.cause(error));
            step.complete(null);
            throw error;
        }
    }

    private void doom(GemingaException cause) {
        boolean mayPass = cause.retry() != Retry.NEVER || cause instanceof NotHeld
                || Stream.of(Reason.TXN_NOT_OPEN, Reason.TXN_UNKNOWN, Reason.TXN_CONFLICT).anyMatch(cause::is);
        doomed.completeExceptionally(mayPass ? aborted(cause.getMessage()) : cause);
    }

    private Refused aborted(String why) {
        return new Refused(Reason.TXN_ABORTED, "transaction " + id + " cannot commit; repeat its work: " + why);
    }

    /** Waits until the sends and accepts so far are stored. Throws if one has failed. */
    public void flush() throws InterruptedException {
        Tasks.await(CompletableFuture.anyOf(doomed, stepsAnswered()));
        if (doomed.isDone()) Tasks.await(doomed);
    }

    private synchronized CompletableFuture<Void> stepsAnswered() {
        return CompletableFuture.allOf(steps.toArray(CompletableFuture<?>[]::new));
    }

    /**
     * Waits for all sends and accepts, and commits. If one has failed, it aborts instead.
     *
     * @throws GemingaException.Refused if nothing took effect. After {@link Reason#TXN_ABORTED}, repeat the work; after {@link Reason#TXN_FENCED}, stop
     * @throws GemingaException.Indeterminate if the outcome is unknown, as it is after an interrupt. Unless it committed, its input is redelivered
     */
    public void commit() throws InterruptedException {
        synchronized (this) {
            takesSteps = false;
        }
        try {
            flush();
        } catch (GemingaException error) {
            requestAbort(error.getMessage());
        }
        if (claimEnd()) {
            var request = EndTransactionRequest.newBuilder().setTxn(id).setCommit(true).build();
            long timeoutMs = Math.max(0, timeoutAt - Tasks.now()) + client.openTimeoutMs;
            client.connection.idempotent(TransactionsGrpc.getEndMethod(), request, timeoutMs).thenRun(() -> outcome.complete(null)).exceptionally(failure -> {
                GemingaException error = Tasks.cause(failure);
                boolean isKnown = error.is(Reason.TXN_ABORTED) || error.is(Reason.TXN_FENCED);
                fail(isKnown ? error : new Indeterminate("the commit of transaction " + id + " has no answer: " + error.getMessage(), error));
                return null;
            });
        }
        Tasks.await(outcome);
    }

    /** Aborts, unless the commit was requested. A message that becomes a dead letter by this carries the reason. Without an answer, the server times it out. */
    public void abort(String reason) {
        synchronized (this) {
            takesSteps = false;
        }
        requestAbort(Objects.requireNonNull(reason, "reason"));
        Tasks.finish(outcome);
    }

    /** Aborts, unless the commit was requested. In a handler whose message it has accepted, the abort follows the handler's end, and has its error as reason. */
    @Override
    public void close() {
        if (!postponeAbort()) {
            abort(CLOSED);
            return;
        }
        doom(aborted(CLOSED));
        Tasks.after(HANDLER_END_MS, () -> requestAbort(CLOSED));
    }

    private synchronized boolean postponeAbort() {
        takesSteps = false;
        return !isEndRequested && PostponedAborts.add(this, accepted.keySet());
    }

    private synchronized boolean claimEnd() {
        boolean isFirst = !isEndRequested;
        isEndRequested = true;
        return isFirst;
    }

    /** Does nothing once the commit or an abort is requested. */
    void requestAbort(String reason) {
        if (!claimEnd()) return;
        doom(aborted(reason));
        // The report applies only to acks that have arrived.
        stepsAnswered().completeOnTimeout(null, REPORT_MS, MILLISECONDS)
                .thenCompose(answered -> reportAbort(reason)).exceptionally(error -> null)
                .thenCompose(reported -> client.call(TransactionsGrpc.getEndMethod(), EndTransactionRequest.newBuilder().setTxn(id).build()))
                .whenComplete((ok, unconfirmed) -> doomed.whenComplete((never, cause) -> fail(cause)));
    }

    /** Gives the subscriptions the reason, and whether one message alone was accepted, which helps to find a poison message. */
    private synchronized CompletableFuture<Void> reportAbort(String reason) {
        boolean isAlone = accepted.values().stream().mapToInt(List::size).sum() == 1;
        var report = Verbs.of(Verbs.failure(reason).setCounts(isAlone).addRanges(OffsetRange.getDefaultInstance())).toBuilder().setTxn(id);
        var calls = new ArrayList<CompletableFuture<?>>();
        accepted.forEach((origin, jobs) -> jobs.stream().map(job -> job.source.segment()).distinct().forEach(segment -> {
            var request = SettleRequest.newBuilder().setTopic(origin.topic()).setSubscription(origin.subscription());
            calls.add(client.connection.once(SubscriberGrpc.getSettleMethod(), request.setSegment(segment).setSettle(report).build(), REPORT_MS));
        }));
        return CompletableFuture.allOf(calls.toArray(CompletableFuture<?>[]::new));
    }

    private void fail(Throwable error) {
        synchronized (this) {
            accepted.forEach(Origin::onAborted);
        }
        outcome.completeExceptionally(error);
    }
}
