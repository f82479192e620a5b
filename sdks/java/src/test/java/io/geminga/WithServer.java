package io.geminga;

import static org.junit.jupiter.api.Assumptions.assumeTrue;

import java.io.IOException;
import java.util.UUID;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.BeforeAll;
import org.junit.jupiter.api.Tag;

/** Gives each test a client, a topic's name and a shared subscription, at one standalone that ends with the JVM. {@code scripts/sdks/java test} runs them. */
@Tag("server")
abstract class WithServer {
    static String address;

    final Client client = Client.builder(address).build();
    final String topic = UUID.randomUUID().toString();
    final Subscription queue = client.subscription(topic, "s").type(Subscription.Type.SHARED).start(Subscription.Start.EARLIEST);

    @BeforeAll
    static void start() throws IOException, InterruptedException {
        assumeTrue(System.getenv("GEMINGA_PACKAGE") != null, "only scripts/sdks/java test has a server");
        if (address == null) address = Testing.standalone().start().address();
    }

    @AfterEach
    void close() {
        client.close();
    }

    /** Sends the dead letters of the queue to this consumer. Call it before the queue is opened. */
    Consumer deadLetters() throws InterruptedException {
        queue.deadLetterTopic(topic + "-dead");
        return client.subscription(topic + "-dead", "s").type(Subscription.Type.EXCLUSIVE).start(Subscription.Start.EARLIEST).consumer();
    }
}
