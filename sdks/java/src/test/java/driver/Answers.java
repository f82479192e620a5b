package driver;

import io.geminga.Message;
import io.geminga.Receipt;
import io.geminga.Received;
import io.geminga.Stored;
import java.time.Duration;
import java.time.Instant;
import java.util.Base64;
import java.util.HashMap;
import java.util.List;
import java.util.Map;

/** The SDK's results, as the fields of responses. */
final class Answers {
    private Answers() {}

    static Object receipt(Receipt sent) {
        return map("segment", sent.segment(), "duplicate", sent.duplicate(), "offset", sent.offset().isPresent() ? sent.offset().getAsLong() : null);
    }

    static Object json(Message message) {
        var fields = map("key", base64(message.key()), "value", base64(message.value()), "priority", message.priority(),
                "headers", message.headers().stream().map(header -> List.of(header.getKey(), base64(header.getValue()))).toList(),
                "event_time_ms", message.eventTime().map(Instant::toEpochMilli).orElse(null),
                "deliver_at_ms", message.deliverAt().map(Instant::toEpochMilli).orElse(null),
                "ttl_ms", message.ttl().map(Duration::toMillis).orElse(null));
        if (message instanceof Received got) {
            fields.putAll(map("segment", got.segment(), "offset", got.offset(), "attempt", got.attempt(), "publish_time_ms", got.publishTime().toEpochMilli()));
        } else if (message instanceof Stored got) {
            fields.putAll(map("segment", got.segment(), "offset", got.offset(), "attempt", 0, "publish_time_ms", got.publishTime().toEpochMilli()));
        }
        return fields;
    }

    static String base64(byte[] bytes) {
        return bytes == null ? null : Base64.getEncoder().encodeToString(bytes);
    }

    /** Unlike {@code Map.of}, it takes null. */
    static Map<Object, Object> map(Object... namesAndValues) {
        var map = new HashMap<>();
        for (int i = 0; i < namesAndValues.length; i += 2) map.put(namesAndValues[i], namesAndValues[i + 1]);
        return map;
    }
}
