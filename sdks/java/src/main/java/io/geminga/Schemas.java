package io.geminga;

import static java.nio.charset.StandardCharsets.UTF_8;

import com.google.protobuf.ByteString;
import geminga.v1.CheckSchemaRequest;
import geminga.v1.Common.Header;
import geminga.v1.DecodeRequest;
import geminga.v1.FindSchemaRequest;
import geminga.v1.GetSchemaVersionRequest;
import geminga.v1.RegisterSchemaRequest;
import geminga.v1.RegisteredSchema;
import geminga.v1.SchemaForm;
import geminga.v1.SchemaVersion;
import geminga.v1.SchemasGrpc;
import io.geminga.Framing.Name;
import io.grpc.MethodDescriptor;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ConcurrentHashMap;

/**
 * The schema registry of one namespace, for an application that encodes its values itself; a {@link ValueSerde} does that too. A topic's subjects are
 * {@code TOPIC-key} and {@code TOPIC-value}. Each call is retried for the client's open timeout.
 */
public final class Schemas {
    private static final int CACHED_MAX = 1_000;
    /** Beside a header, a higher id is taken for the beginning of a value, as many have one. */
    private static final int RIVAL_ID_MAX = (1 << 17) - 1;

    /** A schema with its id. */
    public static final class Registered {
        private final RegisteredSchema wire;
        private final SchemaSource schema;

        private Registered(RegisteredSchema wire) {
            this.wire = wire;
            schema = SchemaSource.of(wire.getSchema());
        }

        /** Returns the id, which is unique within the namespace. */
        public int id() {
            return wire.getId();
        }

        /** Returns the hash of the schema's normal form, as a UUID. */
        public String guid() {
            return wire.getGuid();
        }

        /** Returns AVRO, PROTOBUF or JSON, or for Pulsar's own types PULSAR_JSON, PULSAR_STRING and so on. */
        public String typeName() {
            return wire.getTypeName();
        }

        /** Pulsar's PULSAR_PROTOBUF_NATIVE is also PROTOBUF. */
        boolean hasType(String name) {
            return typeName().equals(name) || (typeName().equals("PULSAR_PROTOBUF_NATIVE") && name.equals("PROTOBUF"));
        }

        /** Returns the schema, with the text that was registered first. */
        public SchemaSource schema() {
            return schema;
        }

        /** Returns a writer for this schema. */
        public Writer writer() {
            return new Writer(id(), indexes());
        }

        /** Returns the encoded message indexes in the schema's own header, which are empty unless it is Protobuf. */
        private ByteString indexes() {
            return wire.getHeader().substring(Math.min(Framing.GUID_HEADER_BYTES, wire.getHeader().size()));
        }
    }

    /**
     * A version of a subject.
     *
     * @param subject the subject's name
     * @param version its number, from 1
     * @param registered its schema
     * @param deleted it is deleted, but its messages can still be read
     */
    public record Version(String subject, int version, Registered registered, boolean deleted) {}

    /**
     * The result of a compatibility check.
     *
     * @param compatible the schema could be registered
     * @param problems each says which change breaks which reader
     */
    public record Verdict(boolean compatible, List<String> problems) {}

    /** Writes the prefix that names one schema. */
    public static final class Writer {
        private final int id;
        private final ByteString indexes;

        private Writer(int id, ByteString indexes) {
            this.id = id;
            this.indexes = indexes;
        }

        /** Returns the schema's id. */
        public int id() {
            return id;
        }

        /** For Protobuf, selects the type: {@code [1]} is the file's second message, and {@code [1, 0]} the first one nested in that. */
        public Writer withMessage(List<Integer> messageIndexes) {
            return indexes.isEmpty() ? this : new Writer(id, Framing.encodeIndexes(messageIndexes));
        }

        /** Returns the key or value to publish for the output of the application's encoder, which is not checked. */
        public byte[] frame(byte[] encoded) {
            return Framing.frame(id, indexes, encoded);
        }

        /** As {@link #frame(byte[])}, for text. */
        public byte[] frame(String encoded) {
            return frame(encoded.getBytes(UTF_8));
        }
    }

    /** A key or value for the application's decoder. */
    public static final class Payload {
        private final Registered schema;
        private final List<Integer> messageIndexes;
        private final ByteString data;

        private Payload(Registered schema, List<Integer> messageIndexes, ByteString data) {
            this.schema = schema;
            this.messageIndexes = messageIndexes;
            this.data = data;
        }

        /** Returns the schema that it was written with. */
        public Registered schema() {
            return schema;
        }

        /** Returns for Protobuf its message type, as in {@link Writer#withMessage}, and otherwise an empty list. */
        public List<Integer> messageIndexes() {
            return messageIndexes;
        }

        /** Returns a copy of the encoded data, without a prefix. */
        public byte[] data() {
            return data.toByteArray();
        }
    }

    /** A way to wait for the registry's answer. */
    interface Waiting {
        <R> R await(CompletableFuture<R> answer) throws InterruptedException;
    }

    private final Client client;
    private final String namespace;
    private final Map<Name, Registered> cache = new ConcurrentHashMap<>();

    Schemas(Client client, String namespace) {
        this.client = client;
        this.namespace = namespace;
    }

    /** Registers a schema, and returns a writer that keeps its id. */
    public Writer writer(String subject, SchemaSource schema) throws InterruptedException {
        return register(subject, schema).registered.writer();
    }

    /** Adds a version to a subject, or returns the version that has this schema. */
    public Version register(String subject, SchemaSource schema) throws InterruptedException {
        return held(SchemasGrpc.getRegisterMethod(), RegisterSchemaRequest.newBuilder().setNamespace(namespace).setSubject(subject).setSchema(schema.wire()).build());
    }

