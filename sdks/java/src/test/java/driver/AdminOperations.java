package driver;

import static driver.Answers.map;

import io.geminga.GemingaAdmin;
import io.geminga.Subscription.Start;

/** The operations on topics and subscriptions. */
final class AdminOperations {
    private AdminOperations() {}

    static Object run(GemingaAdmin admin, Request request) throws InterruptedException {
        String topic = request.text("topic").orElse("");
        String name = request.text("subscription").orElse("");
        int segments = request.number("segments").orElse(1);
        switch (request.required("op")) {
            case "create_topic" -> admin.createTopic(topic, segments, request.constant("partitioner", GemingaAdmin.Partitioner.class).orElse(GemingaAdmin.Partitioner.RANGES));
            case "grow_topic" -> admin.growTopic(topic, segments);
            case "split_segment" -> admin.splitSegment(topic, request.number("segment").orElseThrow());
            case "skip_barrier" -> admin.skipBarrier(topic, name);
            case "delete_topic" -> admin.deleteTopic(topic);
            case "create_subscription" -> admin.createSubscription(topic, name, request.settings(), request.constant("start", Start.class).orElse(Start.LATEST));
            case "update_subscription" -> admin.updateSubscription(topic, name, request.settings());
            case "list_topics" -> {
                return map("topics", admin.listTopics(request.required("namespace")).stream().map(GemingaAdmin.TopicInfo::name).toList());
            }
            case "purge" -> {
                return map("messages", admin.purgeSubscription(topic, name));
            }
            case "backlog" -> {
                return map("messages", admin.backlog(topic, name));
            }
            default -> throw new UnsupportedOperationException(request.required("op"));
        }
        return null;
    }
}
