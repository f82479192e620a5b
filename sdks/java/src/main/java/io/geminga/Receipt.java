package io.geminga;

import java.util.OptionalLong;

/**
 * The position of a stored message.
 *
 * @param offset empty for a duplicate whose offset the server no longer remembers
 * @param duplicate an earlier attempt of the same send had stored it
 */
public record Receipt(int segment, OptionalLong offset, boolean duplicate) {}
