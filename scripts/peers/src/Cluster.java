import java.io.IOException;
import java.io.UncheckedIOException;
import java.nio.file.DirectoryStream;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.List;
import java.util.Map;

/** The processes of one system, in zones; closing removes them. Clients are in the first zone. */
final class Cluster implements AutoCloseable {
    static final int ZONES = 3;

    enum Role { ETCD, BOOKIE, BROKER, PEER }

    /** Without metrics, `health` is 0. */
    record Node(Role role, int zone, int health, Server server) {}

    final List<Node> nodes = new ArrayList<>();
    /** The listeners of the first broker. */
    final String kafka;
    final String pulsar;
    final String grpc;
    String name;

    Cluster() throws IOException {
        kafka = Machine.freeAddress();
        pulsar = Machine.freeAddress();
        grpc = Machine.freeAddress();
    }

    static String zone(int number) {
        return "zone-" + number;
    }

    Server add(Role role, int zone, int health) throws IOException {
        Server server = new Server();
        nodes.add(new Node(role, zone, health, server));
        return server;
    }

    List<Server> servers(Role role) {
        return nodes.stream().filter(node -> node.role() == role).map(Node::server).toList();
    }

    /** Of all processes, without the JIT compiler of a peer. */
    double cpuMicros() {
        double all = nodes.stream().mapToDouble(node -> node.server().cpuMicros()).sum();
        return all - servers(Role.PEER).stream().mapToDouble(Cluster::compilerMicros).sum();
    }

    static double compilerMicros(Server jvm) {
        double micros = 0;
        try (DirectoryStream<Path> threads = Files.newDirectoryStream(Path.of("/proc/" + jvm.pid(), "task"))) {
            for (Path thread : threads) {
                try {
                    String[] parts = Files.readString(thread.resolve("stat")).split(" CompilerThre\\) ");
                    if (parts.length < 2) continue;
                    String[] fields = parts[1].split(" ");
                    micros += (Long.parseLong(fields[11]) + Long.parseLong(fields[12])) * 1e4;
                } catch (IOException ended) {
                    // The compiler's threads do not end.
                }
            }
        } catch (IOException failure) {
            throw new UncheckedIOException(failure);
        }
        return micros;
    }

    /** The sums over Geminga's brokers and over labels, by names without `geminga_`. */
    Map<String, Double> metrics() throws IOException {
        Map<String, Double> sums = new HashMap<>();
        for (Node node : nodes) {
            if (node.role() != Role.BROKER) continue;
            Server.get(node.health(), "/metrics").lines().filter(line -> line.startsWith("geminga_")).forEach(line -> sums.merge(
                line.split("[{ ]", 2)[0].substring("geminga_".length()), Double.valueOf(line.substring(line.lastIndexOf(' '))), Double::sum));
        }
        return sums;
    }

    void awaitEmptyBrokerCaches() throws Exception {
        Machine.await("the brokers' caches are empty", () -> {
            Map<String, Double> now = metrics();
            return now.isEmpty() || now.get("managed_ledger_cache_bytes") + now.get("managed_ledger_catch_up_bytes") == 0;
        });
    }

    /** Takes the data files out of the page cache. Kafka's indexes stay: it has them mapped. */
    void emptyPageCache() throws Exception {
        Machine.output(Machine.command("sync", "--file-system", Machine.WORK));
        for (Node node : nodes) {
            if (node.role() != Role.BOOKIE && node.role() != Role.PEER) continue;
            Machine.output(Machine.command("find", node.server().directory, "-ignore_readdir_race", "-type", "f", "-size", "+4k", "!", "-name", "*.index",
                "!", "-name", "*.timeindex", "-exec", "dd", "if={}", "iflag=nocache", "count=0", ";"));
        }
    }

    @Override
    public void close() {
        nodes.forEach(node -> node.server().close());
    }
}
