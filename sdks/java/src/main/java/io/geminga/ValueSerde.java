package io.geminga;

import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.function.Supplier;

/**
 * Joins a type, its schema and its library. Implement it for another library; it must be safe for concurrent use.
 *
 * @param <T> the type of the values
 */
public interface ValueSerde<T> {
    /**
     * A schema to register.
     *
     * @param schema the schema of the values
     * @param imports subjects and their schemas, which are registered first and in this order. A reference to one of them gets its version
     * @param messageIndexes for Protobuf the message type, as in {@link Schemas.Writer#withMessage}
     */
    record Definition(SchemaSource schema, List<Map.Entry<String, SchemaSource>> imports, List<Integer> messageIndexes) {
        /** Has no imports, and with Protobuf the first message of the file. */
        public Definition(SchemaSource schema) {
            this(schema, List.of(), Framing.FIRST_MESSAGE);
        }
    }

    /**
     * The schema with which a value was written.
     *
     * @param schema as the registry has it. The text of a Protobuf schema is its {@code FileDescriptorProto} in base64
     * @param references the schemas that it refers to, also indirectly, each after its own references. Empty unless {@link ValueSerde#needsReferences}
     * @param messageIndexes for Protobuf the message type; otherwise empty
     */
    record Written(Schemas.Registered schema, List<SchemaSource> references, List<Integer> messageIndexes) {
        /** Returns the text of the schema, and throws unless that has this type, such as {@code AVRO}. Pulsar's native Protobuf is also {@code PROTOBUF}. */
        public String textOf(String typeName) {
            if (!schema.hasType(typeName)) throw new IllegalArgumentException("it is " + schema.typeName() + ", not " + typeName);
            return schema.schema().text();
        }
    }

    /**
     * Decodes the values of one writer's schema, from any thread.
     *
     * @param <T> the type of the values
     */
    @FunctionalInterface
    interface Decoder<T> {
        /** Gets the bytes without their prefix. An exception's message is the dead letter's reason. */
        T decode(byte[] data) throws Exception;
    }

    /** Returns the schema to register before the first value is sent. */
    Definition definition();

    /** Returns the bytes of a value, without a prefix. Null sends a tombstone. */
    byte[] encode(T value) throws Exception;

    /** Returns a decoder for the values of this schema, or with null for those that name none. It is kept for later values. */
    Decoder<T> decoder(Written written) throws Exception;

    /** Returns the value that a tombstone stands for. By default there is none, and such a message cannot be decoded. */
    default Optional<T> tombstone() {
        return Optional.empty();
    }

    /** Returns whether {@link #decoder} needs {@link Written#references}. */
    default boolean needsReferences() {
        return false;
    }

    /** Returns a {@link JsonValueSerde}, which needs Jackson and victools' schema generator. */
    static <T> ValueSerde<T> json(Class<T> type) {
        return needing("tools.jackson.core:jackson-databind, com.github.victools:jsonschema-generator and jsonschema-module-jackson", () -> JsonValueSerde.of(type));
    }

    /** Returns an {@link AvroValueSerde} for a record, a generated class or a class with fields. It needs Apache Avro. */
    static <T> ValueSerde<T> avro(Class<T> type) {
        return needing("org.apache.avro:avro", () -> AvroValueSerde.of(type));
    }

    /** Returns a {@link ProtobufValueSerde} for a generated class. */
    static <T extends com.google.protobuf.Message> ValueSerde<T> protobuf(Class<T> type) {
        return ProtobufValueSerde.of(type);
    }

    /** Makes a serde's type optional: an empty value is a tombstone. */
    static <T> ValueSerde<Optional<T>> optional(ValueSerde<T> serde) {
        return new OptionalValueSerde<>(serde);
    }

    private static <T> ValueSerde<T> needing(String libraries, Supplier<ValueSerde<T>> make) {
        try {
            return make.get();
        } catch (NoClassDefFoundError missing) {
            throw new IllegalStateException("this serde lacks the class " + missing.getMessage() + ": depend on " + libraries, missing);
        }
    }
}
