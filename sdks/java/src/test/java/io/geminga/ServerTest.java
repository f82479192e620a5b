package io.geminga;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import io.geminga.GemingaException.Closed;
import io.geminga.GemingaException.Refused;
import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.Optional;
import java.util.OptionalLong;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.Semaphore;
import java.util.regex.Pattern;
import java.util.stream.Collectors;
import java.util.stream.Stream;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;

/** The behaviour that is particular to Java, and the manual's examples. */
class ServerTest extends WithServer {
    @TempDir static Path directory;

    private static List<String> all(String pattern, String text) {
        return Pattern.compile(pattern).matcher(text).results().map(found -> found.group(1)).toList();
    }

    /** The blocks of the SDK's page, and then those of the pages that all SDKs share. */
    private static List<String> examples() throws IOException {
        Path docs = Path.of(System.getProperty("checkout"), "docs");
        var pages = new ArrayList<Path>();
        for (String name : List.of("java", "queues", "requests", "schemas", "transactional-messages")) pages.add(docs.resolve("clients/" + name + ".md"));
        try (var guides = Files.list(docs.resolve("guides"))) {
            pages.addAll(guides.sorted().toList());
        }
        var examples = new ArrayList<String>();
        for (Path page : pages) examples.addAll(blocks(page));
        return examples;
    }

    private static List<String> blocks(Path page) throws IOException {
        return all("(?s)```java\n(.*?)```", Files.readString(page).replace("http://127.0.0.1:8650", address));
    }

    /** The first program, which goes on with the fragments that run until SIGTERM, or with the others. */
    private static String program(boolean isService) throws IOException {
        List<String> examples = examples();
        String fragments = examples.stream().skip(1).filter(block -> block.contains("SIGTERM") == isService).collect(Collectors.joining("}{\n", "{\n", "}"));
        String imports = "(?m)^(import .*)";
        return "import java.time.Duration; import java.util.concurrent.CompletableFuture;" + String.join("\n", all(imports, fragments))
                + examples.getFirst().replaceFirst("(\\s*}){3}\\s*$", "\n") + fragments.replaceAll(imports, "") + "}}}";
    }

    private static Process run(String source) throws IOException {
        return run(source, System.getProperty("java.class.path"));
    }

    private static Process run(String source, String classPath) throws IOException {
        Path file = Files.writeString(Files.createTempFile(directory, "Example", ".java"), source);
        return new ProcessBuilder("java", "-XX:TieredStopAtLevel=1", "-cp", classPath, file.toString())
                .directory(directory.toFile()).redirectError(ProcessBuilder.Redirect.INHERIT).start();
    }

    @Test
    void thePagesExamplesPrintWhatTheySay() throws Exception {
        String source = program(false);
        Process program = run(source);
        try {
            assertEquals(0, program.waitFor());
            assertEquals(all("// prints: (.*)", source), program.inputReader().lines().toList());
        } finally {
            program.destroyForcibly();
        }
    }

    @Test
    void theReadmesProgramRunsWithoutTheOptionalLibrariesAndASerdeNamesItsOwn() throws Exception {
        String source = blocks(Path.of(System.getProperty("checkout"), "sdks/java/README.md")).getFirst().replace("\"orders\"", "\"" + topic + "\"")
                .replaceFirst("(\\s*}){3}\\s*$", """

                        for (Runnable serde : new Runnable[] {() -> ValueSerde.json(String.class), () -> ValueSerde.avro(String.class)}) {
                            try { serde.run(); } catch (IllegalStateException error) { System.out.println(error.getMessage()); }
                        }}}}""");
        Process program = run(source, System.getenv("GEMINGA_PACKAGE") + "/*");
        try {
            assertEquals(0, program.waitFor());
            String output = program.inputReader().lines().collect(Collectors.joining("|"));
            assertTrue(output.matches("hello[|].*jackson-databind.*[|].*org.apache.avro:avro"), output);
        } finally {
            program.destroyForcibly();
        }
    }

    @Test
    void thePagesServiceFinishesItsJobOnSigterm() throws Exception {
        var jobs = client.subscription("jobs", "workers").create(Subscription.Type.SHARED, Subscription.Start.EARLIEST);
        jobs.consumer().close();
        var producer = client.producer("jobs");
        producer.send(Message.of("first"));
        Process program = run(program(true));
        try {
            assertEquals("hello", program.inputReader().readLine());
            assertEquals("started first", program.inputReader().readLine());
            program.toHandle().destroy();
            assertEquals("finished first", program.inputReader().readLine());
            program.waitFor();
        } finally {
            program.destroyForcibly();
        }
        producer.send(Message.of("marker"));
        assertEquals("marker", jobs.consumer().receive().text());
    }

    @Test
    void aHandlerBeyondTheStopTimeoutIsInterruptedWithoutCountingAnAttempt() throws Exception {
        client.producer(topic).send(Message.of("slow"));
        var events = new Semaphore(0);
        var worker = queue.stopTimeout(Duration.ZERO).worker(1, message -> {
            events.release();
            try {
                new Semaphore(0).acquire();
            } finally {
                events.release();
            }
        });
        events.acquire();
        worker.close();
        events.acquire();
        assertEquals(1, queue.consumer().receive().attempt());
    }

