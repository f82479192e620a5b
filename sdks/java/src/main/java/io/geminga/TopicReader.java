package io.geminga;

import static java.lang.System.Logger.Level.WARNING;

import com.google.protobuf.ByteString;
import geminga.v1.MessagesGrpc;
import geminga.v1.ReadMessage;
import geminga.v1.ReadRequest;
import geminga.v1.ReadResponse;
import io.geminga.GemingaException.Closed;
import io.geminga.GemingaException.Damaged;
import io.geminga.GemingaException.Refused;
import java.time.Duration;
import java.util.ArrayDeque;
import java.util.Deque;
import java.util.Objects;
import java.util.Optional;
import java.util.concurrent.CompletableFuture;

/**
 * Reads a topic's messages without a subscription: each once, and each key in order. It retries while the cluster is unavailable. For a message that cannot be
 * decoded a call throws {@link Damaged}, and the next one goes on behind it.
 */
public final class TopicReader implements AutoCloseable {
    /** Short, because a silent server is noticed only after it. */
    private static final long WAIT_MS = 3_000;
    /** Between the starts of two calls that find nothing, which a stopping broker answers at once. */
    private static final long IDLE_MS = 100;

    /** Builds readers. */
    public static final class Builder {
        private final Client client;
        private final ReadRequest.Builder request = ReadRequest.newBuilder().setMessagesMax(1_000);
        private TopicPosition start = TopicPosition.EARLIEST;

        Builder(Client client, String topic) {
            this.client = client;
            request.setTopic(topic);
        }

        /** Replaces {@link TopicPosition#EARLIEST}. */
        public Builder start(TopicPosition start) {
            this.start = Objects.requireNonNull(start, "start");
            return this;
        }

        /** Reads only the messages that match, such as {@code subject MATCHES 'order.*'}. */
        public Builder filter(String condition) {
            request.setFilter(condition);
            return this;
        }

        /** With true, the compacted part of the topic gives only the latest message of each key. */
        public Builder compacted(boolean compacted) {
            request.setCompacted(compacted);
            return this;
        }

        /** Reads only these segments. By default it reads all, also those that are added later. */
        public Builder segments(int... segments) {
            request.clearSegments();
            for (int segment : segments) request.addSegments(Arguments.segment(segment));
            return this;
        }

        /** Opens a reader. The topic must exist. */
        public TopicReader open() throws InterruptedException {
            var reader = new TopicReader(client, request.build());
            reader.seek(start);
            return client.adopt(reader, TopicReader::close);
        }
    }

    private final Client client;
    private final ReadRequest template;
    private final Metrics.Operation receiving;
    private final Deque<ReadMessage> buffer = new ArrayDeque<>();
    private ByteString position;
    /** The call in flight, or null. Any call may be dropped and repeated. */
    private CompletableFuture<ReadResponse> call;
    private boolean isCallWaiting;
    private long calls;
    /** The number of the last call that has reached the end. */
    private long lastAtEnd;
    private long nextCallAt;
    private int failures;
    /** The error of the last call, or null. */
    private GemingaException error;
    private boolean isClosed;

    private TopicReader(Client client, ReadRequest template) {
        this.client = client;
        this.template = template;
        receiving = client.metrics().receive(template.getTopic(), "");
    }

    /** Waits for the next message. */
    public Stored receive() throws InterruptedException {
        return receive(Tasks.FOREVER).orElseThrow();
    }

    /** Waits up to this long for the next message. */
    public synchronized Optional<Stored> receive(Duration timeout) throws InterruptedException {
        long until = Tasks.now() + Arguments.millis("timeout", timeout);
        while (!hasMessage()) {
            fetch(WAIT_MS);
            if (Tasks.now() >= until) return Optional.empty();
            wait(pauseMs(until));
        }
        return Optional.of(take());
    }

