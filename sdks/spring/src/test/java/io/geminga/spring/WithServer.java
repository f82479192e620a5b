package io.geminga.spring;

import static java.util.concurrent.TimeUnit.SECONDS;
import static org.assertj.core.api.Assertions.assertThat;

import io.geminga.Client;
import io.geminga.DeadLetter;
import io.geminga.Message;
import io.geminga.Standalone;
import io.geminga.Stored;
import io.geminga.Testing;
import java.io.IOException;
import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.UUID;
import java.util.concurrent.BlockingQueue;
import java.util.concurrent.LinkedBlockingQueue;
import org.awaitility.Awaitility;
import org.awaitility.core.ConditionFactory;
import org.junit.jupiter.api.BeforeAll;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.Tag;
import org.springframework.boot.test.context.runner.ApplicationContextRunner;

/** Gives each test an application and the topics {@code ${in}} and {@code ${out}}, at one standalone that ends with the JVM. */
@Tag("server")
abstract class WithServer {
    record Order(long id, String customerName) {}

    /** A listener's reports to its test. */
    static final class Seen {
        private final BlockingQueue<String> lines = new LinkedBlockingQueue<>();

        void add(String line) {
            lines.add(line);
        }

        String next() throws InterruptedException {
            String line = lines.poll(30, SECONDS);
            assertThat(line).as("the listener's next call").isNotNull();
            return line;
        }
    }

    static Standalone server;

    final Client client = server.client();
    final String in = "in-" + UUID.randomUUID();
    final String out = "out-" + UUID.randomUUID();
    final Seen seen = new Seen();
    final ApplicationContextRunner application = Contexts.of(server.address()).withBean(Seen.class, () -> seen)
            .withPropertyValues("in=" + in, "out=" + out, "geminga.listener.backoff=1ms");

    @BeforeAll
    static void start() throws IOException, InterruptedException {
        if (server == null) server = Testing.standalone().start();
    }

    @BeforeEach
    void createTopics() throws InterruptedException {
        client.admin().createTopic(in, 1);
        client.admin().createTopic(out, 1);
    }

    static ConditionFactory await() {
        return Awaitility.await().atMost(Duration.ofSeconds(30));
    }

    void awaitNoBacklog() {
        await().until(() -> client.admin().backlog(in, "s") == 0);
    }

    List<String> deadLetterReasons() throws InterruptedException {
        awaitNoBacklog();
        return client.admin().listDeadLetters(in, "s", 100).stream().map(DeadLetter::reason).toList();
    }

    /** Returns all that a topic of one segment has. A last message marks the end. */
    List<Stored> stored(String topic) throws InterruptedException {
        try (var producer = client.producer(topic); var reader = client.reader(topic).open()) {
            producer.send(Message.of("end"));
            var messages = new ArrayList<Stored>();
            for (Stored next = reader.receive(); !"end".equals(next.text()); next = reader.receive()) messages.add(next);
            return messages;
        }
    }

    List<String> texts(String topic) throws InterruptedException {
        return stored(topic).stream().map(Stored::text).toList();
    }
}
