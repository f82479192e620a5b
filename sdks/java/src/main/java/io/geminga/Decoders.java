package io.geminga;

import io.geminga.GemingaException.Damaged;
import io.geminga.GemingaException.Undecodable;
import io.geminga.Schemas.Payload;
import io.geminga.Schemas.Registered;
import io.geminga.Schemas.Waiting;
import java.util.ArrayList;
import java.util.HashSet;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.Set;
import java.util.concurrent.Callable;
import java.util.concurrent.ConcurrentHashMap;

/** Decodes a message's value, and keeps its own faults apart from the registry's. */
final class Decoders<T> {
    /** The cache starts anew when it has this many decoders. */
    private static final int CACHED_MAX = 1_000;

    /** The id is 0 for values that name no schema. */
    private record Key(int id, List<Integer> messageIndexes) {}

    private final Schemas registry;
    private final ValueSerde<T> serde;
    private final Map<Key, ValueSerde.Decoder<T>> cache = new ConcurrentHashMap<>();

    Decoders(Schemas registry, ValueSerde<T> serde) {
        this.registry = registry;
        this.serde = serde;
    }

    T decode(Message message, Waiting waiting) throws InterruptedException {
        if (!message.wire.hasValue()) return serde.tombstone().orElseThrow(() -> undecodable("it is null (a tombstone)", null));
        Payload payload;
        ValueSerde.Decoder<T> decoder;
        try {
            payload = registry.valueOf(message, waiting).orElse(null);
            decoder = decoder(payload, waiting);
        } catch (Undecodable error) {
            throw error;
        } catch (GemingaException error) {
            if (error instanceof Damaged || error.is(Reason.SCHEMA_NOT_FOUND) || error.is(Reason.SUBJECT_NOT_FOUND)) throw undecodable(error.getMessage(), error);
            throw error;
        }
        return inLibrary(() -> Objects.requireNonNull(decoder.decode(payload == null ? message.value() : payload.data()), "it is null"));
    }

    /** The payload is null if the value names no schema. */
    private ValueSerde.Decoder<T> decoder(Payload payload, Waiting waiting) throws InterruptedException {
        Key key = payload == null ? new Key(0, List.of()) : new Key(payload.schema().id(), payload.messageIndexes());
        ValueSerde.Decoder<T> decoder = cache.get(key);
        if (decoder != null) return decoder;
        ValueSerde.Written written = payload == null ? null : written(payload, waiting);
        decoder = inLibrary(() -> serde.decoder(written));
        if (cache.size() >= CACHED_MAX) cache.clear();
        cache.put(key, decoder);
        return decoder;
    }

    private ValueSerde.Written written(Payload payload, Waiting waiting) throws InterruptedException {
        Registered schema = payload.schema();
        var references = new ArrayList<SchemaSource>();
        if (serde.needsReferences()) addReferences(schema.schema(), new HashSet<>(), references, waiting);
        if (schema.hasType("PROTOBUF")) schema = registry.serialized(schema.id(), waiting);
        return new ValueSerde.Written(schema, List.copyOf(references), payload.messageIndexes());
    }

    /** Adds each once, and after its own references. */
    private void addReferences(SchemaSource schema, Set<Integer> ids, List<SchemaSource> found, Waiting waiting) throws InterruptedException {
        for (SchemaSource.Reference reference : schema.references()) {
            Registered registered = registry.referenced(reference, waiting);
            if (!ids.add(registered.id())) continue;
            addReferences(registered.schema(), ids, found, waiting);
            found.add(registered.schema());
        }
    }

    private static <R> R inLibrary(Callable<R> work) throws InterruptedException {
        try {
            return work.call();
        } catch (InterruptedException interrupt) {
            throw interrupt;
        } catch (Exception | StackOverflowError error) {
            throw undecodable(describe(error), error);
        }
    }

    static String describe(Throwable error) {
        return Objects.requireNonNullElse(error.getMessage(), error.toString());
    }

    private static Undecodable undecodable(String why, Throwable cause) {
        return new Undecodable("the value cannot be decoded: " + why, cause);
    }
}
