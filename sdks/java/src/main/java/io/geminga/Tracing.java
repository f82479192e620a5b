package io.geminga;

import io.opentelemetry.api.baggage.propagation.W3CBaggagePropagator;
import io.opentelemetry.api.trace.propagation.W3CTraceContextPropagator;
import io.opentelemetry.context.Context;
import io.opentelemetry.context.propagation.TextMapGetter;
import io.opentelemetry.context.propagation.TextMapPropagator;
import java.util.HashMap;
import java.util.Map;

/** OpenTelemetry context in the W3C headers of a message. */
final class Tracing {
    private static final TextMapPropagator TRACE = W3CTraceContextPropagator.getInstance();
    private static final TextMapPropagator BAGGAGE = W3CBaggagePropagator.getInstance();
    private static final TextMapGetter<Carrier> HEADERS = new TextMapGetter<>() {
        @Override
        public String get(Carrier carrier, String name) {
            boolean ofBatch = name.equals("traceparent") && !carrier.parentOfBatch.isEmpty();
            return carrier.message.getHeadersOrDefault(name, ofBatch ? carrier.parentOfBatch : null);
        }
    };

    private record Carrier(geminga.v1.Message message, String parentOfBatch) {}

    private Tracing() {}

    /** Adds the current context. The message's own headers win. */
    static geminga.v1.Message inject(Message message) {
        var headers = new HashMap<String, String>();
        if (!message.wire.containsHeaders("traceparent")) TRACE.inject(Context.current(), headers, Map::put);
        if (!message.wire.containsHeaders("baggage")) BAGGAGE.inject(Context.current(), headers, Map::put);
        return headers.isEmpty() ? message.wire : message.wire.toBuilder().putAllHeaders(headers).build();
    }

    /** The {@code traceparent} of its batch may be empty. */
    static Context extract(geminga.v1.Message message, String parentOfBatch) {
        var carrier = new Carrier(message, parentOfBatch);
        return BAGGAGE.extract(TRACE.extract(Context.root(), carrier, HEADERS), carrier, HEADERS);
    }
}
