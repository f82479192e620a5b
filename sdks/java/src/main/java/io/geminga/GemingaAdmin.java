package io.geminga;

import geminga.admin.v1.AdminGrpc;
import geminga.admin.v1.AdminOuterClass;
import geminga.admin.v1.AdminOuterClass.CreateSubscriptionRequest;
import geminga.admin.v1.AdminOuterClass.CreateTopicRequest;
import geminga.admin.v1.AdminOuterClass.CursorState;
import geminga.admin.v1.AdminOuterClass.DeleteSubscriptionRequest;
import geminga.admin.v1.AdminOuterClass.DeleteTopicRequest;
import geminga.admin.v1.AdminOuterClass.DescribeSubscriptionRequest;
import geminga.admin.v1.AdminOuterClass.DescribeTopicRequest;
import geminga.admin.v1.AdminOuterClass.ListSubscriptionsRequest;
import geminga.admin.v1.AdminOuterClass.ListTopicsRequest;
import geminga.admin.v1.AdminOuterClass.PurgeSubscriptionRequest;
import geminga.admin.v1.AdminOuterClass.SkipBarrierRequest;
import geminga.admin.v1.AdminOuterClass.SplitSegmentRequest;
import geminga.admin.v1.AdminOuterClass.UpdateSubscriptionRequest;
import geminga.admin.v1.AdminOuterClass.UpdateTopicRequest;
import geminga.v1.Common;
import io.geminga.GemingaException.Unavailable;
import io.grpc.MethodDescriptor;
import java.time.Instant;
import java.util.ArrayList;
import java.util.List;
import java.util.Objects;

/**
 * Administers topics, subscriptions and dead letters. Names may be short, each create may be repeated with equal arguments, and calls are retried for the
 * client's open timeout.
 */
public final class GemingaAdmin {
    private static final int PAGE_ITEMS = 500;

    /** The mapping from keys to segments. */
    public enum Partitioner {
        /** By ranges of hashes, which can be split without breaking the order of keys. */
        RANGES(Common.Partitioner.PARTITIONER_UNSPECIFIED),
        /** As Kafka's Java client does. */
        KAFKA(Common.Partitioner.PARTITIONER_KAFKA),
        /** As Pulsar's Java client does. */
        PULSAR(Common.Partitioner.PARTITIONER_PULSAR);

        private final Common.Partitioner wire;

        Partitioner(Common.Partitioner wire) {
            this.wire = wire;
        }
    }

    /**
     * A topic.
     *
     * @param name its full name
     * @param segments the number of its segments (partitions)
     * @param partitioner the mapping from keys to them
     * @param createdAt the time of its creation
     */
    public record TopicInfo(String name, int segments, Partitioner partitioner, Instant createdAt) {
        private static TopicInfo of(AdminOuterClass.Topic topic) {
            Partitioner partitioner = switch (topic.getLayout().getPartitioner()) {
                case PARTITIONER_KAFKA -> Partitioner.KAFKA;
                case PARTITIONER_PULSAR -> Partitioner.PULSAR;
                default -> Partitioner.RANGES;
            };
            return new TopicInfo(topic.getName(), topic.getLayout().getSegmentsCount(), partitioner, Instant.ofEpochMilli(topic.getCreatedAtMs()));
        }
    }

    /**
     * A subscription.
     *
     * @param topic the full name of its topic
     * @param name its name
     * @param settings its stored settings
     * @param createdAt the time of its creation
     */
    public record SubscriptionInfo(String topic, String name, SubscriptionSettings settings, Instant createdAt) {
        private static SubscriptionInfo of(AdminOuterClass.Subscription stored) {
            var settings = new SubscriptionSettings(stored.getSettings(), stored.getQueue(), List.of());
            return new SubscriptionInfo(stored.getTopic(), stored.getName(), settings, Instant.ofEpochMilli(stored.getCreatedAtMs()));
        }
    }

    private final Client client;

    GemingaAdmin(Client client) {
        this.client = client;
    }

    /** Creates a topic with this many segments. */
    public TopicInfo createTopic(String topic, int segments) throws InterruptedException {
        return createTopic(topic, segments, Partitioner.RANGES);
    }

