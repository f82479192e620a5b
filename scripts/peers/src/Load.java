import com.google.gson.Gson;
import java.io.BufferedReader;
import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.List;
import java.util.Map;

/** One run of the Go program's `load` on a cluster. It has taken its uncounted steps when the constructor returns. */
final class Load implements AutoCloseable {
    /** By the client's clock; percentiles are in milliseconds. */
    record Times(double seconds, double p50, double p99) {}

    /** The cost of the counted steps. `metrics` has the growth of Geminga's. */
    record Cost(Times times, double cpuMicros, double crossZoneBytes, double clientBytes, Device device, Map<String, Double> metrics) {}

    private final Path errors = Machine.WORK.resolve("load-errors");
    private final Process client;
    private final BufferedReader lines;

    Load(Cluster cluster, String workload, String topic, String flags) throws IOException {
        ProcessBuilder command = Machine.command(Machine.script("sdks/go"), "bench", "load", workload, cluster.kafka, topic);
        command.command().addAll(List.of(flags.split(" ")));
        client = Machine.start(command.redirectError(errors.toFile()));
        lines = client.inputReader();
        nextLine();
    }

    static Cost measure(Cluster cluster, String workload, String topic, String flags) throws Exception {
        try (Load load = new Load(cluster, workload, topic, flags)) {
            Map<String, Double> before = cluster.metrics();
            Sockets opened = Sockets.of(cluster, load.client.pid());
            Device device = Device.now();
            double cpu = cluster.cpuMicros();
            Times times = load.takeCountedSteps();
            cpu = cluster.cpuMicros() - cpu;
            device = Device.now().since(device);
            Sockets used = Sockets.of(cluster, load.client.pid());
            Map<String, Double> metrics = cluster.metrics();
            metrics.replaceAll((name, value) -> value - before.getOrDefault(name, 0.0));
            return new Cost(times, cpu, used.bytesSince(opened, (one, other) -> one.zone() != other.zone()),
                used.bytesSince(opened, (one, other) -> one.isClient() || other.isClient()), device, metrics);
        }
    }

    Times takeCountedSteps() throws IOException {
        client.getOutputStream().write('\n');
        client.getOutputStream().flush();
        return new Gson().fromJson(nextLine(), Times.class);
    }

    private String nextLine() throws IOException {
        String line = lines.readLine();
        if (line == null) throw failure();
        return line;
    }

    private IOException failure() throws IOException {
        return new IOException("the client failed: " + Files.readString(errors));
    }

    @Override
    public void close() throws IOException {
        client.getOutputStream().close();
        if (client.onExit().join().exitValue() != 0) throw failure();
    }
}
