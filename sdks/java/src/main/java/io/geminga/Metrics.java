package io.geminga;

import io.opentelemetry.api.common.Attributes;
import io.opentelemetry.api.metrics.BatchCallback;
import io.opentelemetry.api.metrics.DoubleHistogram;
import io.opentelemetry.api.metrics.LongCounter;
import io.opentelemetry.api.metrics.Meter;
import io.opentelemetry.api.metrics.MeterProvider;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.Semaphore;

/** Metrics by OpenTelemetry's conventions for messaging. */
final class Metrics {
    /** The conventions' buckets, in seconds. */
    private static final List<Double> BUCKETS = List.of(0.005, 0.01, 0.025, 0.05, 0.075, 0.1, 0.25, 0.5, 0.75, 1.0, 2.5, 5.0, 7.5, 10.0);
    private static final String OPERATION_DURATION = "messaging.client.operation.duration";
    /** All producers of a topic have the same attributes, so one callback reports their sum. */
    private static final Map<Place, Buffers> BUFFERS = new HashMap<>();

    private record Place(Meter meter, String topic) {}

    /** The free bytes and the limit of each producer. */
    private record Buffers(Map<Semaphore, Integer> limits, BatchCallback callback) {}

    private final Meter meter;
    private final boolean isOn;

    Metrics(MeterProvider provider) {
        meter = provider.get("geminga");
        isOn = !provider.equals(MeterProvider.noop());
    }

    Operation send(String topic) {
        return new Operation("send", topic, "", "messaging.client.sent.messages", OPERATION_DURATION);
    }

    /** A reader's subscription is empty. */
    Operation receive(String topic, String subscription) {
        return new Operation("receive", topic, subscription, "messaging.client.consumed.messages", OPERATION_DURATION);
    }

    Operation process(String topic, String subscription) {
        return new Operation("process", topic, subscription, null, "messaging.process.duration");
    }

    Operation settle(String topic, String subscription) {
        return new Operation("settle", topic, subscription, null, OPERATION_DURATION);
    }

    /** Returns the action that ends the observation. */
    Runnable observeBuffer(String topic, Semaphore free, int limit) {
        if (!isOn) return () -> {};
        var place = new Place(meter, topic);
        synchronized (BUFFERS) {
            BUFFERS.computeIfAbsent(place, absent -> observe(topic)).limits.put(free, limit);
        }
        return () -> {
            synchronized (BUFFERS) {
                Buffers buffers = BUFFERS.get(place);
                if (buffers != null && buffers.limits.remove(free) != null && buffers.limits.isEmpty()) BUFFERS.remove(place).callback.close();
            }
        };
    }

    private Buffers observe(String topic) {
        var limits = new ConcurrentHashMap<Semaphore, Integer>();
        var usage = meter.upDownCounterBuilder("geminga.client.buffer.usage").setUnit("By").buildObserver();
        var limit = meter.upDownCounterBuilder("geminga.client.buffer.limit").setUnit("By").buildObserver();
        Attributes attributes = attributesOf(topic);
        return new Buffers(limits, meter.batchCallback(() -> {
            usage.record(limits.entrySet().stream().mapToLong(one -> (long) one.getValue() - one.getKey().availablePermits()).sum(), attributes);
            limit.record(limits.values().stream().mapToLong(Integer::longValue).sum(), attributes);
        }, usage, limit));
    }

    private static Attributes attributesOf(String topic) {
        return Attributes.builder().put("messaging.system", "geminga").put("messaging.destination.name", topic).build();
    }

    /** The instruments and attributes of one kind of operation on a topic. A failure is the value of {@code error.type}, or null. */
    final class Operation {
        private final LongCounter messages;
        private final DoubleHistogram duration;
        private final LongCounter retries = meter.counterBuilder("geminga.client.retries").setUnit("{retry}").build();
        private final Attributes attributes;

        private Operation(String name, String topic, String subscription, String counter, String histogram) {
            messages = counter == null ? null : meter.counterBuilder(counter).setUnit("{message}").build();
            duration = meter.histogramBuilder(histogram).setUnit("s").setExplicitBucketBoundariesAdvice(BUCKETS).build();
            var all = attributesOf(topic).toBuilder().put("messaging.operation.name", name).put("messaging.operation.type", name);
            attributes = (subscription.isEmpty() ? all : all.put("messaging.destination.subscription.name", subscription)).build();
        }

        void count(int count, String failure) {
            if (isOn && count > 0) messages.add(count, with(failure));
        }

        /** Returns a start for {@link #time(long, String)}. */
        long now() {
            return isOn ? System.nanoTime() : 0;
        }

        void time(long startedAt, String failure) {
            if (isOn) duration.record((System.nanoTime() - startedAt) / 1e9, with(failure));
        }

        /** Records the time from now until the outcome. */
        void time(CompletableFuture<?> outcome) {
            if (!isOn) return;
            long startedAt = now();
            outcome.whenComplete((ok, error) -> time(startedAt, error == null ? null : Errors.type(Tasks.cause(error))));
        }

        void onRetry(GemingaException cause) {
            if (isOn) retries.add(1, with(Errors.type(cause)));
        }

        private Attributes with(String failure) {
            return failure == null ? attributes : attributes.toBuilder().put("error.type", failure).build();
        }
    }
}