    /**
     * Returns the next message that is stored already, or none at the topic's present end. While the cluster is unavailable, it fails after the client's open
     * timeout.
     */
    public synchronized Optional<Stored> receiveAvailable() throws InterruptedException {
        long firstCall = calls + 1;
        long until = Tasks.now() + client.openTimeoutMs;
        while (!hasMessage()) {
            if (lastAtEnd >= firstCall) return Optional.empty();
            if (error != null && Tasks.now() >= until) throw error;
            if (isCallWaiting) dropCall();
            fetch(0);
            wait(pauseMs(Long.MAX_VALUE));
        }
        return Optional.of(take());
    }

    /** Continues at another position. If that fails, the reader stays where it was. */
    public void seek(TopicPosition to) throws InterruptedException {
        synchronized (this) {
            if (isClosed) throw new Closed("reader");
        }
        ReadResponse first;
        try {
            first = Tasks.await(client.call(MessagesGrpc.getReadMethod(), to.asStartOf(template.toBuilder()).build()));
        } catch (Refused refused) {
            if (!Errors.isTooOld(refused)) throw refused;
            String text = "a reader needs Geminga 0.5.0 or newer at feature level 18: upgrade the cluster, and finalize the upgrade";
            throw new Refused(Reason.INVALID_REQUEST, text, Retry.NEVER, refused.details(), Duration.ZERO);
        }
        synchronized (this) {
            dropCall();
            buffer.clear();
            adopt(first);
            notifyAll();
        }
    }

    /** Waiting calls throw {@link Closed}. */
    @Override
    public synchronized void close() {
        isClosed = true;
        dropCall();
        buffer.clear();
        client.forget(this);
        notifyAll();
    }

    /** Throws a final error once, so that the next call asks again. */
    private boolean hasMessage() {
        if (isClosed) throw new Closed("reader");
        if (error == null || error.retry() != Retry.NEVER) return !buffer.isEmpty();
        GemingaException last = error;
        error = null;
        throw last;
    }

    private Stored take() {
        ReadMessage next = buffer.remove();
        receiving.count(1, next.hasMessage() ? null : "damaged");
        if (next.hasMessage()) return new Stored(next.getMessage(), next.getSegment(), next.getOffset(), next.getPublishTimeMs(), "");
        throw new Damaged("message " + next.getSegment() + ":" + next.getOffset() + " of " + template.getTopic() + " cannot be decoded: " + next.getDamage(), null);
    }

    /** Returns the time to wait for an answer, or for the next call to be due. */
    private long pauseMs(long until) {
        return Math.max(1, (call == null ? Math.min(until, nextCallAt) : until) - Tasks.now());
    }

    private void fetch(long waitMs) {
        long now = Tasks.now();
        if (call != null || now < nextCallAt) return;
        ReadRequest request = template.toBuilder().setPosition(position).setWaitMs(waitMs).build();
        call = client.connection.once(MessagesGrpc.getReadMethod(), request, waitMs + Errors.attemptMs(failures));
        isCallWaiting = waitMs > 0;
        long number = ++calls;
        call.whenCompleteAsync((response, failure) -> onAnswer(number, now, response, failure), Tasks.POOL);
    }

    private void dropCall() {
        if (call != null) call.cancel(false);
        call = null;
        isCallWaiting = false;
    }

    private synchronized void onAnswer(long number, long startedAt, ReadResponse response, Throwable failure) {
        if (call == null || number != calls) return;
        if (failure == null) {
            if (isCallWaiting && response.getPosition().equals(position) && response.getMessagesCount() == 0) nextCallAt = startedAt + IDLE_MS;
            if (response.getAtEnd()) lastAtEnd = calls;
            adopt(response);
        } else {
            error = Errors.withLastRefusal(Tasks.cause(failure), error);
            nextCallAt = Tasks.now() + Errors.pauseMs(failures++, error);
            if (error.retry() != Retry.NEVER) receiving.onRetry(error);
            if (failures == 5) Tasks.LOG.log(WARNING, "reads of " + template.getTopic() + " are being retried: " + error.getMessage());
        }
        dropCall();
        notifyAll();
    }

    private void adopt(ReadResponse response) {
        buffer.addAll(response.getMessagesList());
        position = response.getPosition();
        failures = 0;
        error = null;
    }
}
