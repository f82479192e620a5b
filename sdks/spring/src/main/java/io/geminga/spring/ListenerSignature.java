package io.geminga.spring;

import static java.nio.charset.StandardCharsets.UTF_8;

import io.geminga.Decoded;
import io.geminga.Message;
import io.geminga.Received;
import io.geminga.ValueSerde;
import java.lang.reflect.Method;
import java.lang.reflect.Parameter;
import java.util.ArrayList;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.function.Function;
import java.util.function.UnaryOperator;
import org.springframework.core.ResolvableType;
import org.springframework.core.annotation.AnnotatedElementUtils;
import org.springframework.messaging.handler.annotation.Header;
import org.springframework.messaging.handler.annotation.Headers;
import org.springframework.messaging.handler.annotation.Payload;

/** The parameters of a listener's method. They are checked once, and then filled from each message. */
final class ListenerSignature {
    private final List<Function<Decoded<Object>, Object>> arguments = new ArrayList<>();
    private final Serdes serdes;
    private final UnaryOperator<String> placeholders;
    private String valueParameter;
    private ValueSerde<Object> serde;
    private boolean takesReceived;

    ListenerSignature(Method method, Class<?> beanType, boolean isBatch, Serdes serdes, UnaryOperator<String> placeholders) {
        this.serdes = serdes;
        this.placeholders = placeholders;
        if (method.getReturnType() != void.class) {
            throw new IllegalArgumentException("it returns " + method.getReturnType().getSimpleName() + ": return void, and send results with GemingaTemplate");
        }
        if (method.getParameterCount() == 0) throw new IllegalArgumentException("it has no parameter: take the value or the message");
        Parameter[] parameters = method.getParameters();
        for (int i = 0; i < parameters.length; i++) {
            var type = ResolvableType.forMethodParameter(method, i, beanType);
            if (isBatch && (type.toClass() != List.class || type.getGeneric(0).resolve() == null)) {
                throw new IllegalArgumentException("it takes batches, so " + parameters[i].getName() + " must be a List with a type, such as List<Order>");
            }
            arguments.add(argument(parameters[i], isBatch ? type.getGeneric(0) : type));
        }
    }

    /** Returns none if the method takes no typed value. */
    Optional<ValueSerde<Object>> serde() {
        return Optional.ofNullable(serde);
    }

    boolean takesReceived() {
        return takesReceived;
    }

    /** Throws {@link RejectMessageException} if the message lacks one of them. */
    Object[] arguments(Decoded<Object> delivery) {
        var values = new Object[arguments.size()];
        for (int i = 0; i < values.length; i++) values[i] = arguments.get(i).apply(delivery);
        return values;
    }

    private Function<Decoded<Object>, Object> argument(Parameter parameter, ResolvableType type) {
        Header header = AnnotatedElementUtils.getMergedAnnotation(parameter, Header.class);
        if (header != null) {
            if (header.name().isEmpty() && !parameter.isNamePresent()) throw new IllegalArgumentException("a @Header has no name: give one");
            var argument = new HeaderArgument(header.name().isEmpty() ? parameter.getName() : placeholders.apply(header.name()), header, type);
            return delivery -> argument.of(delivery.message());
        }
        if (parameter.isAnnotationPresent(Headers.class)) {
            if (type.toClass() != Map.class || !type.getGeneric(1).toClass().isAssignableFrom(String.class)) {
                throw new IllegalArgumentException("@Headers is a Map<String, String>: for bytes, take the Message");
            }
            return delivery -> headers(delivery.message());
        }
        if (type.toClass() == Message.class || type.toClass() == Received.class) {
            takesReceived |= type.toClass() == Received.class;
            return Decoded::message;
        }
        return value(parameter, type);
    }

    private Function<Decoded<Object>, Object> value(Parameter parameter, ResolvableType declared) {
        if (valueParameter != null) {
            throw new IllegalArgumentException(valueParameter + " and " + parameter.getName() + " would both be the value: give one of them a @Header,"
                    + " such as @Header(GemingaHeaders.KEY)");
        }
        valueParameter = parameter.getName();
        boolean isOptional = declared.toClass() == Optional.class;
        ResolvableType type = isOptional ? declared.getGeneric(0) : declared;
        if (type.toClass() == org.springframework.messaging.Message.class) {
            throw new IllegalArgumentException(valueParameter + " is Spring's Message: take the value, or io.geminga.Message");
        }
        Payload payload = parameter.getAnnotation(Payload.class);
        boolean takesTombstone = isOptional || (payload != null && !payload.required() && !type.toClass().isPrimitive());
        Function<Decoded<Object>, Object> read = reader(type, takesTombstone);
        return delivery -> {
            Object value = read.apply(delivery);
            if (value == null && !takesTombstone) throw new RejectMessageException("the value cannot be decoded: it is null (a tombstone)");
            return isOptional ? Optional.ofNullable(value) : value;
        };
    }

    private Function<Decoded<Object>, Object> reader(ResolvableType type, boolean takesTombstone) {
        if (type.toClass() == String.class) return delivery -> delivery.message().text();
        if (type.toClass() == byte[].class) return delivery -> delivery.message().value();
        serde = takesTombstone ? Serdes.erased(ValueSerde.optional(serdes.reader(type))) : serdes.reader(type);
        return takesTombstone ? delivery -> ((Optional<?>) delivery.value()).orElse(null) : Decoded::value;
    }

    private static Map<String, String> headers(Message message) {
        var headers = new LinkedHashMap<String, String>();
        message.headers().forEach(header -> headers.putIfAbsent(header.getKey(), new String(header.getValue(), UTF_8)));
        return headers;
    }
}
