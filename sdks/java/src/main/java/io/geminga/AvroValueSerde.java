package io.geminga;

import java.io.ByteArrayOutputStream;
import java.io.IOException;
import org.apache.avro.NameValidator;
import org.apache.avro.generic.GenericData;
import org.apache.avro.generic.GenericRecord;
import org.apache.avro.io.DatumReader;
import org.apache.avro.io.DatumWriter;
import org.apache.avro.io.DecoderFactory;
import org.apache.avro.io.EncoderFactory;

/**
 * Values as Avro. The schema that a value was written with is resolved to this serde's.
 *
 * @param <T> the type of the values
 */
public final class AvroValueSerde<T> implements ValueSerde<T> {
    private final org.apache.avro.Schema schema;
    private final GenericData model;
    private final DatumWriter<T> writer;

    @SuppressWarnings("unchecked") // Avro's models return raw types.
    private AvroValueSerde(org.apache.avro.Schema schema, GenericData model) {
        this.schema = schema;
        this.model = model;
        writer = model.createDatumWriter(schema);
    }

    /**
     * Returns a serde for a generated class, a record, or a class with fields and a constructor without arguments. The last two get their schema by Avro's
     * reflection, with its annotations; an {@code Instant}, a local date or time and a {@code UUID} become logical types, with times in microseconds. The classes of
     * the type need no entry in {@code org.apache.avro.SERIALIZABLE_PACKAGES}.
     *
     * @throws IllegalArgumentException for a field that Avro would not read back as it was, such as a {@code Date}, an {@code Object} or a {@code TreeMap}
     */
    public static <T> ValueSerde<T> of(Class<T> type) {
        return AvroModel.serde(type);
    }

    /** Returns a serde for generic records with this schema. */
    public static ValueSerde<GenericRecord> generic(org.apache.avro.Schema schema) {
        if (schema.getType() != org.apache.avro.Schema.Type.RECORD) throw new IllegalArgumentException("the schema is " + schema.getType() + ": give a record");
        return with(schema, new GenericData().setFastReaderEnabled(false));
    }

    /** Returns a serde for the values that this model has for this schema. */
    public static <T> ValueSerde<T> with(org.apache.avro.Schema schema, GenericData model) {
        return new AvroValueSerde<>(schema, model);
    }

    @Override
    public Definition definition() {
        return new Definition(SchemaSource.avro(schema.toString()));
    }

    @Override
    public byte[] encode(T value) throws IOException {
        var bytes = new ByteArrayOutputStream();
        writer.write(value, EncoderFactory.get().directBinaryEncoder(bytes, null));
        return bytes.toByteArray();
    }

    @Override
    public Decoder<T> decoder(Written written) {
        if (written == null) throw new IllegalArgumentException("it names no schema, which Avro needs");
        String text = written.textOf("AVRO");
        // The registry has accepted it, and a writer's defaults are never used.
        var parser = new org.apache.avro.Schema.Parser(NameValidator.NO_VALIDATION).setValidateDefaults(false);
        for (SchemaSource reference : written.references()) parser.parse(reference.text());
        org.apache.avro.Schema actual = parser.parse(text);
        checkName(actual);
        @SuppressWarnings("unchecked") // As above.
        DatumReader<T> reader = model.createDatumReader(actual, schema);
        return data -> reader.read(null, DecoderFactory.get().binaryDecoder(data, null));
    }

    /** The library compares only fields, so it would fill a record of another type with the reader's defaults. */
    private void checkName(org.apache.avro.Schema actual) {
        if (actual.getType() != org.apache.avro.Schema.Type.RECORD || schema.getType() != org.apache.avro.Schema.Type.RECORD) return;
        String name = actual.getName();
        if (name.equals(schema.getName()) || schema.getAliases().stream().anyMatch(alias -> alias.equals(name) || alias.endsWith("." + name))) return;
        throw new IllegalArgumentException("its type is " + name + ", not " + schema.getName());
    }

    @Override
    public boolean needsReferences() {
        return true;
    }
}
