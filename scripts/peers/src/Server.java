import java.io.IOException;
import java.io.InputStream;
import java.net.Proxy;
import java.net.URI;
import java.net.URLConnection;
import java.nio.charset.StandardCharsets;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.List;
import java.util.Map;
import java.util.concurrent.Callable;

/** One server process and its directory; closing removes both. */
final class Server implements AutoCloseable {
    final Path directory;
    private Process process;

    Server() throws IOException {
        this(Machine.WORK);
    }

    Server(Path parent) throws IOException {
        directory = Files.createTempDirectory(parent, "server");
    }

    void start(ProcessBuilder command, Callable<Boolean> ready) throws Exception {
        process = Machine.start(command.directory(directory.toFile()).redirectErrorStream(true).redirectOutput(log().toFile()));
        await(ready);
    }

    void await(Callable<Boolean> ready) throws Exception {
        long begun = System.nanoTime();
        while (!ready.call()) {
            if (!process.isAlive() || Machine.secondsSince(begun) > Machine.TIMEOUT) {
                List<String> lines = Files.readAllLines(log());
                throw new IOException("the server did not get ready:\n" + String.join("\n", lines.subList(Math.max(0, lines.size() - 30), lines.size())));
            }
            Thread.sleep(200);
        }
    }

    boolean wrote(String words) throws IOException {
        return Files.readString(log()).contains(words);
    }

    static boolean answers(int port, String path) {
        try {
            return !get(port, path).isEmpty();
        } catch (IOException notYet) {
            return false;
        }
    }

    static String get(int port, String path) throws IOException {
        URLConnection connection = URI.create("http://127.0.0.1:" + port + path).toURL().openConnection(Proxy.NO_PROXY);
        connection.setReadTimeout(10_000);
        try (InputStream body = connection.getInputStream()) {
            return new String(body.readAllBytes(), StandardCharsets.UTF_8);
        }
    }

    long pid() {
        return process.pid();
    }

    /** User and system time. */
    double cpuMicros() {
        return process.info().totalCpuDuration().orElseThrow(() -> new IllegalStateException("the server has ended")).toNanos() / 1e3;
    }

    /** Rate and CPU of work that returns the number of its messages. */
    Map<Figure, Double> measure(Callable<Long> work) throws Exception {
        double cpu = cpuMicros();
        long begun = System.nanoTime();
        long messages = work.call();
        return Map.of(Figure.RATE, messages / Machine.secondsSince(begun), Figure.CPU, (cpuMicros() - cpu) / messages);
    }

    private Path log() {
        return directory.resolve("output");
    }

    @Override
    public void close() {
        if (process != null) Machine.kill(process.toHandle());
        Machine.remove(directory.toFile());
    }
}
