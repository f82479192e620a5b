package io.geminga;

import geminga.admin.v1.ConsoleOuterClass;
import java.time.Instant;
import java.util.Collection;
import java.util.function.Predicate;

/** Selects dead letters, as in {@code new DeadLetterFilter().withKey("k")}. It is immutable: each condition returns a narrower filter, and may be given once. */
public final class DeadLetterFilter {
    final ConsoleOuterClass.DeadLetterFilter wire;

    /** Makes a filter without a condition. A replay and a discard need at least one. */
    public DeadLetterFilter() {
        this(ConsoleOuterClass.DeadLetterFilter.newBuilder());
    }

    private DeadLetterFilter(ConsoleOuterClass.DeadLetterFilter.Builder conditions) {
        wire = conditions.build();
    }

    /** Selects those with these ids: from 1 to 1,000 of them. */
    public DeadLetterFilter withIds(Collection<String> ids) {
        // None would select all.
        Arguments.within("the number of ids", ids.size(), 1, 1_000);
        return new DeadLetterFilter(filter("withIds", it -> it.getIdsCount() > 0).addAllIds(ids));
    }

    /** Selects those with this key. */
    public DeadLetterFilter withKey(String key) {
        return new DeadLetterFilter(filter("withKey", it -> it.hasKey()).setKey(key));
    }

    /** Selects those with this header. */
    public DeadLetterFilter withHeader(String name, String value) {
        return new DeadLetterFilter(filter("withHeader", it -> it.hasHeaderValue()).setHeader(text("name", name)).setHeaderValue(value));
    }

    /** Selects those whose reason contains this text. */
    public DeadLetterFilter withReason(String part) {
        return new DeadLetterFilter(filter("withReason", it -> !it.getReason().isEmpty()).setReason(text("part", part)));
    }

    /** Selects those that became dead letters at or after this time. */
    public DeadLetterFilter since(Instant time) {
        return new DeadLetterFilter(filter("since", it -> it.hasSinceMs()).setSinceMs(Arguments.epochMillis("since", time)));
    }

    /** Selects those that became dead letters before this time. */
    public DeadLetterFilter until(Instant time) {
        return new DeadLetterFilter(filter("until", it -> it.hasUntilMs()).setUntilMs(Arguments.epochMillis("until", time)));
    }

    /** Conditions that an application has left out by mistake must not select all dead letters. */
    ConsoleOuterClass.DeadLetterFilter withSomeCondition() {
        if (wire.equals(ConsoleOuterClass.DeadLetterFilter.getDefaultInstance())) {
            throw new IllegalArgumentException("the filter has no condition: give it one, or pass no filter to take all dead letters");
        }
        return wire;
    }

    private static String text(String name, String value) {
        if (value.isEmpty()) throw new IllegalArgumentException(name + " is empty, which would select all dead letters");
        return value;
    }

    /** A second condition of a kind would replace the first, so a discard would take letters that the first leaves out. */
    private ConsoleOuterClass.DeadLetterFilter.Builder filter(String condition, Predicate<ConsoleOuterClass.DeadLetterFilter> isGiven) {
        if (isGiven.test(wire)) {
            throw new IllegalStateException("the filter has " + condition + " already: give each condition once, or list the letters and choose their ids");
        }
        return wire.toBuilder();
    }
}
