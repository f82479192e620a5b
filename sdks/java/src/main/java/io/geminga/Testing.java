package io.geminga;

import geminga.v1.JobRun;
import geminga.v1.SubscriberOuterClass.Settle;
import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.Optional;
import java.util.concurrent.CompletableFuture;

/** Helps to test an application: {@link #received} makes a message without a server, and {@link #standalone} starts a server. See also {@link GemingaContainer}. */
public final class Testing {
    /** The way in which a message was settled. */
    public sealed interface Outcome {}

    /** By {@link Received#accept} or {@link Received#acceptUpTo}. */
    public record Accepted() implements Outcome {}

    /**
     * By {@link Received#release}.
     *
     * @param reason the error of the attempt
     * @param delay none for the subscription's backoff
     */
    public record Released(String reason, Optional<Duration> delay) implements Outcome {}

    /**
     * By {@link Received#giveBack}.
     *
     * @param delay the time until the redelivery
     */
    public record GivenBack(Duration delay) implements Outcome {}

    /**
     * By {@link Received#reject}.
     *
     * @param reason the dead letter's reason
     */
    public record Rejected(String reason) implements Outcome {}

    private Testing() {}

    /** Returns a message as a consumer would receive it in its first attempt. Its settles and replies are recorded. No transaction takes it. */
    public static Received received(Message message) {
        return received(message, 1);
    }

    /** As {@link #received(Message)}, in this attempt. */
    public static Received received(Message message, int attempt) {
        return received(message, attempt, 0, 0);
    }

    /** As {@link #received(Message, int)}, at this place of the topic {@code public/default/test}. */
    public static Received received(Message message, int attempt, int segment, long offset) {
        var run = JobRun.newBuilder().setSegment(Arguments.segment(segment)).addMessages(message.wire);
        run.getDeliveryBuilder().setAttempt(Arguments.within("attempt", attempt, 1, Integer.MAX_VALUE)).setPublishTimeMs(System.currentTimeMillis());
        return new Received(new Recording(), new Job(0, run.build(), 0, Arguments.notNegative("offset", offset), Long.MAX_VALUE));
    }

    /** Returns the first settle of a message from {@link #received}, which is the one that a server would apply. A worker accepts a message that has none. */
    public static Optional<Outcome> outcome(Received message) {
        return recording(message).outcome();
    }

    /** Returns the replies to a message from {@link #received}, in their order. */
    public static List<Message> replies(Received message) {
        return recording(message).replies();
    }

    /** Returns a builder for a server in a child process. */
    public static Standalone.Builder standalone() {
        return new Standalone.Builder();
    }

    private static Recording recording(Received message) {
        if (message.origin instanceof Recording recording) return recording;
        throw new IllegalArgumentException("the message comes from a server: only one from Testing.received is recorded");
    }

    private static final class Recording implements Origin {
        private final List<Message> replies = new ArrayList<>();
        private Outcome outcome;

        @Override
        public Client client() {
            return null;
        }

        @Override
        public String topic() {
            return "public/default/test";
        }

        @Override
        public String subscription() {
            return "test";
        }

        @Override
        public synchronized CompletableFuture<Void> settle(Job job, Settle verb) {
            if (outcome == null) outcome = outcomeOf(verb);
            return CompletableFuture.completedFuture(null);
        }

        /** Returns null for an extension. */
        private static Outcome outcomeOf(Settle verb) {
            var release = verb.getRelease();
            var delay = Duration.ofMillis(release.getDelayMs());
            return switch (verb.getVerbCase()) {
                case ACCEPT, ACCEPT_UP_TO -> new Accepted();
                case RELEASE -> release.getCounts() ? new Released(release.getReason(), Optional.of(delay).filter(_ -> release.hasDelayMs())) : new GivenBack(delay);
                case REJECT -> new Rejected(verb.getReject().getReason());
                default -> null;
            };
        }

        @Override
        public synchronized boolean reply(Received request, Message reply) {
            replies.add(reply);
            return true;
        }

        synchronized Optional<Outcome> outcome() {
            return Optional.ofNullable(outcome);
        }

        synchronized List<Message> replies() {
            return List.copyOf(replies);
        }
    }
}
