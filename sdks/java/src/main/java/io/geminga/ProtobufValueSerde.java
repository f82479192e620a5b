package io.geminga;

import com.google.protobuf.DescriptorProtos.DescriptorProto;
import com.google.protobuf.DescriptorProtos.FileDescriptorProto;
import com.google.protobuf.Descriptors.Descriptor;
import com.google.protobuf.Descriptors.FileDescriptor;
import com.google.protobuf.InvalidProtocolBufferException;
import java.util.ArrayList;
import java.util.Base64;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;

/**
 * Values as Protobuf. The schema is the file of their type, and each of its imports gets the subject of its path. It also reads values that name no schema, and
 * refuses those of another message type.
 *
 * @param <T> the type of the values
 */
public final class ProtobufValueSerde<T extends com.google.protobuf.Message> implements ValueSerde<T> {
    /** The beginnings of the imports that a registry has built in. */
    private static final List<String> BUILT_IN = List.of("google/protobuf/", "google/type/", "confluent/meta.proto", "confluent/type/");

    private final T prototype;
    private final Descriptor type;

    private ProtobufValueSerde(T prototype) {
        this.prototype = prototype;
        type = prototype.getDescriptorForType();
    }

    /** Returns a serde for a generated class. */
    public static <T extends com.google.protobuf.Message> ValueSerde<T> of(Class<T> type) {
        try {
            return like(type.cast(type.getMethod("getDefaultInstance").invoke(null)));
        } catch (ReflectiveOperationException error) {
            throw new IllegalArgumentException(type.getName() + " is no generated class: pass one of its messages to ProtobufValueSerde.like", error);
        }
    }

    /** Returns a serde for the type of this message, which may be a {@code DynamicMessage}. */
    public static <T extends com.google.protobuf.Message> ValueSerde<T> like(T prototype) {
        return new ProtobufValueSerde<>(prototype);
    }

    @Override
    public Definition definition() {
        var imports = new LinkedHashMap<String, SchemaSource>();
        SchemaSource schema = schemaOf(type.getFile(), imports);
        var indexes = new ArrayList<Integer>();
        for (Descriptor level = type; level != null; level = level.getContainingType()) indexes.addFirst(level.getIndex());
        return new Definition(schema, List.copyOf(imports.entrySet()), List.copyOf(indexes));
    }

    /** Adds the file's imports, each once and after its own. */
    private static SchemaSource schemaOf(FileDescriptor file, Map<String, SchemaSource> imports) {
        var references = new ArrayList<SchemaSource.Reference>();
        for (FileDescriptor imported : file.getDependencies()) {
            String name = imported.getName();
            if (BUILT_IN.stream().anyMatch(name::startsWith)) continue;
            if (!imports.containsKey(name)) imports.put(name, schemaOf(imported, imports));
            references.add(new SchemaSource.Reference(name, name, 0));
        }
        return new SchemaSource(SchemaSource.Type.PROTOBUF, Base64.getEncoder().encodeToString(file.toProto().toByteArray()), references);
    }

    @Override
    public byte[] encode(T value) {
        expect(value.getDescriptorForType().getFullName());
        return value.toByteArray();
    }

    @Override
    @SuppressWarnings("unchecked") // A message's parser makes messages of its class.
    public Decoder<T> decoder(Written written) throws InvalidProtocolBufferException {
        if (written != null) expect(nameAt(FileDescriptorProto.parseFrom(Base64.getDecoder().decode(written.textOf("PROTOBUF"))), written.messageIndexes()));
        return data -> (T) prototype.getParserForType().parseFrom(data);
    }

    private void expect(String name) {
        if (!name.equals(type.getFullName())) throw new IllegalArgumentException("its type is " + name + ", not " + type.getFullName());
    }

    /** Returns the full name of the message type at these indexes. */
    private static String nameAt(FileDescriptorProto file, List<Integer> indexes) {
        var names = new ArrayList<String>();
        if (!file.getPackage().isEmpty()) names.add(file.getPackage());
        List<DescriptorProto> messages = file.getMessageTypeList();
        for (int index : indexes) {
            // The entry of a map is a nested message in a descriptor, but not for a serializer that counts the messages of a text.
            DescriptorProto message = index < messages.size() && isDeclared(messages.get(index)) ? messages.get(index)
                    : messages.stream().filter(ProtobufValueSerde::isDeclared).skip(index).findFirst()
                            .orElseThrow(() -> new IllegalArgumentException("its schema has no message at the indexes " + indexes));
            names.add(message.getName());
            messages = message.getNestedTypeList();
        }
        return String.join(".", names);
    }

    private static boolean isDeclared(DescriptorProto message) {
        return !message.getOptions().getMapEntry();
    }
}
