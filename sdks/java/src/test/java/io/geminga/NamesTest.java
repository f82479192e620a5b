package io.geminga;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.ArrayList;
import java.util.List;
import java.util.Set;
import org.junit.jupiter.api.Test;

/** A new public type breaks a program that imports {@code io.geminga.*} beside another package, and uses that package's type of the same name. */
class NamesTest {
    private static final Set<String> RELEASED = Set.of("Client", "Consumer", "GemingaException", "Handler", "Message", "Producer", "Reason", "Receipt",
            "Received", "Retry", "Subscription", "Transaction", "Worker");
    private static final List<String> USUAL = List.of("java.lang", "java.io", "java.net", "java.nio.file", "java.sql", "java.time", "java.util",
            "java.util.concurrent", "java.util.function", "java.util.stream", "org.apache.avro", "org.apache.kafka.clients.admin",
            "org.apache.kafka.clients.consumer", "org.apache.kafka.clients.producer", "org.apache.kafka.common", "org.apache.kafka.common.serialization");

    @Test
    void noNewTypeHasTheNameOfOneInAUsualPackage() throws IOException {
        assertTrue(exists("java.io.Reader") && exists("org.apache.avro.Schema"));
        var clashes = new ArrayList<String>();
        try (var files = Files.list(Path.of(System.getProperty("checkout"), "sdks/java/src/main/java/io/geminga"))) {
            for (Path file : files.toList()) {
                String name = file.getFileName().toString().replace(".java", "");
                if (RELEASED.contains(name) || !Files.readString(file).contains("\npublic ")) continue;
                clashes.addAll(USUAL.stream().map(other -> other + "." + name).filter(NamesTest::exists).toList());
            }
        }
        assertEquals(List.of(), clashes);
    }

    private static boolean exists(String type) {
        return ClassLoader.getSystemResource(type.replace('.', '/') + ".class") != null;
    }
}
