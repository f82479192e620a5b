package io.geminga;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;
import static org.junit.jupiter.api.Assertions.fail;

import java.io.IOException;
import java.net.InetAddress;
import java.net.ServerSocket;
import java.nio.file.Path;
import java.time.Duration;
import java.util.List;
import java.util.Optional;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;
import shop.Order;

class TestingTest {
    @Test
    void theFirstSettleAndAllRepliesAreRecorded() throws Exception {
        Received message = Testing.received(Message.builder().key("k").build(), 3);
        message.extend(Duration.ZERO).get();
        assertEquals(List.of("k", 3, Optional.empty()), List.of(message.keyText(), message.attempt(), Testing.outcome(message)));
        assertTrue(message.reply(Message.of("price")));
        message.release("later", Duration.ofSeconds(1)).get();
        message.accept().get();
        assertEquals(Optional.of(new Testing.Released("later", Optional.of(Duration.ofSeconds(1)))), Testing.outcome(message));
        assertEquals("price", Testing.replies(message).getFirst().text());
    }

    @Test
    void aRegistryThatDoesNotAnswerIsNoFaultOfTheValue() throws Exception {
        try (var silent = new ServerSocket(0, 1, InetAddress.ofLiteral("127.0.0.1"));
                var client = Client.builder("127.0.0.1:" + silent.getLocalPort()).openTimeout(Duration.ofMillis(1)).build()) {
            var batch = List.of(Testing.received(Message.of("not JSON")), Testing.received(Message.of(new byte[] {0, 0, 0, 0, 1})));
            client.typed("orders", ValueSerde.json(Order.class)).batchHandler(values -> fail("the handler is called")).handle(batch);
            for (Received message : batch) assertEquals(Optional.of(new Testing.GivenBack(Duration.ofSeconds(1))), Testing.outcome(message));
        }
    }

    @Test
    void aMissingExecutableIsNamed(@TempDir Path directory) {
        String error = assertThrows(IOException.class, () -> Testing.standalone().executable(directory.resolve("absent")).start()).getMessage();
        assertTrue(error.contains("absent") && error.contains("GEMINGA_EXECUTABLE"), error);
    }

    /** Starting it needs a container engine. */
    @Test
    void aContainerHasItsPortAndItsResources() {
        var container = new GemingaContainer("geminga:test").withResources("kind: Topic");
        assertEquals(List.of(8650), container.getExposedPorts());
        assertEquals("/resources.yaml", container.getEnvMap().get("GEMINGA_APPLY"));
    }
}
