package io.geminga;

import geminga.v1.SubscriberOuterClass.Settle;
import java.util.List;
import java.util.concurrent.CompletableFuture;

/** The source of a received message, which takes its settles: a stream, a pull, or a test. */
interface Origin {
    /** Returns null for a test's message. */
    Client client();

    String topic();

    String subscription();

    CompletableFuture<Void> settle(Job job, Settle verb);

    /** The transaction that accepted these jobs has not committed. */
    default void onAborted(List<Job> jobs) {}

    default boolean reply(Received request, Message reply) throws InterruptedException {
        return Replies.send(client(), request, reply);
    }
}
