package io.geminga;

import geminga.v1.CheckHalfRequest;
import geminga.v1.CommitHalfRequest;
import geminga.v1.CommitHalfResponse;
import geminga.v1.HalfMessagesGrpc;
import geminga.v1.PrepareHalfRequest;
import geminga.v1.RollbackHalfRequest;
import io.geminga.GemingaException.Closed;
import io.geminga.GemingaException.Indeterminate;
import io.geminga.GemingaException.Refused;
import io.grpc.MethodDescriptor;
import java.time.Duration;
import java.util.Objects;
import java.util.OptionalLong;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.atomic.AtomicBoolean;

/**
 * Publishes a message if and only if a local transaction commits. Until it is closed, it calls its check for the undecided messages of every producer of the
 * topic, up to 16 at a time.
 */
public final class HalfProducer implements AutoCloseable {
    /** Looks up the outcome of a message's local transaction. */
    @FunctionalInterface
    public interface Check {
        /** Runs in the trace context of the prepare. An exception is logged, and counts as unknown. The check timeout and a close interrupt it. */
        Decision check(HalfMessage message) throws Exception;
    }

    /** Builds producers of transactional messages. */
    public static final class Builder {
        private final Client client;
        private final CheckHalfRequest.Builder checks = CheckHalfRequest.newBuilder();
        private long checkAfterMs;
        private long checkTimeoutMs = 30_000;

        Builder(Client client, String topic) {
            this.client = client;
            checks.setTopic(topic);
        }

        /** Sets the time from a prepare to its first check: by default 6 seconds, and at most a day. */
        public Builder checkAfter(Duration time) {
            checkAfterMs = Math.max(1, Arguments.millisUpTo("checkAfter", time, Duration.ofDays(1)));
            return this;
        }

        /** Sets the time between two checks of a message: by default 30 seconds, and at most an hour. */
        public Builder checkInterval(Duration time) {
            checks.setCheckIntervalMs(Math.max(1, Arguments.millisUpTo("checkInterval", time, Duration.ofHours(1))));
            return this;
        }

        /** Sets the checks after which an undecided message becomes a dead letter: by default 15, and at most 1,000. */
        public Builder checksMax(int count) {
            checks.setChecksMax(Arguments.within("checksMax", count, 1, 1_000));
            return this;
        }

        /** Sets the time after which a check is interrupted, and counts as unknown: by default 30 seconds. */
        public Builder checkTimeout(Duration timeout) {
            checkTimeoutMs = Arguments.positiveMillis("checkTimeout", timeout);
            return this;
        }

        /** Returns a producer, and starts its checker. The first prepare creates a missing topic if its namespace allows that. */
        public HalfProducer open(Check check) {
            var producer = new HalfProducer(this, Objects.requireNonNull(check, "check"));
            client.adopt(producer, HalfProducer::close).checker.start(producer);
            return producer;
        }
    }

    private final Client client;
    private final String topic;
    private final long checkAfterMs;
    private final Checker checker;

    private HalfProducer(Builder builder, Check check) {
        client = builder.client;
        topic = builder.checks.getTopic();
        checkAfterMs = builder.checkAfterMs;
        checker = new Checker(client.connection, builder.checks.build(), check, builder.checkTimeoutMs);
    }

    /**
     * Stores a half message, which no consumer sees, and returns its id. Store the id in the local transaction, and check by it: a retry may leave a second
     * half message with another id, which the check must roll back.
     */
    public String prepare(Message message) throws InterruptedException {
        if (checker.isStopped()) throw new Closed("producer");
        var request = PrepareHalfRequest.newBuilder().setTopic(topic).setMessage(Tracing.inject(message)).setCheckAfterMs(checkAfterMs).build();
        Producer.checkSize(request.getMessage());
        var isInDoubt = new AtomicBoolean();
        try {
            return await(Connection.repeated(client.openTimeoutMs, attemptMs -> client.heldSchemas.before(topic, request.getMessage(), attemptMs,
                    () -> client.connection.once(HalfMessagesGrpc.getPrepareMethod(), request, attemptMs)).whenComplete((ok, error) -> {
                        if (error != null && Tasks.cause(error).retry() == Retry.SAME_SEQUENCE) isInDoubt.set(true);
                    }))).getId();
        } catch (GemingaException error) {
            if (!isInDoubt.get() || error instanceof Indeterminate) throw error;
            throw new Indeterminate("the half message may be stored, and its repeat failed: " + error.getMessage(), error);
        }
    }

    /**
     * Publishes the message, exactly once however often it is called. It retries for the client's open timeout.
     *
     * @throws Refused with {@link Reason#HALF_ROLLED_BACK} or {@link Reason#HALF_UNKNOWN}
     * @throws Indeterminate if the decision is not confirmed. Repeat it, or leave it to a checker
     */
    public Receipt commit(String id) throws InterruptedException {
        CommitHalfResponse stored = decide(id, HalfMessagesGrpc.getCommitMethod(), CommitHalfRequest.newBuilder().setTopic(topic).setId(id).build());
        return new Receipt(stored.getSegment(), OptionalLong.of(stored.getOffset()), stored.getDuplicate());
    }

    /** Discards the message. Call it only if the local transaction certainly has not committed. It retries and fails as {@link #commit} does. */
    public void rollback(String id) throws InterruptedException {
        decide(id, HalfMessagesGrpc.getRollbackMethod(), RollbackHalfRequest.newBuilder().setTopic(topic).setId(id).build());
    }

    /** Stops the checker. It interrupts the running checks, and does not wait for them. Prepared messages can still be committed and rolled back. */
    @Override
    public void close() {
        checker.stop();
        client.forget(this);
    }

    private <Q, R> R decide(String id, MethodDescriptor<Q, R> method, Q request) throws InterruptedException {
        try {
            return await(client.call(method, request));
        } catch (GemingaException error) {
            if (error.retry() == Retry.NEVER) throw error;
            throw new Indeterminate("the decision on half message " + id + " was not confirmed; repeat it, or leave it to a checker: " + error.getMessage(), error);
        }
    }

    private static <R> R await(CompletableFuture<R> answer) throws InterruptedException {
        try {
            return Tasks.await(answer);
        } catch (Refused refused) {
            throw Errors.isTooOld(refused) ? refused.withNote("half messages need feature level 16") : refused;
        }
    }
}