    /** Creates a topic with this partitioner. */
    public TopicInfo createTopic(String topic, int segments, Partitioner partitioner) throws InterruptedException {
        var request = CreateTopicRequest.newBuilder().setName(Arguments.topic(topic)).setSegments(count(segments)).setPartitioner(partitioner.wire);
        return TopicInfo.of(call(AdminGrpc.getCreateTopicMethod(), request.build()));
    }

    /** Returns one topic. */
    public TopicInfo describeTopic(String topic) throws InterruptedException {
        return TopicInfo.of(call(AdminGrpc.getDescribeTopicMethod(), DescribeTopicRequest.newBuilder().setName(Arguments.topic(topic)).build()));
    }

    /** Returns the topics of {@code public/default}. */
    public List<TopicInfo> listTopics() throws InterruptedException {
        return listTopics("public/default");
    }

    /** Returns the topics of a namespace. */
    public List<TopicInfo> listTopics(String namespace) throws InterruptedException {
        var request = ListTopicsRequest.newBuilder().setNamespace(Arguments.namespace(namespace)).setPageSize(PAGE_ITEMS);
        var all = new ArrayList<TopicInfo>();
        do {
            var page = call(AdminGrpc.getListTopicsMethod(), request.build());
            page.getTopicsList().forEach(topic -> all.add(TopicInfo.of(topic)));
            request.setPageToken(page.getNextPageToken());
        } while (!request.getPageToken().isEmpty());
        return List.copyOf(all);
    }

    /**
     * Gives a topic more segments, this many in all. With ranges it splits the widest, or fails with {@link Reason#ORDER_AT_RISK} if a client could lose the order
     * of a key. With another partitioner that order does not hold across the change.
     */
    public TopicInfo growTopic(String topic, int segments) throws InterruptedException {
        return TopicInfo.of(call(AdminGrpc.getUpdateTopicMethod(), UpdateTopicRequest.newBuilder().setName(Arguments.topic(topic)).setSegments(count(segments)).build()));
    }

    /** Gives the upper half of a segment's keys to a new segment, and returns its number. It is not repeated once it may have reached a server. */
    public int splitSegment(String topic, int segment) throws InterruptedException {
        var request = SplitSegmentRequest.newBuilder().setName(Arguments.topic(topic)).setSegment(Arguments.segment(segment)).build();
        return Tasks.await(Connection.retry(Tasks.now() + client.openTimeoutMs, Unavailable.class::isInstance,
                failures -> client.connection.once(AdminGrpc.getSplitSegmentMethod(), request, client.openTimeoutMs))).getChild();
    }

    /** Deletes a topic with its messages and subscriptions. Its dead-letter topics are kept. */
    public void deleteTopic(String topic) throws InterruptedException {
        call(AdminGrpc.getDeleteTopicMethod(), DeleteTopicRequest.newBuilder().setName(Arguments.topic(topic)).build());
    }

    /** Creates a subscription of this type, with the default settings. */
    public SubscriptionInfo createSubscription(String topic, String name, Subscription.Type type, Subscription.Start start) throws InterruptedException {
        return createSubscription(topic, name, SubscriptionSettings.builder().type(type).build(), start);
    }

    /** Creates a subscription with these settings. */
    public SubscriptionInfo createSubscription(String topic, String name, SubscriptionSettings settings, Subscription.Start start) throws InterruptedException {
        var request = CreateSubscriptionRequest.newBuilder().setTopic(Arguments.topic(topic)).setName(name).setStart(start.wire()).setSettings(settings.settings);
        if (settings.namesQueue()) request.setQueue(settings.queue);
        return SubscriptionInfo.of(call(AdminGrpc.getCreateSubscriptionMethod(), request.build()));
    }

    /** Returns one subscription. */
    public SubscriptionInfo describeSubscription(String topic, String name) throws InterruptedException {
        return SubscriptionInfo.of(describe(topic, name));
    }

    /** Returns the subscriptions of a topic. */
    public List<SubscriptionInfo> listSubscriptions(String topic) throws InterruptedException {
        var request = ListSubscriptionsRequest.newBuilder().setTopic(Arguments.topic(topic)).setPageSize(PAGE_ITEMS);
        var all = new ArrayList<SubscriptionInfo>();
        do {
            var page = call(AdminGrpc.getListSubscriptionsMethod(), request.build());
            page.getSubscriptionsList().forEach(stored -> all.add(SubscriptionInfo.of(stored)));
            request.setPageToken(page.getNextPageToken());
        } while (!request.getPageToken().isEmpty());
        return List.copyOf(all);
    }

