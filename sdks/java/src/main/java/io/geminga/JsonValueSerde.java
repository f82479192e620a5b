package io.geminga;

import com.github.victools.jsonschema.generator.CustomDefinition;
import com.github.victools.jsonschema.generator.FieldScope;
import com.github.victools.jsonschema.generator.Option;
import com.github.victools.jsonschema.generator.OptionPreset;
import com.github.victools.jsonschema.generator.SchemaGenerator;
import com.github.victools.jsonschema.generator.SchemaGeneratorConfigBuilder;
import com.github.victools.jsonschema.generator.SchemaVersion;
import com.github.victools.jsonschema.module.jackson.JacksonOption;
import com.github.victools.jsonschema.module.jackson.JacksonSchemaModule;
import java.lang.reflect.Field;
import java.lang.reflect.Method;
import java.lang.reflect.Type;
import java.util.List;
import tools.jackson.databind.BeanDescription;
import tools.jackson.databind.ObjectMapper;
import tools.jackson.databind.ObjectReader;
import tools.jackson.databind.ObjectWriter;
import tools.jackson.databind.introspect.AnnotatedMember;
import tools.jackson.databind.introspect.BeanPropertyDefinition;
import tools.jackson.databind.json.JsonMapper;

/**
 * Values as JSON, by Jackson. It also reads values that name no schema. In a generated schema, the fields of primitive types and those that Jackson's annotation
 * requires are required, and the others may be null.
 *
 * @param <T> the type of the values
 */
public final class JsonValueSerde<T> implements ValueSerde<T> {
    private final ObjectReader reader;
    private final ObjectWriter writer;
    private final SchemaSource schema;

    private JsonValueSerde(Class<T> type, ObjectMapper mapper, SchemaSource schema) {
        reader = mapper.readerFor(type);
        writer = mapper.writerFor(type);
        this.schema = schema;
    }

    /** Returns a serde with Jackson's defaults, and the schema of the type. */
    public static <T> ValueSerde<T> of(Class<T> type) {
        return of(type, JsonMapper.shared());
    }

    /** Returns a serde with this mapper. The schema follows the type and its annotations, and has the names that the mapper gives to the fields. */
    public static <T> ValueSerde<T> of(Class<T> type, ObjectMapper mapper) {
        return of(type, mapper, SchemaSource.json(schemaOf(type, mapper)));
    }

    /** Returns a serde that registers this JSON Schema instead of a generated one. */
    public static <T> ValueSerde<T> of(Class<T> type, ObjectMapper mapper, SchemaSource schema) {
        return new JsonValueSerde<>(type, mapper, schema);
    }

    private static String schemaOf(Class<?> type, ObjectMapper mapper) {
        var config = new SchemaGeneratorConfigBuilder(SchemaVersion.DRAFT_2020_12, OptionPreset.PLAIN_JSON)
                .with(Option.NULLABLE_FIELDS_BY_DEFAULT, Option.MAP_VALUES_AS_ADDITIONAL_PROPERTIES);
        // The first resolver decides, and the module's knows only annotations.
        config.forFields().withPropertyNameOverrideResolver(field -> writtenName(field, mapper));
        config.with(new JacksonSchemaModule(JacksonOption.RESPECT_JSONPROPERTY_REQUIRED, JacksonOption.FLATTENED_ENUMS_FROM_JSONVALUE,
                JacksonOption.FLATTENED_ENUMS_FROM_JSONPROPERTY));
        config.forFields().withRequiredCheck(field -> field.getDeclaredType().isPrimitive());
        // Jackson writes bytes as base64.
        config.forFields().withTargetTypeOverridesResolver(field ->
                field.getType().getErasedType() == byte[].class ? List.of(field.getContext().resolve(String.class)) : null);
        config.forTypesInGeneral().withCustomDefinitionProvider((declared, context) -> {
            Type written = writtenType(declared.getErasedType(), mapper);
            return written == null ? null : new CustomDefinition(context.createDefinition(context.getTypeContext().resolve(written)), true);
        });
        return new SchemaGenerator(config.build()).generateSchema(type).toString();
    }

    /** Returns null if the mapper does not know the field. */
    private static String writtenName(FieldScope field, ObjectMapper mapper) {
        return described(field.getDeclarationDetails().getSchemaTargetType().getErasedType(), mapper).findProperties().stream()
                .filter(property -> property.getInternalName().equals(field.getDeclaredName())).map(BeanPropertyDefinition::getName).findFirst().orElse(null);
    }

    /** Returns the type that the mapper writes in place of this one, or null. The generator takes a byte for text, and knows {@code JsonValue} only in enums. */
    private static Type writtenType(Class<?> type, ObjectMapper mapper) {
        if (type == byte.class || type == Byte.class) return int.class;
        AnnotatedMember value = type.isEnum() ? null : described(type, mapper).findJsonValueAccessor();
        if (value == null) return null;
        if (value.getRawType() == byte[].class) return String.class;
        return value.getMember() instanceof Method method ? method.getGenericReturnType() : ((Field) value.getMember()).getGenericType();
    }

    private static BeanDescription described(Class<?> type, ObjectMapper mapper) {
        var classes = mapper.serializationConfig().classIntrospectorInstance();
        var resolved = mapper.constructType(type);
        return classes.introspectForSerialization(resolved, classes.introspectClassAnnotations(resolved));
    }

    @Override
    public Definition definition() {
        return new Definition(schema);
    }

    @Override
    public byte[] encode(T value) {
        return writer.writeValueAsBytes(value);
    }

    @Override
    public Decoder<T> decoder(Written written) {
        // Pulsar's JSON and string types are JSON too.
        if (written != null && (written.schema().hasType("AVRO") || written.schema().hasType("PROTOBUF"))) {
            throw new IllegalArgumentException("it is " + written.schema().typeName() + ", not JSON");
        }
        return reader::readValue;
    }
}
