package io.geminga;

import java.time.Duration;
import java.util.Map;

/** A failed call. The subclass gives its outcome. */
@SuppressWarnings("serial")
public abstract sealed class GemingaException extends RuntimeException {
    /** Whether the call may be repeated. */
    private final Retry retry;

    private GemingaException(String message, Retry retry, Throwable cause) {
        super(message, cause);
        this.retry = retry;
    }

    /** Returns whether the call may be repeated. */
    public Retry retry() {
        return retry;
    }

    /** Returns whether this is a refusal for that reason. */
    public boolean is(Reason reason) {
        return this instanceof Refused refused && refused.reason == reason;
    }

    /** Returns a copy with a longer message. */
    GemingaException withNote(String note) {
        String text = getMessage() + " (" + note + ")";
        if (this instanceof Refused refused) return new Refused(refused, text);
        if (this instanceof Unavailable) return new Unavailable(text, this);
        if (this instanceof NotSent) return new NotSent(text, this);
        return this instanceof Indeterminate ? new Indeterminate(text, this) : new Closed(text, this);
    }

    /** The server refused the call, or the SDK did in its place. */
    public static sealed class Refused extends GemingaException {
        /** The cause of the refusal. */
        private final Reason reason;
        /** The facts that the server gave with it. */
        private final Map<String, String> details;
        /** The pause that the server asks for. */
        private final Duration retryAfter;

        Refused(Reason reason, String message) {
            this(reason, message, reason.retry, Map.of(), Duration.ZERO);
        }

        Refused(Reason reason, String message, Retry retry, Map<String, String> details, Duration retryAfter) {
            super(reason + ": " + message, retry, null);
            this.reason = reason;
            this.details = Map.copyOf(details);
            this.retryAfter = retryAfter;
        }

        private Refused(Refused original, String message) {
            super(message, original.retry(), original);
            reason = original.reason;
            details = original.details;
            retryAfter = original.retryAfter;
        }

        private Refused(String damage, Throwable cause) {
            super(damage, Retry.NEVER, cause);
            reason = Reason.READ_DAMAGED;
            details = Map.of();
            retryAfter = Duration.ZERO;
        }

        /** Returns the reason, which {@code geminga explain} describes. */
        public Reason reason() {
            return reason;
        }

        /** Returns the facts that came with the refusal, such as a limit. */
        public Map<String, String> details() {
            return details;
        }

        /** Returns the pause that the server suggests, or zero. */
        public Duration retryAfter() {
            return retryAfter;
        }
    }

    /** A message is damaged, and another attempt would fail too. Its reason is {@link Reason#READ_DAMAGED}. */
    public static sealed class Damaged extends Refused {
        Damaged(String message, Throwable cause) {
            super(Errors.printable(message), cause);
        }
    }

    /** The value of a message cannot be decoded. */
    public static final class Undecodable extends Damaged {
        Undecodable(String message, Throwable cause) {
            super(message, cause);
        }
    }

    /** No server could be reached, and nothing happened. */
    public static final class Unavailable extends GemingaException {
        Unavailable(String message, Throwable cause) {
            super(message, Retry.SAFE, cause);
        }
    }

    /** The message is not stored, and will not be. The cause, if any, is the last attempt's error. */
    public static final class NotSent extends GemingaException {
        NotSent(String message, Throwable cause) {
            super(message, Retry.SAFE, cause);
        }
    }

    /** No answer came, so the call may or may not have taken effect. */
    public static final class Indeterminate extends GemingaException {
        Indeterminate(String message, Throwable cause) {
            super(message, Retry.SAME_SEQUENCE, cause);
        }
    }

    /** The consumer no longer holds the message. It is redelivered unless it was settled. */
    public static final class NotHeld extends GemingaException {
        NotHeld() {
            super("the message was settled or revoked; an unsettled one is redelivered", Retry.NEVER, null);
        }
    }

    /** The client, producer, consumer or transaction has ended. */
    public static final class Closed extends GemingaException {
        Closed(String what) {
            this("the " + what + " has ended", null);
        }

        private Closed(String message, Throwable cause) {
            super(message, Retry.NEVER, cause);
        }
    }
}
