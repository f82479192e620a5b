package io.geminga;

import java.io.IOException;
import java.lang.reflect.Constructor;
import java.lang.reflect.Field;
import java.lang.reflect.InvocationTargetException;
import java.lang.reflect.ParameterizedType;
import java.lang.reflect.RecordComponent;
import java.lang.reflect.Type;
import java.util.ArrayDeque;
import java.util.ArrayList;
import java.util.Collection;
import java.util.HashMap;
import java.util.LinkedHashSet;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.Set;
import java.util.TreeSet;
import java.util.concurrent.ConcurrentHashMap;
import java.util.function.Supplier;
import java.util.stream.Stream;
import org.apache.avro.AvroRuntimeException;
import org.apache.avro.Conversions;
import org.apache.avro.Schema;
import org.apache.avro.data.TimeConversions;
import org.apache.avro.io.DatumReader;
import org.apache.avro.io.ResolvingDecoder;
import org.apache.avro.reflect.AvroEncode;
import org.apache.avro.reflect.AvroName;
import org.apache.avro.reflect.CustomEncoding;
import org.apache.avro.reflect.ReflectData;
import org.apache.avro.reflect.ReflectDatumReader;
import org.apache.avro.reflect.Stringable;
import org.apache.avro.specific.SpecificData;
import org.apache.avro.specific.SpecificRecord;

/**
 * Avro's reflection for one type of the application. Avro cannot construct a Java record, and loads a class by its name only if a global setting trusts it. This
 * model knows the classes of its type instead. A writer's schema never chooses a class.
 */
final class AvroModel extends ReflectData {
    /** A collection is read into the first of these that its declared type allows. */
    private static final List<Supplier<Collection<Object>>> COLLECTIONS = List.of(ArrayList::new, LinkedHashSet::new, TreeSet::new, ArrayDeque::new);

    /** The constructor of a record, and the position of each field among its arguments. */
    private record Canonical(Constructor<?> constructor, Map<String, Integer> positions, List<Object> blanks) {}

    private static final ClassValue<Canonical> RECORDS = new ClassValue<>() {
        @Override
        protected Canonical computeValue(Class<?> type) {
            RecordComponent[] components = type.getRecordComponents();
            var positions = new HashMap<String, Integer>();
            try {
                for (int i = 0; i < components.length; i++) {
                    AvroName renamed = type.getDeclaredField(components[i].getName()).getAnnotation(AvroName.class);
                    positions.put(renamed == null ? components[i].getName() : renamed.value(), i);
                }
                Constructor<?> constructor = type.getDeclaredConstructor(Stream.of(components).map(RecordComponent::getType).toArray(Class<?>[]::new));
                constructor.setAccessible(true);
                return new Canonical(constructor, positions, Stream.of(components).map(one -> blank(one.getType())).toList());
            } catch (ReflectiveOperationException error) {
                throw new AvroRuntimeException(error);
            }
        }
    };

    /** By the full names of their schemas. */
    private final Map<String, Class<?>> classes = new ConcurrentHashMap<>();
    /** By the names of the declared types. */
    private final Map<String, Supplier<Collection<Object>>> collections = new ConcurrentHashMap<>();

    private AvroModel(ClassLoader loader) {
        super(loader);
    }

    static <T> ValueSerde<T> serde(Class<T> type) {
        var model = new AvroModel(type.getClassLoader());
        if (SpecificRecord.class.isAssignableFrom(type)) {
            SpecificData.getForClass(type).getConversions().forEach(model::addLogicalTypeConversion);
        } else {
            model.addLogicalTypeConversion(new TimeConversions.TimestampMicrosConversion());
            model.addLogicalTypeConversion(new TimeConversions.LocalTimestampMicrosConversion());
            model.addLogicalTypeConversion(new TimeConversions.DateConversion());
            model.addLogicalTypeConversion(new TimeConversions.TimeMicrosConversion());
            model.addLogicalTypeConversion(new Conversions.UUIDConversion());
        }
        Schema schema = model.createSchema(type, new HashMap<>());
        model.addGenerated(schema, new LinkedHashSet<>());
        return AvroValueSerde.with(schema, model);
    }

    /** Refuses the types that Avro would write, but not read back as they were. */
    @Override
    protected Schema createSchema(Type type, Map<String, Schema> names) {
        Schema schema = super.createSchema(type, names);
        if (!((type instanceof ParameterizedType generic ? generic.getRawType() : type) instanceof Class<?> declared)) return schema;
        if (Map.class.isAssignableFrom(declared)) {
            if (schema.getType() != Schema.Type.MAP || !declared.isAssignableFrom(HashMap.class)) throw unfit(type.getTypeName(), "a Map with String keys");
        } else if (Collection.class.isAssignableFrom(declared)) {
            collections.put(declared.getName(), COLLECTIONS.stream().filter(empty -> declared.isInstance(empty.get())).findFirst()
                    .orElseThrow(() -> unfit(type.getTypeName(), "a List or a Set")));
        } else if (schema.getType() == Schema.Type.RECORD && declared.getName().startsWith("java.")) {
            // Reflection finds no field in a Date or an Object, so it would write nothing.
            throw unfit(type.getTypeName(), "an Instant, a LocalDate, a String, a number or a type of your own");
        } else if (isNamed(schema)) {
            classes.putIfAbsent(schema.getFullName(), declared);
        }
        return schema;
    }

