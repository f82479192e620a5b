package io.geminga;

/** The answer of a {@linkplain HalfProducer.Check check}. */
public enum Decision {
    /** The local transaction has committed. */
    COMMIT,
    /** The local transaction has not committed, and never will. */
    ROLLBACK,
    /** Ask again later. */
    UNKNOWN
}
