package io.geminga;

import java.util.Optional;

/** The serde of {@link ValueSerde#optional}. */
record OptionalValueSerde<T>(ValueSerde<T> inner) implements ValueSerde<Optional<T>> {
    @Override
    public Definition definition() {
        return inner.definition();
    }

    @Override
    public byte[] encode(Optional<T> value) throws Exception {
        return value.isEmpty() ? null : inner.encode(value.get());
    }

    @Override
    public Decoder<Optional<T>> decoder(Written written) throws Exception {
        Decoder<T> decoder = inner.decoder(written);
        return data -> Optional.ofNullable(decoder.decode(data));
    }

    @Override
    public Optional<Optional<T>> tombstone() {
        return Optional.of(Optional.empty());
    }

    @Override
    public boolean needsReferences() {
        return inner.needsReferences();
    }
}
