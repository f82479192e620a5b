package io.geminga;

/**
 * The application's work on a typed value. It ends as a {@link Handler} does.
 *
 * @param <T> the type of the values
 */
@FunctionalInterface
public interface TypedHandler<T> {
    /** Processes a value. Its message has the key, the headers and the settles. */
    void handle(T value, Received message) throws Exception;
}
