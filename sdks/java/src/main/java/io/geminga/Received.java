package io.geminga;

import geminga.v1.SubscriberOuterClass.Release;
import io.opentelemetry.context.Context;
import java.time.Duration;
import java.time.Instant;
import java.util.concurrent.CompletableFuture;

/**
 * A delivered message. The result of a settle completes once it is durable, or fails with {@link GemingaException.NotHeld}. Closing the consumer waits
 * for all settles. A handler need not settle; if it does, that wins.
 */
public final class Received extends Message {
    final Origin origin;
    final Job job;

    Received(Origin origin, Job job) {
        super(job.message);
        this.origin = origin;
        this.job = job;
    }

    /** Returns the full name of its topic. */
    public String topic() {
        return origin.topic();
    }

    /** Returns the segment (partition) that stores it. */
    public int segment() {
        return job.source.segment();
    }

    /** Returns its offset in its segment. */
    public long offset() {
        return job.offset;
    }

    /** Returns the number of this attempt, from 1. */
    public int attempt() {
        return job.delivery.getAttempt();
    }

    /** Returns the time at which the broker stored it. */
    public Instant publishTime() {
        return Instant.ofEpochMilli(job.delivery.getPublishTimeMs());
    }

    /** Returns the publisher's trace context and baggage. In the handler of a single message they are current already. */
    public Context context() {
        return Tracing.extract(wire, job.delivery.getTraceparent());
    }

    /** Acknowledges the message. */
    public CompletableFuture<Void> accept() {
        return origin.settle(job, Verbs.ACCEPT);
    }

    /** Acknowledges the message and all earlier ones of its segment, on an exclusive or failover subscription. */
    public CompletableFuture<Void> acceptUpTo() {
        return origin.settle(job, Verbs.ACCEPT_UP_TO);
    }

    /**
     * Asks for more time: the {@linkplain Subscription#processingTimeMax processing time} begins again, or this time applies if it is longer. A pulled message
     * is leased for this time from now, or with zero for the subscription's lease.
     */
    public CompletableFuture<Void> extend(Duration time) {
        return origin.settle(job, Verbs.extend(Arguments.millis("time", time)));
    }

    /** Counts a failed attempt. The message is redelivered after the subscription's backoff, or becomes a dead letter with this reason. */
    public CompletableFuture<Void> release(String reason) {
        return origin.settle(job, Verbs.of(Verbs.failure(reason)));
    }

    /** As {@link #release(String)}, with this delay instead of the backoff. */
    public CompletableFuture<Void> release(String reason, Duration delay) {
        return origin.settle(job, Verbs.of(Verbs.failure(reason).setDelayMs(Arguments.millis("delay", delay))));
    }

    /** Has the message redelivered after this delay, without counting an attempt. */
    public CompletableFuture<Void> giveBack(Duration delay) {
        return origin.settle(job, Verbs.of(Release.newBuilder().setDelayMs(Arguments.millis("delay", delay))));
    }

    /** Moves the message to the dead-letter topic now. */
    public CompletableFuture<Void> reject(String reason) {
        return origin.settle(job, Verbs.reject(reason));
    }

    /** Answers a {@linkplain Client#request request}, and returns whether its caller still waited. It does not settle the request. */
    public boolean reply(Message reply) throws InterruptedException {
        return origin.reply(this, reply);
    }

    @Override
    public String toString() {
        return "message " + segment() + ":" + offset() + ", attempt " + attempt();
    }
}
