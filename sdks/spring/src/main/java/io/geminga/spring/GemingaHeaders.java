package io.geminga.spring;

/** Names by which a listener's {@code @Header} parameter gets the facts of a message that are not among its headers. */
public final class GemingaHeaders {
    /** The key: bytes, text, or a type to which Spring converts text. */
    public static final String KEY = "geminga_key";
    /** The topic's full name. */
    public static final String TOPIC = "geminga_topic";
    /** The segment (partition), an {@code int}. */
    public static final String SEGMENT = "geminga_segment";
    /** The offset in the segment, a {@code long}. */
    public static final String OFFSET = "geminga_offset";
    /** The number of this attempt, an {@code int} from 1. */
    public static final String ATTEMPT = "geminga_attempt";
    /** The {@code Instant} at which the broker stored the message. */
    public static final String PUBLISH_TIME = "geminga_publishTime";

    private GemingaHeaders() {}
}
