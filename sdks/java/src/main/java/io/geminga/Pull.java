package io.geminga;

import static java.lang.System.Logger.Level.WARNING;

import geminga.v1.JobRun;
import geminga.v1.SubscriberGrpc;
import geminga.v1.SubscriberOuterClass.Delivery;
import geminga.v1.SubscriberOuterClass.PullRequest;
import geminga.v1.SubscriberOuterClass.PullResponse;
import geminga.v1.SubscriberOuterClass.Settle;
import geminga.v1.SubscriberOuterClass.SettleRequest;
import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.concurrent.CompletableFuture;

/** Builds calls that fetch messages without a stream, as a scheduled job does. Each message is leased, and only {@link Received#extend} extends its lease. */
public final class Pull {
    private static final Duration WAIT_MAX = Duration.ofSeconds(30);

    private final Client client;
    private final PullRequest.Builder request = PullRequest.newBuilder();

    Pull(Client client, String topic, String subscription) {
        this.client = client;
        request.setTopic(topic).setSubscription(subscription);
    }

    /** Sets the most messages of one call: by default 100. */
    public Pull messagesMax(int messages) {
        request.setMessagesMax(Arguments.within("messagesMax", messages, 1, Consumer.BATCH_MAX));
        return this;
    }

    /** Sets the time for which the caller holds the messages: by default the subscription's lease. */
    public Pull lease(Duration lease) {
        request.setLeaseMs(Arguments.positiveMillis("lease", lease));
        return this;
    }

    /** Fetches only from this segment. By default the broker chooses one that has messages. */
    public Pull segment(int segment) {
        request.setSegment(Arguments.segment(segment));
        return this;
    }

    /** Lets calls with this name act as one consumer, which exclusive and failover subscriptions need. */
    public Pull name(String name) {
        request.setConsumerName(name);
        return this;
    }

    /** Returns as soon as there is a message, or none after {@code wait}, which is at most 30 seconds. After an interrupt, their leases expire. */
    public List<Received> receive(Duration wait) throws InterruptedException {
        PullRequest call = request.clone().setWaitMs(Arguments.millisUpTo("wait", wait, WAIT_MAX)).build();
        Metrics metrics = client.metrics();
        Metrics.Operation receiving = metrics.receive(call.getTopic(), call.getSubscription());
        CompletableFuture<PullResponse> answer = Connection.repeated(client.openTimeoutMs + call.getWaitMs(),
                attemptMs -> client.connection.once(SubscriberGrpc.getPullMethod(), call, attemptMs + call.getWaitMs()));
        receiving.time(answer);
        var origin = new Settler(client, call.getTopic(), call.getSubscription(), metrics.settle(call.getTopic(), call.getSubscription()));
        try {
            List<Received> messages = origin.messages(Tasks.await(answer));
            receiving.count(messages.size(), null);
            return messages;
        } finally {
            answer.cancel(false);
        }
    }

    /** Settles each message by a call of its own. */
    private record Settler(Client client, String topic, String subscription, Metrics.Operation settling) implements Origin {
        /** Rejects those that cannot be decoded. */
        List<Received> messages(PullResponse pulled) {
            var messages = new ArrayList<Received>();
            for (Delivery delivery : pulled.getDeliveriesList()) {
                var run = JobRun.newBuilder().setSegment(pulled.getSegment()).setDelivery(delivery.toBuilder().clearPayload());
                for (Batches.Entry entry : Batches.entries(delivery)) {
                    run.clearMessages().addMessages(entry.message() == null ? geminga.v1.Message.getDefaultInstance() : entry.message());
                    var message = new Received(this, new Job(0, run.build(), 0, entry.offset(), Long.MAX_VALUE));
                    if (entry.message() != null) {
                        messages.add(message);
                    } else {
                        Tasks.LOG.log(WARNING, message + " of " + topic + " is rejected: " + entry.damage());
                        message.reject(entry.damage());
                    }
                }
            }
            return messages;
        }

        @Override
        public CompletableFuture<Void> settle(Job job, Settle verb) {
            var call = SettleRequest.newBuilder().setTopic(topic).setSubscription(subscription).setSegment(job.source.segment());
            CompletableFuture<?> answer = client.call(SubscriberGrpc.getSettleMethod(), call.setSettle(Verbs.applied(verb, 0, List.of(job))).build());
            settling.time(answer);
            // Apart from the application's future, whose callbacks and cancellation must not affect closing.
            var ended = new CompletableFuture<Void>();
            var result = new CompletableFuture<Void>();
            var token = new Object();
            client.settles.put(token, ended);
            answer.whenComplete((ok, error) -> {
                client.settles.remove(token);
                ended.complete(null);
                if (error == null) {
                    result.complete(null);
                    return;
                }
                if (verb.getTxn().isEmpty()) Tasks.LOG.log(WARNING, "a settle on " + topic + " failed: " + error.getMessage());
                result.completeExceptionally(error);
            });
            return result;
        }
    }
}
