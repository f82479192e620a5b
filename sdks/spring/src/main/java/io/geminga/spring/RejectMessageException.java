package io.geminga.spring;

import java.util.Objects;

/** Thrown by a listener, it makes the message, or the whole batch, a dead letter without further attempts. The listener's transaction is rolled back. */
@SuppressWarnings("serial")
public class RejectMessageException extends RuntimeException {
    /** Takes the reason that the dead letter carries. */
    public RejectMessageException(String reason) {
        super(Objects.requireNonNull(reason, "reason"));
    }
}