    /** Returns the version of a subject that has this schema. It registers nothing. */
    public Version find(String subject, SchemaSource schema) throws InterruptedException {
        return held(SchemasGrpc.getFindMethod(), FindSchemaRequest.newBuilder().setNamespace(namespace).setSubject(subject).setSchema(schema.wire()).build());
    }

    /** Returns whether a schema could be registered. */
    public Verdict check(String subject, SchemaSource schema) throws InterruptedException {
        var request = CheckSchemaRequest.newBuilder().setNamespace(namespace).setSubject(subject).setSchema(schema.wire()).build();
        var checked = Tasks.await(client.call(SchemasGrpc.getCheckMethod(), request));
        return new Verdict(checked.getCompatible(), List.copyOf(checked.getProblemsList()));
    }

    /** Returns the latest version of a subject. */
    public Version version(String subject) throws InterruptedException {
        return held(SchemasGrpc.getGetVersionMethod(), versionRequest(subject, 0));
    }

    /** Returns this version of a subject, even if it is deleted. */
    public Version version(String subject, int version) throws InterruptedException {
        return held(SchemasGrpc.getGetVersionMethod(), versionRequest(subject, Arguments.within("version", version, 1, Integer.MAX_VALUE)));
    }

    /** Returns the schema with this id, which is then cached. */
    public Registered get(int id) throws InterruptedException {
        return named(Name.ofId(Arguments.within("id", id, 1, Integer.MAX_VALUE)), Tasks::await);
    }

    /** Returns a message's value with the schema that its header or else its prefix names, or none if it names none. */
    public Optional<Payload> valueOf(Message message) throws InterruptedException {
        return valueOf(message, Tasks::await);
    }

    /** As {@link #valueOf(Message)}, for the key. */
    public Optional<Payload> keyOf(Message message) throws InterruptedException {
        return message.wire.hasKey() ? payload(message.wire.getKey(), Framing.header(message.wire, Framing.KEY_HEADER), Tasks::await) : Optional.empty();
    }

    Optional<Payload> valueOf(Message message, Waiting waiting) throws InterruptedException {
        if (!message.wire.hasValue()) return Optional.empty();
        ByteString value = message.wire.getValue();
        ByteString header = Framing.header(message.wire, Framing.VALUE_HEADER);
        boolean isStale = header != null && Framing.header(message.wire, "pulsar-schema-version") != null && prefixHolds(value, header, waiting);
        return payload(value, isStale ? null : header, waiting);
    }

    Registered referenced(SchemaSource.Reference reference, Waiting waiting) throws InterruptedException {
        return new Registered(waiting.await(client.call(SchemasGrpc.getGetVersionMethod(), versionRequest(reference.subject(), reference.version()))).getRegistered());
    }

    /** Returns a Protobuf schema with its descriptor as its text. */
    Registered serialized(int id, Waiting waiting) throws InterruptedException {
        var request = Name.ofId(id).request(namespace).setForm(SchemaForm.SCHEMA_FORM_SERIALIZED).build();
        return new Registered(waiting.await(client.call(SchemasGrpc.getGetMethod(), request)));
    }

    private GetSchemaVersionRequest versionRequest(String subject, int version) {
        return GetSchemaVersionRequest.newBuilder().setNamespace(namespace).setSubject(subject).setVersion(version).setIncludeDeleted(version > 0).build();
    }

    /** The application may put the version's id into messages. */
    private <Q> Version held(MethodDescriptor<Q, SchemaVersion> method, Q request) throws InterruptedException {
        var answer = Tasks.await(Connection.repeated(client.openTimeoutMs, attemptMs -> client.connection.onceWithTerm(method, request, attemptMs)));
        SchemaVersion found = answer.reply();
        client.heldSchemas.note(namespace, found, answer.term());
        return new Version(found.getSubject(), found.getVersion(), new Registered(found.getRegistered()), found.getDeleted());
    }

    /** The header may be null. */
    private Optional<Payload> payload(ByteString data, ByteString header, Waiting waiting) throws InterruptedException {
        Name name = Framing.name(data, header);
        if (name == null) return Optional.empty();
        Registered schema = named(name, waiting);
        ByteString rest = name.rest(header == null ? data : header);
        if (schema.indexes().isEmpty()) return Optional.of(new Payload(schema, List.of(), header == null ? rest : data));
        if (header != null && rest.isEmpty()) return Optional.of(new Payload(schema, Framing.FIRST_MESSAGE, data));
        Framing.Indexed indexed = Framing.splitIndexes(rest, schema.id());
        return Optional.of(new Payload(schema, indexed.indexes(), header == null ? indexed.rest() : data));
    }

    /** Returns whether a processor has copied the header of a Pulsar message to an output with a prefix of its own. */
    private boolean prefixHolds(ByteString value, ByteString header, Waiting waiting) throws InterruptedException {
        Name rival = Framing.name(value, null);
        if (rival == null || rival.id() > RIVAL_ID_MAX) return false;
        var request = DecodeRequest.newBuilder().setTopic(namespace + "/any");
        request.addRecordsBuilder().setValue(value).addMoreHeaders(Header.newBuilder().setName(Framing.VALUE_HEADER).setValue(header));
        var decoded = waiting.await(client.call(SchemasGrpc.getDecodeMethod(), request.build()));
        return decoded.getRecordsList().stream().anyMatch(one -> one.getValue().getSchemaId() == rival.id());
    }

    private Registered named(Name name, Waiting waiting) throws InterruptedException {
        Registered schema = cache.get(name);
        if (schema != null) return schema;
        schema = new Registered(waiting.await(client.call(SchemasGrpc.getGetMethod(), name.request(namespace).build())));
        if (cache.size() >= CACHED_MAX) cache.clear();
        cache.put(name, schema);
        return schema;
    }
}
