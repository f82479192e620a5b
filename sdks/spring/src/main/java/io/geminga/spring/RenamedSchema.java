package io.geminga.spring;

import com.fasterxml.jackson.annotation.JsonProperty;
import com.github.victools.jsonschema.generator.Option;
import com.github.victools.jsonschema.generator.OptionPreset;
import com.github.victools.jsonschema.generator.SchemaGenerator;
import com.github.victools.jsonschema.generator.SchemaGeneratorConfigBuilder;
import com.github.victools.jsonschema.generator.SchemaVersion;
import com.github.victools.jsonschema.module.jackson.JacksonOption;
import com.github.victools.jsonschema.module.jackson.JacksonSchemaModule;
import io.geminga.SchemaSource;
import java.util.List;
import tools.jackson.databind.SerializationConfig;

/** Generates a JSON Schema as the SDK does, but with the field names of a mapper's naming strategy, which the SDK's schema ignores. */
final class RenamedSchema {
    private RenamedSchema() {}

    static SchemaSource of(Class<?> type, SerializationConfig mapper) {
        var config = new SchemaGeneratorConfigBuilder(SchemaVersion.DRAFT_2020_12, OptionPreset.PLAIN_JSON)
                .with(Option.NULLABLE_FIELDS_BY_DEFAULT, Option.MAP_VALUES_AS_ADDITIONAL_PROPERTIES)
                .with(new JacksonSchemaModule(JacksonOption.RESPECT_JSONPROPERTY_REQUIRED, JacksonOption.FLATTENED_ENUMS_FROM_JSONVALUE,
                        JacksonOption.FLATTENED_ENUMS_FROM_JSONPROPERTY));
        config.forFields().withRequiredCheck(field -> field.getDeclaredType().isPrimitive());
        config.forFields().withTargetTypeOverridesResolver(field ->
                field.getType().getErasedType() == byte[].class ? List.of(field.getContext().resolve(String.class)) : null);
        config.forFields().withPropertyNameOverrideResolver(field -> {
            JsonProperty named = field.getAnnotationConsideringFieldAndGetter(JsonProperty.class);
            return named != null && !named.value().isEmpty() ? null : mapper.getPropertyNamingStrategy().nameForField(mapper, null, field.getDeclaredName());
        });
        return SchemaSource.json(new SchemaGenerator(config.build()).generateSchema(type).toString());
    }
}
