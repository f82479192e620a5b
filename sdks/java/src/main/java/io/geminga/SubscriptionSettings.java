package io.geminga;

import geminga.v1.Common;
import geminga.v1.Common.ExpiredAction;
import geminga.v1.Common.Overflow;
import geminga.v1.Common.QueueSettings;
import java.time.Duration;
import java.util.LinkedHashSet;
import java.util.List;
import java.util.Optional;
import java.util.OptionalLong;
import java.util.Set;

/** Immutable settings of a subscription. An {@linkplain GemingaAdmin#updateSubscription update} changes only those that their builder was given. */
public final class SubscriptionSettings {
    final Common.SubscriptionSettings settings;
    final QueueSettings queue;
    /** The paths of those that were given. */
    final List<String> fields;

    SubscriptionSettings(Common.SubscriptionSettings settings, QueueSettings queue, List<String> fields) {
        this.settings = settings;
        this.queue = queue;
        this.fields = fields;
    }

    /** Returns a builder. Without any setting, a new subscription is exclusive, and has no limit of attempts. */
    public static Builder builder() {
        return new Builder();
    }

    boolean namesQueue() {
        return !queue.equals(QueueSettings.getDefaultInstance()) || fields.stream().anyMatch(path -> path.startsWith("queue."));
    }

    /** Returns the way in which consumers share messages. */
    public Subscription.Type type() {
        return switch (settings.getType()) {
            case SUBSCRIPTION_TYPE_FAILOVER -> Subscription.Type.FAILOVER;
            case SUBSCRIPTION_TYPE_SHARED -> Subscription.Type.SHARED;
            case SUBSCRIPTION_TYPE_KEY_SHARED -> Subscription.Type.KEY_SHARED;
            default -> Subscription.Type.EXCLUSIVE;
        };
    }

    /** Returns the deliveries after which a message becomes a dead letter; 0 is no limit. */
    public int attemptsMax() {
        return settings.getRetry().getAttemptsMax();
    }

    /** Returns the delay after the first failed attempt, or none for the default. */
    public Optional<Duration> backoff() {
        return unlessZero(settings.getRetry().getBackoffMs());
    }

    /** Returns the longest delay after a failed attempt, or none for the default. */
    public Optional<Duration> backoffMax() {
        return unlessZero(settings.getRetry().getBackoffMsMax());
    }

    /** Returns the dead-letter topic, or none for the default. */
    public Optional<String> deadLetterTopic() {
        return Optional.of(settings.getRetry().getDeadLetterTopic()).filter(name -> !name.isEmpty());
    }

    /** Returns the lease, or none for the default. */
    public Optional<Duration> lease() {
        return unlessZero(settings.getLeaseMs());
    }

    /** Returns the condition that messages must match. */
    public Optional<String> filter() {
        return Optional.of(queue.getFilter()).filter(condition -> !condition.isEmpty());
    }

    /** Returns the highest priority that counts; with 0 priorities are ignored. */
    public int priorityMax() {
        return queue.getPriorityMax();
    }

    /** Returns the time after which a waiting message expires. */
    public Optional<Duration> ttl() {
        return queue.hasTtlMs() ? Optional.of(Duration.ofMillis(queue.getTtlMs())) : Optional.empty();
    }

    /** Returns whether messages that expire or overflow become dead letters. */
    public boolean deadLettersExpired() {
        return queue.getExpired() == ExpiredAction.EXPIRED_ACTION_DEAD_LETTER;
    }

    /** Returns the most messages that wait in each segment. */
    public OptionalLong backlogMaxMessages() {
        return queue.hasBacklogMaxMessages() ? OptionalLong.of(queue.getBacklogMaxMessages()) : OptionalLong.empty();
    }

    /** Returns the most bytes that wait in each segment. */
    public OptionalLong backlogMaxBytes() {
        return queue.hasBacklogMaxBytes() ? OptionalLong.of(queue.getBacklogMaxBytes()) : OptionalLong.empty();
    }

    /** Returns whether a full subscription refuses sends. */
    public boolean rejectsOverflow() {
        return queue.getOverflow() == Overflow.OVERFLOW_REJECT;
    }

    /** Returns the time without a consumer after which the subscription is deleted. */
    public Optional<Duration> expires() {
        return unlessZero(queue.getExpiresMs());
    }

    /** Returns whether only the longest-connected consumer gets messages. */
    public boolean keepsActive() {
        return queue.getKeepsActive();
    }

    private static Optional<Duration> unlessZero(long ms) {
        return ms == 0 ? Optional.empty() : Optional.of(Duration.ofMillis(ms));
    }

