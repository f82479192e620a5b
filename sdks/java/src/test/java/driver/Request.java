package driver;

import com.google.gson.JsonArray;
import com.google.gson.JsonElement;
import com.google.gson.JsonObject;
import io.geminga.Message;
import io.geminga.Subscription;
import io.geminga.SubscriptionSettings;
import io.geminga.TopicPosition;
import java.time.Duration;
import java.time.Instant;
import java.util.Base64;
import java.util.List;
import java.util.Locale;
import java.util.Optional;

/** A request's fields, as the SDK's types. */
record Request(JsonObject fields) {
    Optional<JsonElement> get(String name) {
        return Optional.ofNullable(fields.get(name)).filter(value -> !value.isJsonNull());
    }

    Optional<String> text(String name) {
        return get(name).map(JsonElement::getAsString);
    }

    Optional<Integer> number(String name) {
        return get(name).map(JsonElement::getAsInt);
    }

    Optional<Duration> time(String name) {
        return get(name).map(value -> Duration.ofMillis(value.getAsLong()));
    }

    boolean flag(String name) {
        return get(name).map(JsonElement::getAsBoolean).orElse(false);
    }

    String required(String name) {
        return text(name).orElseThrow();
    }

    List<JsonElement> list(String name) {
        return get(name).orElseGet(JsonArray::new).getAsJsonArray().asList();
    }

    Request part(String name) {
        return new Request(get(name).orElseGet(JsonObject::new).getAsJsonObject());
    }

    <E extends Enum<E>> Optional<E> constant(String name, Class<E> type) {
        return text(name).map(text -> Enum.valueOf(type, text.toUpperCase(Locale.ROOT)));
    }

    Subscription.Type type() {
        return Subscription.Type.parse(text("type").orElse("exclusive"));
    }

    TopicPosition position(String name) {
        if (get(name).filter(JsonElement::isJsonObject).isEmpty()) return text(name).orElse("earliest").equals("latest") ? TopicPosition.LATEST : TopicPosition.EARLIEST;
        return part(name).get("offset").map(offset -> TopicPosition.offset(offset.getAsLong()))
                .orElseGet(() -> TopicPosition.time(Instant.EPOCH.plus(part(name).time("time_ms").orElseThrow())));
    }

    /** It names every setting of a part that the request has, so that an update replaces that part. */
    SubscriptionSettings settings() {
        var settings = SubscriptionSettings.builder().type(type()).lease(time("lease_ms").orElse(null)).attemptsMax(number("attempts_max").orElse(0));
        time("backoff_ms").ifPresent(first -> settings.backoff(first, Duration.ofMinutes(1)));
        if (get("queue").isEmpty()) return settings.build();
        Request queue = part("queue");
        return settings.filter(queue.text("filter").orElse(null)).priorityMax(queue.number("priority_max").orElse(0)).ttl(queue.time("ttl_ms").orElse(null))
                .deadLettersExpired(queue.text("expired").equals(Optional.of("dead_letter"))).rejectsOverflow(queue.text("overflow").equals(Optional.of("reject")))
                .backlogMaxMessages(queue.get("backlog_max_messages").map(JsonElement::getAsLong).orElse(null))
                .backlogMaxBytes(queue.get("backlog_max_bytes").map(JsonElement::getAsLong).orElse(null))
                .expires(queue.time("expires_ms").orElse(null)).build();
    }

    Message message() {
        var builder = Message.builder();
        var base64 = Base64.getDecoder();
        text("key").map(base64::decode).ifPresent(builder::key);
        text("value").map(base64::decode).ifPresent(builder::value);
        for (var header : list("headers")) {
            builder.header(header.getAsJsonArray().get(0).getAsString(), base64.decode(header.getAsJsonArray().get(1).getAsString()));
        }
        time("event_time_ms").map(Instant.EPOCH::plus).ifPresent(builder::eventTime);
        time("deliver_at_ms").map(Instant.EPOCH::plus).ifPresent(builder::deliverAt);
        text("subject").ifPresent(builder::subject);
        number("priority").ifPresent(builder::priority);
        time("ttl_ms").ifPresent(builder::ttl);
        return builder.build();
    }
}
