/**
 * The Geminga SDK. Start with {@link io.geminga.Client}.
 *
 * <p>All types except builders are safe for concurrent use. A failed call throws a {@link io.geminga.GemingaException}, and an argument that is out of
 * range an {@link java.lang.IllegalArgumentException}. Warnings go to the {@link java.lang.System.Logger} named {@code io.geminga}.
 *
 * <p>Some calls need a library that the SDK does not depend on:
 *
 * <ul>
 *   <li>{@code ValueSerde.json}: {@code tools.jackson.core:jackson-databind}, and {@code jsonschema-generator} and {@code jsonschema-module-jackson} of
 *       {@code com.github.victools}
 *   <li>{@code ValueSerde.avro} and {@code AvroValueSerde.generic}: {@code org.apache.avro:avro}
 *   <li>{@code GemingaContainer}: {@code org.testcontainers:testcontainers}
 * </ul>
 *
 * <p>The JVM warns about native libraries and {@code sun.misc.Unsafe}, unless it starts with
 * {@code --enable-native-access=ALL-UNNAMED --sun-misc-unsafe-memory-access=allow}.
 *
 * <p>In a batch and after {@code receive}, {@code message.context().makeCurrent()} continues a message's trace. The SDK creates no spans. If your
 * {@code opentelemetry-api} has no {@code getOrNoop}, give the client a {@code meterProvider}.
 *
 * <p>The generated stubs in {@code geminga.v1} and {@code geminga.admin.v1} reach all other calls, on {@code client.channel()}.
 */
package io.geminga;
