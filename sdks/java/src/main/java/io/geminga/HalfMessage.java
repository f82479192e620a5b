package io.geminga;

import java.time.Instant;

/** An undecided message that a {@linkplain HalfProducer.Check check} is asked about. */
public final class HalfMessage extends Message {
    private final geminga.v1.HalfMessage half;

    HalfMessage(geminga.v1.HalfMessage half) {
        super(half.getMessage());
        this.half = half;
    }

    /** Returns the id that {@link HalfProducer#prepare} has returned. */
    public String id() {
        return half.getId();
    }

    /** Returns the time at which it was prepared. */
    public Instant preparedAt() {
        return Instant.ofEpochMilli(half.getPreparedAtMs());
    }

    /** Returns the principal that prepared it. */
    public String principal() {
        return half.getPrincipal();
    }

    /** Returns the number of this check, from 1. */
    public int checks() {
        return half.getChecks();
    }

    @Override
    public String toString() {
        return "half message " + id();
    }
}
