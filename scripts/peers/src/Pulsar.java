import java.nio.file.Files;
import java.nio.file.Path;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.concurrent.CompletableFuture;
import java.util.function.DoubleSupplier;
import java.util.function.IntFunction;
import org.apache.pulsar.client.api.Consumer;
import org.apache.pulsar.client.api.Producer;
import org.apache.pulsar.client.api.PulsarClient;

/** Pulsar's standalone by its own script and settings, except that the journal is synced before a receipt. */
final class Pulsar {
    private static final int CALLS_MAX = 64;

    record Urls(String service, String web) {}

    final String name;
    final Urls urls;
    private final Server server;
    private final int port = Machine.freePort();

    Pulsar(Server server) throws Exception {
        this(server, 1);
    }

    /** Each of its bookies gets a copy, and a majority must have synced it. */
    Pulsar(Server server, int bookies) throws Exception {
        this.server = server;
        Path home = Machine.install("pulsar");
        name = home.getFileName().toString();
        int http = Machine.freePort();
        urls = new Urls("pulsar://127.0.0.1:" + port, "http://127.0.0.1:" + http);
        Map<String, Object> changes = new HashMap<>(Map.of("journalSyncData", true, "brokerServicePort", port, "webServicePort", http,
            "bindAddress", "127.0.0.1", "advertisedAddress", "127.0.0.1", "listeningInterface", "lo", "allowLoopback", true,
            "brokerDeleteInactiveTopicsEnabled", false)); // they are inactive in Geminga's turns
        changes.putAll(Map.of("managedLedgerDefaultEnsembleSize", bookies, "managedLedgerDefaultWriteQuorum", bookies,
            "managedLedgerDefaultAckQuorum", bookies / 2 + 1));
        if (server.directory.startsWith(Machine.MEMORY)) { // by default it keeps 12 GiB of old journals
            changes.putAll(Map.of("journalMaxSizeMB", 256, "journalMaxBackups", 0, "flushInterval", 10_000));
        }
        List<String> settings = new ArrayList<>(Files.readAllLines(home.resolve("conf/standalone.conf")));
        settings.removeIf(line -> changes.containsKey(line.split("=", 2)[0]));
        changes.forEach((key, value) -> settings.add(key + "=" + value));
        Path directory = server.directory;
        ProcessBuilder command = Machine.command(home.resolve("bin/pulsar"), "standalone", "--no-functions-worker", "--no-stream-storage",
            "--metadata-dir", directory.resolve("metadata"), "--bookkeeper-dir", directory.resolve("bookie"),
            "--num-bookies", bookies, "--bookkeeper-port", bookies == 1 ? Machine.freePort() : 0);
        command.environment().putAll(Map.of("PULSAR_STANDALONE_CONF", Files.write(directory.resolve("settings"), settings).toString(),
            "PULSAR_LOG_DIR", directory.toString(),
            "JAVA_TOOL_OPTIONS", "-XX:-UsePerfData -XX:-UseDynamicNumberOfCompilerThreads -Djava.io.tmpdir=" + directory));
        server.start(command, () -> Server.answers(http, "/admin/v2/namespaces/public/default"));
    }

    /** One producer as fast as it goes, with the large batches of pulsar-perf, until either limit is reached. */
    Map<Figure, Double> flood(int seconds, long messages) throws Exception {
        try (PulsarClient client = connect(urls.service())) {
            Producer<byte[]> producer = client.newProducer().topic("flood").blockIfQueueFull(true).batchingMaxBytes(4 << 20).create();
            byte[] value = new byte[Steady.VALUE_BYTES];
            return server.measure(() -> {
                Receipts receipts = new Receipts();
                long sent = 0;
                for (long begun = System.nanoTime(); sent < messages && Machine.secondsSince(begun) < seconds; sent++) {
                    receipts.expect(producer.sendAsync(value));
                }
                receipts.await();
                return sent;
            });
        }
    }

    Map<Figure, Double> steady(Steady load) throws Exception {
        return steady(load, urls.service(), server::cpuMicros);
    }

    /** Pulsar's client on any server. */
    static Map<Figure, Double> steady(Steady load, String url, DoubleSupplier cpuMicros) throws Exception {
        Steady.Run run = load.new Run();
        try (PulsarClient client = connect(url)) {
            List<Consumer<byte[]>> consumers = each(load.topics(), n -> client.newConsumer().topic("steady-" + n).subscriptionName("bench")
                .messageListener((consumer, message) -> {
                    run.received(message.getData());
                    consumer.acknowledgeAsync(message);
                }).subscribeAsync());
            List<Producer<byte[]>> producers = each(load.topics(), n -> client.newProducer().topic("steady-" + n).blockIfQueueFull(true).createAsync());
            Map<Figure, Double> result = run.drive(cpuMicros, (topic, value) -> producers.get(topic).sendAsync(value));
            each(load.topics(), n -> consumers.get(n).unsubscribeAsync()); // nothing of this run comes again in the next
            return result;
        }
    }

    private static PulsarClient connect(String url) throws Exception {
        return PulsarClient.builder().serviceUrl(url).build();
    }

    private static <T> List<T> each(int count, IntFunction<CompletableFuture<T>> call) {
        List<CompletableFuture<T>> calls = new ArrayList<>();
        for (int n = 0; n < count; n++) {
            if (n >= CALLS_MAX) calls.get(n - CALLS_MAX).join();
            calls.add(call.apply(n));
        }
        return calls.stream().map(CompletableFuture::join).toList();
    }
}
