package io.geminga;

import static java.nio.charset.StandardCharsets.UTF_8;

import com.google.protobuf.ByteString;
import geminga.v1.Common.Header;
import java.time.Duration;
import java.time.Instant;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.stream.Stream;

/** An immutable message. Its key and its value may be null, which differs from empty. Text is UTF-8. */
public sealed class Message permits HalfMessage, Received, Stored {
    final geminga.v1.Message wire;

    Message(geminga.v1.Message wire) {
        this.wire = wire;
    }

    /** Returns a message with this text, and nothing else. */
    public static Message of(String value) {
        return builder().value(value).build();
    }

    /** Returns a message with this value, and nothing else. */
    public static Message of(byte[] value) {
        return builder().value(value).build();
    }

    /** Returns a builder for an empty message. */
    public static Builder builder() {
        return new Builder(geminga.v1.Message.newBuilder());
    }

    /** Returns a builder that begins with this message's key, value, headers and times. */
    public Builder toBuilder() {
        return new Builder(wire.toBuilder());
    }

    /** Returns a copy of the key, or null. */
    public byte[] key() {
        return wire.hasKey() ? wire.getKey().toByteArray() : null;
    }

    /** Returns the key as text, or null. */
    public String keyText() {
        return wire.hasKey() ? wire.getKey().toStringUtf8() : null;
    }

    /** Returns a copy of the value, or null. */
    public byte[] value() {
        return wire.hasValue() ? wire.getValue().toByteArray() : null;
    }

    /** Returns the value as text, or null. */
    public String text() {
        return wire.hasValue() ? wire.getValue().toStringUtf8() : null;
    }

    /** Returns the first header of this name, if it is text. */
    public Optional<String> header(String name) {
        return Optional.ofNullable(wire.getHeadersOrDefault(name, null));
    }

    /** Returns a copy of all headers. A name may repeat. */
    public List<Map.Entry<String, byte[]>> headers() {
        return Stream.concat(
                wire.getHeadersMap().entrySet().stream().map(header -> Map.entry(header.getKey(), header.getValue().getBytes(UTF_8))),
                wire.getOtherHeadersList().stream().map(header -> Map.entry(header.getName(), header.getValue().toByteArray()))).toList();
    }

    /** Returns the time that the application has set. */
    public Optional<Instant> eventTime() {
        return wire.hasEventTimeMs() ? Optional.of(Instant.ofEpochMilli(wire.getEventTimeMs())) : Optional.empty();
    }

    /** Returns the earliest time of its delivery. */
    public Optional<Instant> deliverAt() {
        return wire.hasDeliverAtMs() ? Optional.of(Instant.ofEpochMilli(wire.getDeliverAtMs())) : Optional.empty();
    }

    /** Returns the priority, by default 0. */
    public int priority() {
        return wire.getPriority();
    }

    /** Returns the time to live. */
    public Optional<Duration> ttl() {
        return wire.hasTtlMs() ? Optional.of(Duration.ofMillis(wire.getTtlMs())) : Optional.empty();
    }

    /** Builds a message. It copies the arrays that it gets. */
    public static final class Builder {
        private final geminga.v1.Message.Builder wire;

        private Builder(geminga.v1.Message.Builder wire) {
            this.wire = wire;
        }

        /** Messages of one key keep their order. */
        public Builder key(byte[] key) {
            if (key == null) wire.clearKey();
            else wire.setKey(ByteString.copyFrom(key));
            return this;
        }

        /** Sets a key of text. */
        public Builder key(String key) {
            return key(key == null ? null : key.getBytes(UTF_8));
        }

        /** Sets the value. Null makes a tombstone. */
        public Builder value(byte[] value) {
            if (value == null) wire.clearValue();
            else wire.setValue(ByteString.copyFrom(value));
            return this;
        }

        /** Sets a value of text. */
        public Builder value(String value) {
            return value(value == null ? null : value.getBytes(UTF_8));
        }

        /** Adds a header, also if there is one of this name. */
        public Builder header(String name, byte[] value) {
            var bytes = ByteString.copyFrom(value);
            boolean repeats = wire.containsHeaders(name) || wire.getOtherHeadersList().stream().anyMatch(other -> other.getName().equals(name));
            if (repeats || !bytes.isValidUtf8()) wire.addOtherHeaders(Header.newBuilder().setName(name).setValue(bytes));
            else wire.putHeaders(name, bytes.toStringUtf8());
            return this;
        }

        /** Adds a header of text. */
        public Builder header(String name, String value) {
            return header(name, value.getBytes(UTF_8));
        }

        /** Sets the subject that filters match, such as {@code order.paid}. */
        public Builder subject(String subject) {
            wire.putHeaders("geminga-subject", subject);
            return this;
        }

        /** Sets the time of the event that the message is about. */
        public Builder eventTime(Instant time) {
            wire.setEventTimeMs(Arguments.epochMillis("eventTime", time));
            return this;
        }

        /** Shared and key-shared subscriptions do not get the message before this time. */
        public Builder deliverAt(Instant time) {
            wire.setDeliverAtMs(Arguments.epochMillis("deliverAt", time));
            return this;
        }

        /** Sets a priority from 0 to 31. A subscription with priorities delivers the highest first. */
        public Builder priority(int priority) {
            wire.setPriority(Arguments.within("priority", priority, 0, 31));
            return this;
        }

        /** No handler starts on the message after this time to live. */
        public Builder ttl(Duration ttl) {
            wire.setTtlMs(Arguments.millis("ttl", ttl));
            return this;
        }

        /** Returns the message. */
        public Message build() {
            return new Message(wire.build());
        }
    }
}
