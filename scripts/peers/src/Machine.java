import java.io.File;
import java.io.IOException;
import java.net.InetAddress;
import java.net.ServerSocket;
import java.nio.charset.StandardCharsets;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.Arrays;
import java.util.HashSet;
import java.util.List;
import java.util.Set;
import java.util.concurrent.Callable;
import java.util.stream.Stream;

/** Processes, files and ports. Nothing of them outlives this JVM. */
final class Machine {
    static final Path WORK = Path.of(System.getProperty("peers.work")).toAbsolutePath();
    /** A directory on tmpfs, which stands for a fast disk. */
    static final Path MEMORY = Path.of(System.getProperty("peers.memory"));
    /** Seconds that anything may take which should happen at once. */
    static final int TIMEOUT = 300;
    static volatile boolean ending;
    private static final Set<Integer> PORTS = new HashSet<>();

    /** The kernel kills it when the thread that starts it ends, so that is the main thread. The user's settings stay outside. */
    static ProcessBuilder command(Object... words) {
        ProcessBuilder command = new ProcessBuilder("setpriv", "--pdeathsig", "KILL");
        for (Object word : words) command.command().add(word.toString());
        command.environment().keySet().removeIf(name -> name.matches("GEMINGA_(?!TOOLS$).*|PULSAR_.*|OTEL_.*|AWS_.*"));
        command.environment().put("JAVA_HOME", System.getProperty("java.home"));
        command.environment().put("TMPDIR", WORK.toString());
        return command;
    }

    static synchronized Process start(ProcessBuilder command) throws IOException {
        if (ending) throw new IOException("interrupted");
        return command.start();
    }

    /** The output of a command that must succeed. */
    static String output(ProcessBuilder command) throws IOException, InterruptedException {
        Path errors = WORK.resolve("errors");
        Process process = start(command.redirectError(errors.toFile()));
        String output = new String(process.getInputStream().readAllBytes(), StandardCharsets.UTF_8).strip();
        if (process.waitFor() != 0) throw new IOException(String.join(" ", command.command()) + "\n" + Files.readString(errors));
        return output;
    }

    /** The directory of a peer; its name has the version. */
    static Path install(String peer) throws IOException, InterruptedException {
        System.err.println("preparing " + peer);
        return Path.of(output(command(System.getProperty("peers.install"), peer))).toAbsolutePath();
    }

    /** A file below `scripts`. */
    static Path script(String name) {
        return Path.of(System.getProperty("peers.install")).resolveSibling("../" + name);
    }

    static String freeAddress() throws IOException {
        return "127.0.0.1:" + freePort();
    }

    static void await(String what, Callable<Boolean> holds) throws Exception {
        for (long begun = System.nanoTime(); !holds.call(); Thread.sleep(500)) {
            if (secondsSince(begun) > TIMEOUT) throw new IOException("waited in vain until " + what);
        }
    }

    static int freePort() throws IOException {
        while (true) {
            try (ServerSocket socket = new ServerSocket(0, 1, InetAddress.getLoopbackAddress())) {
                if (PORTS.add(socket.getLocalPort())) return socket.getLocalPort();
            }
        }
    }

    static void sync() throws IOException, InterruptedException {
        output(command("sync", "--file-system", WORK));
    }

    /** Lets what the last run left to disk and CPU end; false if a quarter of a core is still in use after 3 s. */
    static boolean settle() throws IOException, InterruptedException {
        sync();
        for (int look = 0; look < 10; look++) {
            double before = busySeconds();
            Thread.sleep(300);
            if (busySeconds() - before < 0.3 / 4) return true;
        }
        return false;
    }

    private static double busySeconds() throws IOException {
        String[] ticks = Files.readAllLines(Path.of("/proc/stat")).get(0).split(" +");
        return Arrays.stream(ticks, 1, 4).mapToLong(Long::parseLong).sum() / 100.0; // user, nice, system
    }

    static double secondsSince(long nanos) {
        return (System.nanoTime() - nanos) / 1e9;
    }

    static void kill(ProcessHandle child) {
        List<ProcessHandle> family = Stream.concat(Stream.of(child), child.descendants()).toList();
        family.forEach(ProcessHandle::destroyForcibly);
        child.onExit().join();
    }

    static void remove(File file) {
        File[] inside = Files.isSymbolicLink(file.toPath()) ? null : file.listFiles();
        if (inside != null) Arrays.stream(inside).forEach(Machine::remove);
        file.delete();
    }

    static synchronized void cleanUp() {
        ending = true;
        ProcessHandle.current().children().forEach(Machine::kill);
        remove(WORK.toFile());
        remove(MEMORY.toFile());
    }
}
