package io.geminga;

/**
 * One message of a typed batch.
 *
 * @param <T> the type of the value
 * @param value the decoded value
 * @param message its message
 */
public record Decoded<T>(T value, Received message) {}
