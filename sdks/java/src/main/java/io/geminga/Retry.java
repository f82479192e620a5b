package io.geminga;

/** Whether a failed call may be repeated. */
public enum Retry {
    /** Nothing happened, and the call may succeed after a pause. */
    SAFE,
    /** The same call would fail again. */
    NEVER,
    /** The call may have taken effect, so a repeat may take effect twice. */
    SAME_SEQUENCE
}
