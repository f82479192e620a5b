package io.geminga.spring;

import static java.nio.charset.StandardCharsets.UTF_8;

import io.geminga.Received;
import java.time.Instant;
import java.util.Map;
import java.util.Optional;
import java.util.function.Function;
import org.springframework.boot.convert.ApplicationConversionService;
import org.springframework.core.ResolvableType;
import org.springframework.core.convert.ConversionException;
import org.springframework.core.convert.ConversionService;
import org.springframework.messaging.handler.annotation.Header;
import org.springframework.messaging.handler.annotation.ValueConstants;

/** Fills a listener's {@code Header} parameter. */
final class HeaderArgument {
    private static final ConversionService CONVERSIONS = ApplicationConversionService.getSharedInstance();

    /** Bytes count as text. The function returns null for a missing header. */
    private record Source(Class<?> type, Function<Received, Object> read) {}

    private final String label;
    private final Source source;
    private final boolean isOptional;
    private final Class<?> type;
    private final Object fallback;
    private final boolean isRequired;

    HeaderArgument(String name, Header header, ResolvableType parameter) {
        label = name.equals(GemingaHeaders.KEY) ? "the key" : "the header " + name;
        source = source(name);
        isOptional = parameter.toClass() == Optional.class;
        type = (isOptional ? parameter.getGeneric(0) : parameter).toClass();
        if (!CONVERSIONS.canConvert(source.type(), type)) throw new IllegalArgumentException(label + " cannot become " + type.getName() + ": take a String");
        fallback = header.defaultValue().equals(ValueConstants.DEFAULT_NONE) ? null : convert(header.defaultValue().getBytes(UTF_8));
        isRequired = type.isPrimitive() || (header.required() && !isOptional);
        if (type.isPrimitive() && !header.required() && fallback == null) {
            throw new IllegalArgumentException(label + " may be missing, but " + type + " cannot be null: take its wrapper, or give a defaultValue");
        }
    }

    private static Source source(String name) {
        return switch (name) {
            case GemingaHeaders.KEY -> new Source(String.class, Received::key);
            case GemingaHeaders.TOPIC -> new Source(String.class, Received::topic);
            case GemingaHeaders.SEGMENT -> new Source(Integer.class, Received::segment);
            case GemingaHeaders.OFFSET -> new Source(Long.class, Received::offset);
            case GemingaHeaders.ATTEMPT -> new Source(Integer.class, Received::attempt);
            case GemingaHeaders.PUBLISH_TIME -> new Source(Instant.class, Received::publishTime);
            default -> new Source(String.class,
                    message -> message.headers().stream().filter(header -> header.getKey().equals(name)).findFirst().map(Map.Entry::getValue).orElse(null));
        };
    }

    Object of(Received message) {
        Object found = source.read().apply(message);
        Object value;
        try {
            value = found == null ? fallback : convert(found);
        } catch (ConversionException error) {
            throw new RejectMessageException(label + " is no " + type.getSimpleName() + ": " + error.getMostSpecificCause().getMessage());
        }
        if (value == null && isRequired) throw new RejectMessageException(label + " is missing");
        return isOptional ? Optional.ofNullable(value) : value;
    }

    private Object convert(Object value) {
        return CONVERSIONS.convert(value instanceof byte[] bytes && type != byte[].class ? new String(bytes, UTF_8) : value, type);
    }
}