    /** Builds settings. Null, or zero where a setting must be positive, returns it to its default. */
    public static final class Builder {
        private final Common.SubscriptionSettings.Builder settings = Common.SubscriptionSettings.newBuilder();
        private final QueueSettings.Builder queue = QueueSettings.newBuilder();
        private final Set<String> fields = new LinkedHashSet<>();

        private Builder() {}

        private Builder given(String... paths) {
            fields.addAll(List.of(paths));
            return this;
        }

        private static long millis(String name, Duration time) {
            return time == null ? 0 : Arguments.millis(name, time);
        }

        /** Sets the type, which can change only while the subscription has no consumers. */
        public Builder type(Subscription.Type type) {
            settings.setType(type == null ? Subscription.Type.EXCLUSIVE.wire() : type.wire());
            return given("settings.type");
        }

        /** Sets the deliveries after which a message becomes a dead letter. The default, 0, is no limit. */
        public Builder attemptsMax(int attempts) {
            settings.getRetryBuilder().setAttemptsMax(Arguments.within("attemptsMax", attempts, 0, Integer.MAX_VALUE));
            return given("settings.retry.attempts_max");
        }

        /** Sets the delay after a failed attempt, which doubles up to the maximum. */
        public Builder backoff(Duration first, Duration max) {
            settings.getRetryBuilder().setBackoffMs(millis("first", first)).setBackoffMsMax(millis("max", max));
            return given("settings.retry.backoff_ms", "settings.retry.backoff_ms_max");
        }

        /** Replaces the default, {@code TOPIC~SUBSCRIPTION~dlq}. */
        public Builder deadLetterTopic(String topic) {
            settings.getRetryBuilder().setDeadLetterTopic(topic == null ? "" : Arguments.topic(topic));
            return given("settings.retry.dead_letter_topic");
        }

        /** Sets the time for which a pulled message is held. A consumer is lost after this silence, but after 5 to 30 seconds. */
        public Builder lease(Duration lease) {
            settings.setLeaseMs(millis("lease", lease));
            return given("settings.lease_ms");
        }

        /** Delivers only the messages that match, such as {@code subject MATCHES 'order.*'}. */
        public Builder filter(String condition) {
            queue.setFilter(condition == null ? "" : condition);
            return given("queue.filter");
        }

        /** Lets a shared subscription deliver by priority, up to this one. */
        public Builder priorityMax(int priority) {
            queue.setPriorityMax(Arguments.within("priorityMax", priority, 0, 31));
            return given("queue.priority_max");
        }

        /** Lets messages expire that have waited this long. With zero they expire unless a consumer takes them at once. */
        public Builder ttl(Duration ttl) {
            if (ttl == null) queue.clearTtlMs();
            else queue.setTtlMs(Arguments.millis("ttl", ttl));
            return given("queue.ttl_ms");
        }

        /** With true, messages that expire or overflow become dead letters. By default they are dropped. */
        public Builder deadLettersExpired(boolean keeps) {
            queue.setExpired(keeps ? ExpiredAction.EXPIRED_ACTION_DEAD_LETTER : ExpiredAction.EXPIRED_ACTION_UNSPECIFIED);
            return given("queue.expired");
        }

        /** Limits the messages that wait in each segment. */
        public Builder backlogMaxMessages(Long messages) {
            if (messages == null) queue.clearBacklogMaxMessages();
            else queue.setBacklogMaxMessages(Arguments.notNegative("backlogMaxMessages", messages));
            return given("queue.backlog_max_messages");
        }

        /** Limits the bytes that wait in each segment. */
        public Builder backlogMaxBytes(Long bytes) {
            if (bytes == null) queue.clearBacklogMaxBytes();
            else queue.setBacklogMaxBytes(Arguments.notNegative("backlogMaxBytes", bytes));
            return given("queue.backlog_max_bytes");
        }

        /** With true, a subscription at its limit refuses sends with {@link Reason#SUBSCRIPTION_FULL}. By default it removes its oldest messages. */
        public Builder rejectsOverflow(boolean rejects) {
            queue.setOverflow(rejects ? Overflow.OVERFLOW_REJECT : Overflow.OVERFLOW_UNSPECIFIED);
            return given("queue.overflow");
        }

        /** Deletes the subscription after this long without a consumer or a pull. */
        public Builder expires(Duration time) {
            queue.setExpiresMs(millis("expires", time));
            return given("queue.expires_ms");
        }

        /** With true, only the longest-connected consumer of a failover or shared subscription gets messages. */
        public Builder keepsActive(boolean keeps) {
            queue.setKeepsActive(keeps);
            return given("queue.keeps_active");
        }

        /** Returns the settings. */
        public SubscriptionSettings build() {
            return new SubscriptionSettings(settings.build(), queue.build(), List.copyOf(fields));
        }
    }
}
