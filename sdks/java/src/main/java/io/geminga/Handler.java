package io.geminga;

/**
 * The application's work. Returning accepts the input. Throwing counts a failed attempt, after which it is redelivered with a backoff.
 *
 * @param <T> a message, or a batch
 */
@FunctionalInterface
public interface Handler<T> {
    /** Processes the input. */
    void handle(T input) throws Exception;
}
