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
    record Times(double seconds, double p50, double p99, double p999, double publishP99) {}

    /** The cost of the counted steps. `sentBytes` went to the client, and `bookieBytes` to bookies. The maps have the growth of Geminga's metrics, for brokers and for bookies. */
    record Cost(Times times, double cpuMicros, double crossZoneBytes, double clientBytes, double sentBytes, double bookieBytes, Device device,
        Map<String, Double> metrics, Map<String, Double> bookieMetrics) {}

    private final Path errors = Files.createTempFile(Machine.WORK, "load", null);
    private final Cluster cluster;
    private final Process client;
    private final BufferedReader lines;

    Load(Cluster cluster, String workload, String topic, String flags) throws IOException {
        this(cluster, cluster.kafka, workload, topic, flags);
    }

    Load(Cluster cluster, String address, String workload, String topic, String flags) throws IOException {
        this.cluster = cluster;
        ProcessBuilder command = Machine.command(Machine.script("sdks/go"), "bench", "load", workload, address, topic);
        command.command().addAll(List.of(flags.split(" ")));
        client = Machine.start(command.redirectError(errors.toFile()));
        lines = client.inputReader();
        nextLine();
    }

    static Cost measure(Cluster cluster, String workload, String topic, String flags) throws Exception {
        try (Load load = new Load(cluster, workload, topic, flags)) {
            return load.cost();
        }
    }

    /** Takes the counted steps. */
    Cost cost() throws Exception {
        Map<String, Double> ofBrokers = cluster.metrics();
        Map<String, Double> ofBookies = cluster.metrics(Cluster.Role.BOOKIE);
        Sockets opened = Sockets.of(cluster, client.pid());
        Device device = Device.now();
        double cpu = cluster.cpuMicros();
        Times times = takeCountedSteps();
        cpu = cluster.cpuMicros() - cpu;
        device = Device.now().since(device);
        Sockets used = Sockets.of(cluster, client.pid());
        return new Cost(times, cpu, used.bytesSince(opened, (one, other) -> one.zone() != other.zone()),
            used.bytesSince(opened, (one, other) -> one.isClient() || other.isClient()), used.bytesSince(opened, (receiver, _) -> receiver.isClient()),
            used.bytesSince(opened, (receiver, _) -> receiver.role() == Cluster.Role.BOOKIE), device, growth(Cluster.Role.BROKER, ofBrokers), growth(Cluster.Role.BOOKIE, ofBookies));
    }

    private Map<String, Double> growth(Cluster.Role role, Map<String, Double> before) throws IOException {
        Map<String, Double> metrics = cluster.metrics(role);
        metrics.replaceAll((name, value) -> value - before.getOrDefault(name, 0.0));
        return metrics;
    }

    Times takeCountedSteps() throws IOException {
        beginCountedSteps();
        return awaitCountedSteps();
    }

    void beginCountedSteps() throws IOException {
        client.getOutputStream().write('\n');
        client.getOutputStream().flush();
    }

    Times awaitCountedSteps() throws IOException {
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
