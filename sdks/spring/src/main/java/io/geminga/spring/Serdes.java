package io.geminga.spring;

import io.geminga.JsonValueSerde;
import io.geminga.ValueSerde;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.concurrent.ConcurrentHashMap;
import java.util.function.Predicate;
import java.util.stream.Stream;
import org.springframework.beans.factory.config.ConfigurableListableBeanFactory;
import org.springframework.core.ResolvableType;
import org.springframework.util.ClassUtils;
import tools.jackson.databind.json.JsonMapper;

/** Finds the serde of a type: the application's bean for it, or else JSON by the application's mapper. */
final class Serdes {
    private final ConfigurableListableBeanFactory beans;
    private final JsonMapper mapper;
    private final Map<Class<?>, ValueSerde<Object>> writers = new ConcurrentHashMap<>();

    Serdes(ConfigurableListableBeanFactory beans, JsonMapper mapper) {
        this.beans = beans;
        this.mapper = mapper;
    }

    /** A supertype's bean applies too, so that its subtypes share one schema. */
    ValueSerde<Object> writer(Class<?> type) {
        ValueSerde<Object> known = writers.get(type);
        if (known != null) return known;
        ValueSerde<Object> found = bean(type, declared -> declared.toClass() == type)
                .or(() -> bean(type, declared -> declared.toClass().isAssignableFrom(type))).orElseGet(() -> json(type));
        return writers.computeIfAbsent(type, _ -> found);
    }

    ValueSerde<Object> reader(ResolvableType type) {
        return bean(type, declared -> declared.isAssignableFrom(type) && type.isAssignableFrom(declared)).orElseGet(() -> {
            if (type.hasGenerics()) {
                throw new IllegalArgumentException("a value cannot be read as " + type + ": take a class without type parameters, or declare a ValueSerde bean"
                        + (type.toClass() == List.class ? ", or for batches set batch = \"true\"" : ""));
            }
            return json(ClassUtils.resolvePrimitiveIfNecessary(type.toClass()));
        });
    }

    private Optional<ValueSerde<Object>> bean(Object wanted, Predicate<ResolvableType> fits) {
        List<String> names = Stream.of(beans.getBeanNamesForType(ValueSerde.class)).filter(name -> fits.test(valueType(name))).toList();
        if (names.size() > 1) throw new IllegalArgumentException("the beans " + names + " are all serdes of " + wanted + ": keep one");
        return names.stream().findFirst().map(name -> erased((ValueSerde<?>) beans.getBean(name)));
    }

    private ResolvableType valueType(String name) {
        var declared = beans.containsBeanDefinition(name) ? beans.getMergedBeanDefinition(name).getResolvableType() : ResolvableType.forClass(beans.getType(name));
        ResolvableType type = declared.as(ValueSerde.class).getGeneric(0);
        if (type.resolve() == null) throw new IllegalArgumentException("the bean " + name + " does not name the type of its values: declare it as in ValueSerde<Order>");
        return type;
    }

    private ValueSerde<Object> json(Class<?> type) {
        return erased(JsonValueSerde.of(type, mapper));
    }

    @SuppressWarnings("unchecked")
    static ValueSerde<Object> erased(ValueSerde<?> serde) {
        return (ValueSerde<Object>) serde;
    }
}
