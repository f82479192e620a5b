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
    private static final TextMapGetter<Job> HEADERS = new TextMapGetter<>() {
        @Override
        public String get(Job job, String name) {
            boolean ofBatch = name.equals("traceparent") && !job.delivery.getTraceparent().isEmpty();
            return job.message.getHeadersOrDefault(name, ofBatch ? job.delivery.getTraceparent() : null);
        }
    };

    private Tracing() {}

    /** Adds the current context. The message's own headers win. */
    static geminga.v1.Message inject(Message message) {
        var headers = new HashMap<String, String>();
        if (!message.wire.containsHeaders("traceparent")) TRACE.inject(Context.current(), headers, Map::put);
        if (!message.wire.containsHeaders("baggage")) BAGGAGE.inject(Context.current(), headers, Map::put);
        return headers.isEmpty() ? message.wire : message.wire.toBuilder().putAllHeaders(headers).build();
    }

    static Context extract(Job job) {
        return BAGGAGE.extract(TRACE.extract(Context.root(), job, HEADERS), job, HEADERS);
    }
}