    /** Changes the settings that the builder of {@code changes} was given, and keeps all others. It takes effect within seconds. */
    public SubscriptionInfo updateSubscription(String topic, String name, SubscriptionSettings changes) throws InterruptedException {
        if (changes.fields.isEmpty()) throw new IllegalArgumentException("the changes name no setting: make them with SubscriptionSettings.builder()");
        var request = UpdateSubscriptionRequest.newBuilder().setTopic(Arguments.topic(topic)).setName(name).addAllFields(changes.fields);
        return SubscriptionInfo.of(call(AdminGrpc.getUpdateSubscriptionMethod(), request.setSettings(changes.settings).setQueue(changes.queue).build()));
    }

    /** Deletes a subscription, and ends its consumers. */
    public void deleteSubscription(String topic, String name) throws InterruptedException {
        call(AdminGrpc.getDeleteSubscriptionMethod(), DeleteSubscriptionRequest.newBuilder().setTopic(Arguments.topic(topic)).setName(name).build());
    }

    /** Returns the number of unsettled messages in all segments. */
    public long backlog(String topic, String subscription) throws InterruptedException {
        return describe(topic, subscription).getCursorsList().stream().mapToLong(CursorState::getBacklogMessages).sum();
    }

    /** Settles every message that no consumer holds, and returns their number. */
    public long purgeSubscription(String topic, String name) throws InterruptedException {
        return call(AdminGrpc.getPurgeSubscriptionMethod(), PurgeSubscriptionRequest.newBuilder().setTopic(Arguments.topic(topic)).setName(name).build()).getPurged();
    }

    /** Lets the children of splits deliver before their parents are settled, which gives up the order of keys. Returns the segments that were waiting. */
    public List<Integer> skipBarrier(String topic, String subscription) throws InterruptedException {
        return call(AdminGrpc.getSkipBarrierMethod(), SkipBarrierRequest.newBuilder().setTopic(Arguments.topic(topic)).setName(subscription).build()).getSegmentsList();
    }

    /** Returns at most {@code max} dead letters of a subscription: by segment, the oldest first. */
    public List<DeadLetter> listDeadLetters(String topic, String subscription, int max) throws InterruptedException {
        return deadLetters(topic, subscription).list(null, max);
    }

    /** Returns at most {@code max} of the dead letters that match. */
    public List<DeadLetter> listDeadLetters(String topic, String subscription, DeadLetterFilter filter, int max) throws InterruptedException {
        return deadLetters(topic, subscription).list(Objects.requireNonNull(filter, "filter"), max);
    }

    /** Redelivers all dead letters to their subscription, each once, and returns their number. A failed call may have replayed some, and may be repeated. */
    public long replayDeadLetters(String topic, String subscription) throws InterruptedException {
        return deadLetters(topic, subscription).replay(null);
    }

    /** Replays the dead letters that match. A filter without a condition is refused. */
    public long replayDeadLetters(String topic, String subscription, DeadLetterFilter filter) throws InterruptedException {
        return deadLetters(topic, subscription).replay(Objects.requireNonNull(filter, "filter"));
    }

    /** Removes all dead letters without a delivery, and returns their number. A failed call may have removed some, and may be repeated. */
    public long discardDeadLetters(String topic, String subscription) throws InterruptedException {
        return deadLetters(topic, subscription).discard(null);
    }

    /** Discards the dead letters that match. A filter without a condition is refused. */
    public long discardDeadLetters(String topic, String subscription, DeadLetterFilter filter) throws InterruptedException {
        return deadLetters(topic, subscription).discard(Objects.requireNonNull(filter, "filter"));
    }

    private DeadLetters deadLetters(String topic, String subscription) {
        return new DeadLetters(client, Arguments.topic(topic), subscription);
    }

    private AdminOuterClass.Subscription describe(String topic, String name) throws InterruptedException {
        return call(AdminGrpc.getDescribeSubscriptionMethod(), DescribeSubscriptionRequest.newBuilder().setTopic(Arguments.topic(topic)).setName(name).build());
    }

    private static int count(int segments) {
        return Arguments.within("segments", segments, 1, Integer.MAX_VALUE);
    }

    private <Q, R> R call(MethodDescriptor<Q, R> method, Q request) throws InterruptedException {
        return Tasks.await(client.call(method, request));
    }
}
