package io.geminga;

import com.google.protobuf.ByteString;
import com.google.protobuf.Empty;
import geminga.v1.RegisterSchemaRequest;
import geminga.v1.SchemaVersion;
import geminga.v1.SchemasGrpc;
import io.geminga.Framing.Name;
import io.geminga.GemingaException.Closed;
import io.geminga.GemingaException.Refused;
import io.geminga.GemingaException.Unavailable;
import io.grpc.MethodDescriptor;
import io.grpc.protobuf.ProtoUtils;
import java.util.Comparator;
import java.util.List;
import java.util.Map;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CompletionException;
import java.util.concurrent.ConcurrentHashMap;
import java.util.function.Supplier;

/**
 * The versions whose ids an application may put into messages. A forced promotion can lose them, so a client registers them again, with their ids, before it
 * publishes in another term. Only a paired cluster names a term. If the cluster lacks one and refuses it, the messages that name it fail.
 */
final class HeldSchemas {
    /** Only the header of its answer counts. */
    private static final MethodDescriptor<Empty, Empty> HEALTH_CHECK = MethodDescriptor
            .newBuilder(ProtoUtils.marshaller(Empty.getDefaultInstance()), ProtoUtils.marshaller(Empty.getDefaultInstance()))
            .setType(MethodDescriptor.MethodType.UNARY).setFullMethodName("grpc.health.v1.Health/Check").build();

    private record Key(String namespace, int id, String subject) {}

    private record Place(String namespace, Name name) {}

    private record Lost(Held held, String refusal) {}

    private static final class Held {
        final RegisterSchemaRequest request;
        final List<Place> places;
        /** The last one that has answered for it; null if the cluster is to be asked again. */
        volatile String term;

        Held(RegisterSchemaRequest request, List<Place> places, String term) {
            this.request = request;
            this.places = places;
            this.term = term;
        }
    }

    private final Connection connection;
    private final Map<Key, Held> versions = new ConcurrentHashMap<>();
    /** The names that the cluster lacks and refuses. */
    private final Map<Place, Lost> lost = new ConcurrentHashMap<>();

    HeldSchemas(Connection connection) {
        this.connection = connection;
    }

    /** The term may be null. */
    void note(String namespace, SchemaVersion version, String term) {
        var registered = version.getRegistered();
        var places = List.of(new Place(namespace, Name.ofId(registered.getId())), new Place(namespace, new Name(0, registered.getGuid())));
        places.forEach(lost::remove);
        if (term == null || version.getDeleted()) return;
        var request = RegisterSchemaRequest.newBuilder().setNamespace(namespace).setSubject(version.getSubject()).setSchema(registered.getSchema());
        versions.put(new Key(namespace, registered.getId(), version.getSubject()), new Held(request.setId(registered.getId()).build(), places, term));
    }

    boolean hasAny(String topic) {
        return !versions.isEmpty() && versions.keySet().stream().anyMatch(key -> topic.startsWith(key.namespace + "/"));
    }

    boolean hasLost() {
        return !lost.isEmpty();
    }

    /** Returns the error of a message that names a lost schema, or null. The next call then asks the cluster again. */
    GemingaException refusal(String topic, geminga.v1.Message message) {
        Lost found = message.hasKey() ? lostOf(topic, message.getKey(), Framing.header(message, Framing.KEY_HEADER)) : null;
        if (found == null && message.hasValue()) found = lostOf(topic, message.getValue(), Framing.header(message, Framing.VALUE_HEADER));
        if (found == null) return null;
        // All of them, since it may refer to the others.
        for (Lost other : lost.values()) other.held.term = null;
        return new Refused(Reason.SCHEMA_NOT_FOUND, "the message names schema " + found.held.request.getId() + " of the subject " + found.held.request.getSubject()
                + ", which this cluster lacks and refuses (" + found.refusal + "): remove that cause or import the schema, then get a new writer");
    }

    private Lost lostOf(String topic, ByteString data, ByteString header) {
        Name name = Framing.name(data, header);
        return name == null ? null : lost.get(new Place(Arguments.namespaceOf(topic), name));
    }

    /** Makes one attempt to publish a message, if its schema is not lost. */
    <R> CompletableFuture<R> before(String topic, geminga.v1.Message message, long timeoutMs, Supplier<CompletableFuture<R>> publish) {
        if (!hasAny(topic)) return publish.get();
        return confirm(topic, timeoutMs).thenCompose(ok -> {
            GemingaException refused = refusal(topic, message);
            return refused == null ? publish.get() : CompletableFuture.failedFuture(refused);
        });
    }

    /** Registers the schemas that the present term has not answered for, and records those that are lost. After {@link Unavailable} the caller retries. */
    CompletableFuture<Void> confirm(String topic, long timeoutMs) {
        long deadline = Tasks.now() + timeoutMs;
        return CompletableFuture.runAsync(() -> {
            String term;
            try {
                term = ask(HEALTH_CHECK, Empty.getDefaultInstance(), deadline);
            } catch (GemingaException error) {
                throw heldBack("the cluster does not name its term", error);
            }
            if (term == null) return;
            // By id, a schema follows those that it refers to.
            versions.values().stream().filter(held -> topic.startsWith(held.request.getNamespace() + "/") && !term.equals(held.term))
                    .sorted(Comparator.comparingInt(held -> held.request.getId())).forEachOrdered(held -> confirm(held, term, deadline));
        }, Tasks.POOL);
    }

    private void confirm(Held held, String term, long deadline) {
        Refused refused = refusalIn(term, held, SchemasGrpc.getRegisterMethod(), held.request, deadline);
        for (Place place : held.places) {
            // The cluster may have a schema that this client may not register.
            boolean isLost = refused != null && refusalIn(term, held, SchemasGrpc.getGetMethod(), place.name.request(place.namespace).build(), deadline) != null;
            if (isLost) lost.put(place, new Lost(held, refused.getMessage()));
            else lost.remove(place);
        }
        held.term = term;
    }

    /** Returns the registry's final refusal, or null if it agrees. */
    private <Q, R> Refused refusalIn(String term, Held held, MethodDescriptor<Q, R> method, Q request, long deadline) {
        try {
            if (term.equals(ask(method, request, deadline))) return null;
        } catch (GemingaException error) {
            if (error instanceof Refused refused && error.retry() == Retry.NEVER && !error.is(Reason.UNAUTHENTICATED)) return refused;
            throw heldBack("schema " + held.request.getId() + " is not confirmed", error);
        }
        throw new Unavailable("the cluster is changing sides", null);
    }

    private static GemingaException heldBack(String why, GemingaException error) {
        return error instanceof Closed ? error : new Unavailable(why + ": " + error.getMessage(), error);
    }

    /** Returns the term of the answer. */
    private <Q, R> String ask(MethodDescriptor<Q, R> method, Q request, long deadline) {
        try {
            return connection.onceWithTerm(method, request, Math.max(1, deadline - Tasks.now())).join().term();
        } catch (CompletionException failed) {
            throw Tasks.cause(failed);
        }
    }
}
