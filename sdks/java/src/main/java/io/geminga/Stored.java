package io.geminga;

import io.opentelemetry.context.Context;
import java.time.Instant;

/** A message that was read without a subscription. It needs no settle. */
public final class Stored extends Message {
    private final int segment;
    private final long offset;
    private final long publishTimeMs;
    private final String parentOfBatch;

    Stored(geminga.v1.Message wire, int segment, long offset, long publishTimeMs, String parentOfBatch) {
        super(wire);
        this.segment = segment;
        this.offset = offset;
        this.publishTimeMs = publishTimeMs;
        this.parentOfBatch = parentOfBatch;
    }

    /** Returns the segment (partition) that stores it. */
    public int segment() {
        return segment;
    }

    /** Returns its offset in its segment. */
    public long offset() {
        return offset;
    }

    /** Returns the time at which the broker stored it. */
    public Instant publishTime() {
        return Instant.ofEpochMilli(publishTimeMs);
    }

    /** Returns the publisher's trace context and baggage. */
    public Context context() {
        return Tracing.extract(wire, parentOfBatch);
    }

    @Override
    public String toString() {
        return "message " + segment + ":" + offset;
    }
}
