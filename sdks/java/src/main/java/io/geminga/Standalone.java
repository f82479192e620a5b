package io.geminga;

import static java.nio.charset.StandardCharsets.UTF_8;
import static java.util.concurrent.TimeUnit.MILLISECONDS;

import java.io.IOException;
import java.io.UncheckedIOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.ArrayList;
import java.util.Comparator;
import java.util.List;
import java.util.Objects;
import java.util.regex.Pattern;

/**
 * A server in a child process, for a test: on free loopback ports, with a temporary directory. It serves the SDKs and REST. Closing it, or the JVM's exit, stops
 * it and deletes its data.
 */
public final class Standalone implements AutoCloseable {
    private static final long START_TIMEOUT_MS = 60_000;
    private static final long LOOK_EVERY_MS = 10;
    /** An error quotes this many lines from the end of the log. */
    private static final int QUOTED_LINES = 20;
    private static final Pattern READY = Pattern.compile("\"listen\":\"([^\"]+)\"");
    /** The server chooses its ports itself, so no other process can take them first. */
    private static final List<String> LISTENERS = List.of("--listen", "127.0.0.1:0", "--health-listen", "127.0.0.1:0",
            "--kafka-listen", "off", "--pulsar-listen", "off", "--amqp-listen", "off", "--rocketmq-listen", "off");

    /** Builds servers. They inherit no {@code GEMINGA_} variable. */
    public static final class Builder {
        private String executable;
        private String resources;

        Builder() {
            String named = System.getenv("GEMINGA_EXECUTABLE");
            executable = named == null || named.isEmpty() ? "geminga" : named;
        }

        /** Replaces the file that {@code GEMINGA_EXECUTABLE} names, or else {@code geminga} on the {@code PATH}. */
        public Builder executable(Path file) {
            executable = file.toString();
            return this;
        }

        /** Sets topics, subscriptions and schemas to create first: the text of a file for {@code geminga apply}. */
        public Builder resources(String yaml) {
            resources = Objects.requireNonNull(yaml, "yaml");
            return this;
        }

        /**
         * Starts the server, and returns when it is ready.
         *
         * @throws IOException if the executable cannot be started. Or the server has ended, or is not ready after a minute: the message quotes its log
         */
        public Standalone start() throws IOException, InterruptedException {
            var server = new Standalone(Files.createTempDirectory("geminga-"));
            try {
                server.start(executable, resources);
                return server;
            } catch (IOException | InterruptedException | RuntimeException error) {
                server.close();
                throw error;
            }
        }
    }

    private final Path directory;
    private final Thread atExit = new Thread(this::stop, "geminga-standalone");
    private volatile Process process;
    private volatile String address;
    private volatile Client client;

    private Standalone(Path directory) {
        this.directory = directory;
    }

    private void start(String executable, String resources) throws IOException, InterruptedException {
        var words = new ArrayList<>(List.of(executable, "standalone", "-o", "json", "--data-dir", directory.resolve("data").toString()));
        words.addAll(LISTENERS);
        if (resources != null) words.addAll(List.of("--apply", Files.writeString(directory.resolve("resources.yaml"), resources).toString()));
        // Files, since a pipe that nobody reads would block the server.
        var command = new ProcessBuilder(words).redirectOutput(directory.resolve("output").toFile()).redirectError(directory.resolve("log").toFile());
        command.environment().keySet().removeIf(name -> name.startsWith("GEMINGA_"));
        Runtime.getRuntime().addShutdownHook(atExit);
        try {
            process = command.start();
        } catch (IOException error) {
            throw new IOException(error.getMessage() + "; put geminga on the PATH, or name it in GEMINGA_EXECUTABLE", error);
        }
        address = "http://" + awaitListener();
        client = Client.builder(address).build();
    }

    private String awaitListener() throws IOException, InterruptedException {
        for (long deadline = Tasks.now() + START_TIMEOUT_MS; Tasks.now() < deadline; ) {
            if (process.waitFor(LOOK_EVERY_MS, MILLISECONDS)) throw failure("has ended with status " + process.exitValue());
            var ready = READY.matcher(read("output"));
            if (ready.find()) return ready.group(1);
        }
        throw failure("is not ready after a minute");
    }

    private IOException failure(String state) throws IOException {
        List<String> lines = read("log").lines().toList();
        return new IOException("the standalone " + state + "; its log ends with:\n" + String.join("\n", lines.subList(Math.max(0, lines.size() - QUOTED_LINES), lines.size())));
    }

    private String read(String name) throws IOException {
        return new String(Files.readAllBytes(directory.resolve(name)), UTF_8);
    }

    /** Returns its address, for {@link Client#builder}. */
    public String address() {
        return address;
    }

    /** Returns a client of this server, which is closed with it. */
    public Client client() {
        return client;
    }

    /** Closes the client, stops the server, and deletes its data. */
    @Override
    public void close() {
        try {
            if (client != null) client.close();
        } finally {
            stop();
            try {
                Runtime.getRuntime().removeShutdownHook(atExit);
            } catch (IllegalStateException exiting) {
                // The hook runs, and finds nothing left to do.
            }
        }
    }

    /** Its data is thrown away, so it needs no time to drain. */
    private synchronized void stop() {
        if (process != null) process.destroyForcibly().onExit().join();
        if (!Files.exists(directory)) return;
        try (var files = Files.walk(directory)) {
            for (Path file : files.sorted(Comparator.reverseOrder()).toList()) Files.delete(file);
        } catch (IOException error) {
            throw new UncheckedIOException("the standalone's directory " + directory + " cannot be removed", error);
        }
    }
}
