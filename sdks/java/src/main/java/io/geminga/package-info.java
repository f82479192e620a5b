/**
 * The Geminga SDK. Start with {@link io.geminga.Client}.
 *
 * <p>All types except builders are safe for concurrent use. A failed call throws a {@link io.geminga.GemingaException}, and an argument that is out of
 * range an {@link java.lang.IllegalArgumentException}. Warnings go to the {@link java.lang.System.Logger} named {@code io.geminga}.
 */
package io.geminga;
