package io.geminga;

import geminga.v1.SchemaReference;
import geminga.v1.SchemaType;
import java.util.List;
import java.util.Objects;

/**
 * The text of an Avro schema, a .proto file or a JSON Schema.
 *
 * @param type its language
 * @param text for Protobuf also a {@code FileDescriptorProto} in base64
 * @param references the schemas that it uses
 */
public record SchemaSource(Type type, String text, List<Reference> references) {
    /** The language of a schema. */
    public enum Type {
        /** Apache Avro. */
        AVRO,
        /** Protocol Buffers. */
        PROTOBUF,
        /** JSON Schema. */
        JSON,
        /** One of Pulsar's own types, or a type that is newer than this SDK. It can only be read. */
        OTHER
    }

    /**
     * Another schema that this one uses.
     *
     * @param name for Avro the type's full name, for Protobuf the import's path, and for JSON Schema the value of {@code $ref}
     * @param subject the subject that has it
     * @param version its version there; 0 is the latest
     */
    public record Reference(String name, String subject, int version) {}

    /** Copies the references. */
    public SchemaSource {
        Objects.requireNonNull(type, "type");
        Objects.requireNonNull(text, "text");
        references = List.copyOf(references);
    }

    /** Returns an Avro schema. */
    public static SchemaSource avro(String text, Reference... references) {
        return new SchemaSource(Type.AVRO, text, List.of(references));
    }

    /** Returns a Protobuf schema. */
    public static SchemaSource protobuf(String text, Reference... references) {
        return new SchemaSource(Type.PROTOBUF, text, List.of(references));
    }

    /** Returns a JSON Schema. */
    public static SchemaSource json(String text, Reference... references) {
        return new SchemaSource(Type.JSON, text, List.of(references));
    }

    static SchemaSource of(geminga.v1.Schema wire) {
        Type type = switch (wire.getType()) {
            case SCHEMA_TYPE_UNSPECIFIED, SCHEMA_TYPE_AVRO -> Type.AVRO;
            case SCHEMA_TYPE_PROTOBUF -> Type.PROTOBUF;
            case SCHEMA_TYPE_JSON -> Type.JSON;
            case SCHEMA_TYPE_PULSAR, UNRECOGNIZED -> Type.OTHER;
        };
        return new SchemaSource(type, wire.getText(), wire.getReferencesList().stream().map(one -> new Reference(one.getName(), one.getSubject(), one.getVersion())).toList());
    }

    geminga.v1.Schema wire() {
        if (type == Type.OTHER) throw new IllegalArgumentException("the schema's type is OTHER: give AVRO, PROTOBUF or JSON");
        var wire = geminga.v1.Schema.newBuilder().setType(SchemaType.valueOf("SCHEMA_TYPE_" + type.name())).setText(text);
        for (Reference one : references) {
            int version = Arguments.within("version", one.version, 0, Integer.MAX_VALUE);
            wire.addReferences(SchemaReference.newBuilder().setName(one.name).setSubject(one.subject).setVersion(version));
        }
        return wire.build();
    }
}
