package io.geminga;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertInstanceOf;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import io.geminga.GemingaException.Indeterminate;
import io.geminga.GemingaException.Unavailable;
import io.grpc.Status;
import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.security.KeyPairGenerator;
import java.time.Duration;
import java.util.Arrays;
import java.util.Base64;
import java.util.List;
import java.util.Map;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.function.Executable;
import org.junit.jupiter.api.io.TempDir;

class InputTest {
    @TempDir Path directory;

    private static void refuses(String part, Executable call) {
        String text = assertThrows(IllegalArgumentException.class, call).getMessage();
        assertTrue(text.contains(part) && !text.contains("secret"), text);
    }

    @Test
    void addressesAreCompletedOrRefused() {
        assertEquals("http://my_broker:8650", Arguments.server("my_broker").toString());
        assertEquals("https://[::1]:8650", Arguments.server("https://[::1]/").toString());
        for (String wrong : List.of("", "a,", "kafka://a", "a:99999", "a b", "http://a/path", "http://user:secret@a", "/a://b", "a:b://c")) {
            refuses("HOST:PORT", () -> Client.builder(wrong));
        }
        refuses("https://", () -> Client.builder("https://a,b").build());
        refuses("https://", () -> Client.builder("a").caFile(directory).build());
    }

    @Test
    void badCredentialsAreRefusedWithoutTheirContent() throws IOException {
        var builder = Client.builder("https://localhost");
        Path words = Files.writeString(directory.resolve("words"), "secret words");
        refuses("one word", () -> builder.tokenFile(words));
        refuses("cannot read", () -> builder.tokenFile(directory.resolve("missing")));
        refuses("1 MiB", () -> builder.tokenFile(Files.write(directory.resolve("large"), new byte[2 << 20])));
        refuses("no certificate", () -> builder.caFile(words).build());
    }

    @Test
    void keysInTheOlderFormsAreRead() throws Exception {
        for (String algorithm : List.of("RSA", "EC")) {
            var generator = KeyPairGenerator.getInstance(algorithm);
            generator.initialize(algorithm.equals("RSA") ? 1_024 : 256);
            var pair = generator.generateKeyPair();
            byte[] whole = pair.getPrivate().getEncoded();
            String inner = Base64.getMimeEncoder().encodeToString(Arrays.copyOfRange(whole, algorithm.equals("RSA") ? 26 : 28, whole.length));
            Path file = Files.writeString(directory.resolve("key"), "-----BEGIN %1$s PRIVATE KEY-----\n%2$s\n-----END %1$s PRIVATE KEY-----".formatted(algorithm, inner));
            assertEquals(pair.getPrivate(), Credentials.privateKey(file, pair.getPublic()));
        }
    }

    @Test
    void durationsNeitherVanishNorOverflow() {
        assertEquals(1, Arguments.millis("time", Duration.ofNanos(1)));
        assertEquals(Tasks.FOREVER.toMillis(), Arguments.millis("time", Duration.ofSeconds(Long.MAX_VALUE)));
        refuses("ttl", () -> Message.builder().ttl(Duration.ofMillis(-1)));
    }

    @Test
    void transportErrorsSayWhetherTheCallMayHaveArrived() {
        assertInstanceOf(Unavailable.class, Errors.of(Status.UNAVAILABLE, null, "a", false));
        assertInstanceOf(Indeterminate.class, Errors.of(Status.UNAVAILABLE, null, "a", true));
        assertTrue(Errors.isTooOld(Errors.of(Status.UNIMPLEMENTED, null, "a", true)));
        assertEquals("UNRECOGNIZED: NEW: a b", Errors.refusal("NEW", "a\nb", Retry.SAFE, Map.of(), 0).getMessage());
    }
}
