package io.geminga;

import geminga.v1.MessagesGrpc;
import geminga.v1.SendRequest;
import geminga.v1.Sent;
import geminga.v1.SubscriberOuterClass.Release;
import io.geminga.GemingaException.Refused;
import io.opentelemetry.context.Context;
import java.time.Duration;
import java.time.Instant;
import java.util.Objects;
import java.util.concurrent.CompletableFuture;
import java.util.regex.Pattern;

/**
 * A delivered message. The result of a settle completes once it is durable, or fails with {@link GemingaException.NotHeld}. Closing the consumer waits
 * for all settles. A handler need not settle; if it does, that wins.
 */
public final class Received extends Message {
    /** An AMQP caller's address has a prefix, and no namespace. */
    private static final Pattern INBOX = Pattern.compile("([^/]+/[^/]+/)?[^/]*(inbox~[0-9a-f]{32}~[0-9a-f]{32})");

    final WorkStream stream;
    final Job job;

    Received(WorkStream stream, Job job) {
        super(job.message);
        this.stream = stream;
        this.job = job;
    }

    public int segment() {
        return job.source.segment();
    }

    public long offset() {
        return job.offset;
    }

    /** Returns the number of this attempt, from 1. */
    public int attempt() {
        return job.delivery.getAttempt();
    }

    public Instant publishTime() {
        return Instant.ofEpochMilli(job.delivery.getPublishTimeMs());
    }

    /** Returns the publisher's trace context and baggage. In the handler of a single message they are current already. */
    public Context context() {
        return Tracing.extract(job);
    }

    /** Acknowledges the message. */
    public CompletableFuture<Void> accept() {
        return stream.settle(job, Verbs.ACCEPT);
    }

    /** Counts a failed attempt. The message is redelivered after the subscription's backoff, or becomes a dead letter with this reason. */
    public CompletableFuture<Void> release(String reason) {
        return stream.settle(job, Verbs.of(Verbs.failure(reason)));
    }

    /** As {@link #release(String)}, with this delay instead of the backoff. */
    public CompletableFuture<Void> release(String reason, Duration delay) {
        return stream.settle(job, Verbs.of(Verbs.failure(reason).setDelayMs(Arguments.millis("delay", delay))));
    }

    /** Has the message redelivered after this delay, without counting an attempt. */
    public CompletableFuture<Void> giveBack(Duration delay) {
        return stream.settle(job, Verbs.of(Release.newBuilder().setDelayMs(Arguments.millis("delay", delay))));
    }

    /** Moves the message to the dead-letter topic now. */
    public CompletableFuture<Void> reject(String reason) {
        return stream.settle(job, Verbs.reject(reason));
    }

    /** Answers a {@linkplain Client#request request}, and returns whether its caller still waited. It does not settle the request. */
    public boolean reply(Message reply) throws InterruptedException {
        // With any other address, a caller could publish under this worker's grants.
        var address = INBOX.matcher(header("reply-to").orElse(""));
        if (!address.matches()) throw new Refused(Reason.INVALID_REQUEST, "the header reply-to names no inbox: publish the reply to the queue that it names");
        String topic = stream.open.getTopic();
        String inbox = Objects.requireNonNullElse(address.group(1), topic.substring(0, topic.lastIndexOf('/') + 1)) + address.group(2);
        var message = Tracing.inject(reply).toBuilder();
        header("correlation-id").ifPresent(id -> message.putHeaders("correlation-id", id));
        wire.getOtherHeadersList().stream().filter(binary -> binary.getName().equals("correlation-id")).forEach(message::addOtherHeaders);
        var request = SendRequest.newBuilder().setTopic(inbox).addMessages(message).build();
        Producer.checkSize(request.getMessages(0));
        try {
            Sent sent = Tasks.await(stream.client.call(MessagesGrpc.getSendMethod(), request)).getReceipts(0);
            if (!sent.getReason().isEmpty()) throw SendQueue.refusal(sent);
            return true;
        } catch (Refused refused) {
            if (refused.is(Reason.INBOX_GONE)) return false;
            throw refused;
        }
    }

    @Override
    public String toString() {
        return "message " + segment() + ":" + offset() + ", attempt " + attempt();
    }
}