    @Test
    void anOverdueHandlersTransactionIsAbortedWhileTheHandlerHangs() throws Exception {
        var letters = client.subscription(topic + "-dead", "s").create(Subscription.Type.SHARED, Subscription.Start.EARLIEST).consumer();
        var transaction = client.transaction().begin();
        var over = new Semaphore(0);
        queue.attemptsMax(1).deadLetterTopic(topic + "-dead").processingTimeMax(Duration.ofSeconds(1)).worker(2, message -> {
            transaction.accept(message);
            over.acquireUninterruptibly();
        });
        try {
            client.producer(topic).send(Message.of("hangs"));
            String reason = letters.receive().header("geminga-reason").orElseThrow();
            assertTrue(reason.contains("did not finish within 1 s"), reason);
        } finally {
            over.release();
        }
        assertTrue(assertThrows(Refused.class, transaction::commit).is(Reason.TXN_ABORTED));
    }

    @Test
    void aHandlerThatIgnoresItsInterruptEndsTheProcess() throws Exception {
        client.producer(topic).send(Message.of("hangs"));
        queue.consumer().close();
        Process program = run("""
                import java.time.Duration;

                public class Hangs {
                    public static void main(String[] args) throws Exception {
                        var worker = io.geminga.Client.builder("%s").build().subscription("%s", "s")
                                .processingTimeMax(Duration.ofMillis(100)).stopTimeout(Duration.ZERO)
                                .worker(1, message -> new java.util.concurrent.Semaphore(0).acquireUninterruptibly());
                        try {
                            worker.await();
                        } catch (io.geminga.GemingaException error) {
                            System.out.println(error.getMessage());
                        }
                    }
                }
                """.formatted(address, topic));
        try {
            program.waitFor();
            String error = String.valueOf(program.inputReader().readLine());
            assertTrue(error.matches(".*offset 0.*restart.*"), error);
        } finally {
            program.destroyForcibly();
        }
    }

    @Test
    void aThreadThatAHandlerStartsIsNoDaemon() throws Exception {
        var isDaemon = new CompletableFuture<Boolean>();
        client.producer(topic).send(Message.of("a"));
        queue.worker(1, message -> isDaemon.complete(new Thread(() -> {}).isDaemon()));
        assertEquals(false, isDaemon.get());
    }

    @Test
    void closingTheClientReportsAFailedSendThatNobodyObserved() throws Exception {
        var producer = client.producer(topic);
        var tooLarge = Message.of(new byte[6 << 20]);
        assertThrows(Refused.class, () -> producer.send(tooLarge));
        producer.flush();
        producer.sendAsync(tooLarge);
        assertTrue(assertThrows(Refused.class, client::close).is(Reason.MESSAGE_TOO_LARGE));
    }

    @Test
    void theErrorOfAHandlerInATransactionIsTheDeadLettersReason() throws Exception {
        client.producer(topic).send(Message.of("a"));
        var letters = client.subscription(topic + "-dead", "s").create(Subscription.Type.SHARED, Subscription.Start.EARLIEST).consumer();
        queue.attemptsMax(1).deadLetterTopic(topic + "-dead").worker(1, input -> {
            try (var txn = client.transaction().begin()) {
                txn.accept(input);
                throw new IOException("no such customer");
            }
        });
        assertEquals("java.io.IOException: no such customer", letters.receive().header("geminga-reason").orElseThrow());
    }

    @Test
    void aWorkerSurvivesErrorsAndInterruptsAndItsHandlerMayCloseIt() throws Exception {
        var worker = new CompletableFuture<Worker>();
        worker.complete(queue.worker(1, message -> {
            Thread.currentThread().interrupt();
            if (message.attempt() == 1) throw new StackOverflowError("expected by the test");
            worker.join().close();
        }));
        client.producer(topic).send(Message.of("a"));
        worker.get().await();
    }

    @Test
    void pollingWorksAndAnInterruptedReceiveLosesNothing() throws Exception {
        var consumer = queue.consumer();
        client.producer(topic).send(Message.of("a"));
        Thread.currentThread().interrupt();
        assertThrows(InterruptedException.class, () -> consumer.receiveBatch(2, Duration.ofDays(1)));
        Optional<Received> message = Optional.empty();
        while (message.isEmpty()) message = consumer.receive(Duration.ZERO);
        assertEquals(1, message.get().attempt());
    }

    @Test
    void aMessageWhoseDeliveryLeavesOutItsHandleIsAccepted() throws Exception {
        var consumer = queue.consumer();
        var producer = client.producer(topic);
        for (boolean isShort : List.of(false, true)) {
            producer.send(Message.builder().key("k").build());
            Received message = consumer.receive();
            assertEquals(isShort, message.job.delivery.getSameHandle());
            message.accept().get();
        }
    }

    @Test
    void closingTheClientFlushesAlsoWithLittleMemory() throws Exception {
        var producer = client.producer(topic, new Producer.Options(Duration.ofMinutes(2), 2_000));
        var results = Stream.generate(() -> producer.sendAsync(Message.of("a"))).limit(50).toList();
        client.close();
        assertEquals(OptionalLong.of(49), results.get(49).getNow(null).offset());
        assertThrows(Closed.class, () -> producer.send(Message.of("late")));
        assertThrows(Closed.class, queue::consumer);
    }

    @Test
    void aFailedSendPreventsTheCommitAndTheDeadLetterSaysWhy() throws Exception {
        var producer = client.producer(topic);
        producer.send(Message.of("a"));
        var letters = client.subscription(topic + "-dead", "s").create(Subscription.Type.SHARED, Subscription.Start.EARLIEST).consumer();
        queue.attemptsMax(1).deadLetterTopic(topic + "-dead").worker(1, input -> {
            try (var txn = client.transaction().begin()) {
                txn.accept(input);
                txn.send(producer, Message.of(new byte[6 << 20]));
                txn.commit();
            }
        });
        String reason = letters.receive().header("geminga-reason").orElseThrow();
        assertTrue(reason.contains("MESSAGE_TOO_LARGE"), reason);
    }
}