    @Override
    protected Schema createFieldSchema(Field field, Map<String, Schema> names) {
        try {
            if (field.getDeclaringClass().isRecord() && (field.isAnnotationPresent(AvroEncode.class) || field.isAnnotationPresent(Stringable.class))) {
                throw unfit("a record's component with @AvroEncode or @Stringable", "a class with fields");
            }
            return super.createFieldSchema(field, names);
        } catch (IllegalArgumentException error) {
            throw new IllegalArgumentException(field.getDeclaringClass().getSimpleName() + "." + field.getName() + ": " + error.getMessage(), error);
        }
    }

    private static IllegalArgumentException unfit(String declared, String instead) {
        return new IllegalArgumentException("Avro cannot read back " + declared + ": use " + instead);
    }

    /** Reflection does not look into a generated class, whose schema names the classes that it uses. */
    private void addGenerated(Schema schema, Set<String> seen) {
        if (isNamed(schema)) {
            if (!seen.add(schema.getFullName())) return;
            classes.computeIfAbsent(schema.getFullName(), name -> generated(schema));
        }
        switch (schema.getType()) {
            case RECORD -> schema.getFields().forEach(field -> addGenerated(field.schema(), seen));
            case UNION -> schema.getTypes().forEach(branch -> addGenerated(branch, seen));
            case ARRAY -> addGenerated(schema.getElementType(), seen);
            case MAP -> addGenerated(schema.getValueType(), seen);
            default -> { }
        }
    }

    private Class<?> generated(Schema schema) {
        try {
            return Class.forName(getClassName(schema), false, getClassLoader());
        } catch (ClassNotFoundException generic) {
            return null;
        }
    }

    /** Returns null, zero or false, for a component that the schema leaves out. */
    private static Object blank(Class<?> type) {
        return java.lang.reflect.Array.get(java.lang.reflect.Array.newInstance(type, 1), 0);
    }

    private static boolean isNamed(Schema schema) {
        return schema.getType() == Schema.Type.RECORD || schema.getType() == Schema.Type.ENUM || schema.getType() == Schema.Type.FIXED;
    }

    @Override
    public Class<?> getClass(Schema schema) {
        Class<?> known = isNamed(schema) && schema.getLogicalType() == null ? classes.get(schema.getFullName()) : null;
        return known != null ? known : super.getClass(schema);
    }

    /** Avro would load the class of a collection only to look for an annotation. A union's branch is asked for itself. */
    @Override
    public CustomEncoding<?> getCustomEncoding(Schema schema) {
        return schema.getType() == Schema.Type.ARRAY || schema.getType() == Schema.Type.UNION ? null : super.getCustomEncoding(schema);
    }

    @Override
    public DatumReader<Object> createDatumReader(Schema writer, Schema reader) {
        return new Binder(writer, reader);
    }

    private final class Binder extends ReflectDatumReader<Object> {
        Binder(Schema writer, Schema reader) {
            super(writer, reader, AvroModel.this);
        }

        @Override
        protected Object readRecord(Object old, Schema expected, ResolvingDecoder in) throws IOException {
            Class<?> type = classes.get(expected.getFullName());
            if (type == null || !type.isRecord()) return super.readRecord(old, expected, in);
            Canonical canonical = RECORDS.get(type);
            Object[] arguments = canonical.blanks.toArray();
            Class<?>[] declared = canonical.constructor.getParameterTypes();
            for (Schema.Field field : in.readFieldOrder()) {
                int position = canonical.positions.get(field.name());
                Object value = read(null, field.schema(), in);
                arguments[position] = declared[position] == Optional.class ? Optional.ofNullable(value) : value;
            }
            try {
                return canonical.constructor.newInstance(arguments);
            } catch (ReflectiveOperationException error) {
                throw new AvroRuntimeException(error instanceof InvocationTargetException ? error.getCause() : error);
            }
        }

        @Override
        protected Object newArray(Object old, int size, Schema schema) {
            Class<?> element = classes.get(schema.getElementType().getFullName());
            return switch (schema.getProp(CLASS_PROP)) {
                case String collection when collections.containsKey(collection) -> collections.get(collection).get();
                case String array when element != null && array.equals(element.arrayType().getName()) -> java.lang.reflect.Array.newInstance(element, size);
                case null, default -> super.newArray(old, size, schema);
            };
        }
    }
}
