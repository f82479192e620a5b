package io.geminga;

import geminga.v1.ReadRequest;
import geminga.v1.SubscriberOuterClass.ReadFrom;
import geminga.v1.SubscriberOuterClass.SubscriptionStart;
import java.time.Instant;

/** A place in a topic, for a reader, a peek or a seek. */
public final class TopicPosition {
    /** The oldest retained message. */
    public static final TopicPosition EARLIEST = new TopicPosition(ReadFrom.newBuilder().setAt(SubscriptionStart.SUBSCRIPTION_START_EARLIEST));
    /** The first message that is published from now on. */
    public static final TopicPosition LATEST = new TopicPosition(ReadFrom.newBuilder().setAt(SubscriptionStart.SUBSCRIPTION_START_LATEST));

    final ReadFrom wire;

    private TopicPosition(ReadFrom.Builder wire) {
        this.wire = wire.build();
    }

    /** Returns the position of this offset, in each segment. */
    public static TopicPosition offset(long offset) {
        return new TopicPosition(ReadFrom.newBuilder().setOffset(Arguments.notNegative("offset", offset)));
    }

    /** Returns the position of the first message that was published at or after this time. */
    public static TopicPosition time(Instant time) {
        return new TopicPosition(ReadFrom.newBuilder().setTimeMs(Arguments.epochMillis("time", time)));
    }

    ReadRequest.Builder asStartOf(ReadRequest.Builder request) {
        if (wire.hasOffset()) return request.setOffset(wire.getOffset());
        if (wire.hasTimeMs()) return request.setTimeMs(wire.getTimeMs());
        return request.setLatest(wire.getAt() == SubscriptionStart.SUBSCRIPTION_START_LATEST);
    }

    @Override
    public boolean equals(Object other) {
        return other instanceof TopicPosition position && wire.equals(position.wire);
    }

    @Override
    public int hashCode() {
        return wire.hashCode();
    }

    @Override
    public String toString() {
        if (wire.hasOffset()) return "offset " + wire.getOffset();
        return wire.hasTimeMs() ? Instant.ofEpochMilli(wire.getTimeMs()).toString() : equals(LATEST) ? "latest" : "earliest";
    }
}
