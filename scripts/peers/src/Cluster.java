import java.io.IOException;
import java.io.UncheckedIOException;
import java.nio.file.DirectoryStream;
import java.nio.file.FileStore;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.List;
import java.util.Map;

/** The processes of one system, in zones; closing removes them. Clients are in the first zone, unless their address names another. */
final class Cluster implements AutoCloseable {
    static final int ZONES = 3;
    static final String ALLOCATIONS = "process_allocations_total";

    enum Role { ETCD, BOOKIE, BROKER, PEER }

    /** Without metrics, `health` is 0. */
    record Node(Role role, int zone, int health, Server server) {}

    /** Bytes that processes have read from block devices, and written to them. */
    record Traffic(double read, double written) {
        Traffic since(Traffic then) {
            return new Traffic(read - then.read, written - then.written);
        }
    }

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

    /** Waits until all copies of so many messages fit twice, as during a sort, beside the tenth of the disk that a bookie keeps free. */
    static void awaitSpace(long messages) throws Exception {
        long needed = 2 * ZONES * messages * Steady.VALUE_BYTES;
        FileStore disk = Files.getFileStore(Machine.WORK);
        // As for a bookie, blocks that are kept for others are no part of the disk.
        long size = disk.getTotalSpace() - disk.getUnallocatedSpace() + disk.getUsableSpace();
        Machine.await((needed >> 20) + " MiB and a tenth of the disk are free", () -> disk.getUsableSpace() > needed + size / 10);
    }

    Server add(Role role, int zone, int health) throws IOException {
        Server server = new Server();
        nodes.add(new Node(role, zone, health, server));
        return server;
    }

    List<Server> servers(Role role) {
        return nodes.stream().filter(node -> node.role() == role).map(Node::server).toList();
    }

    /** The servers that keep the messages. */
    List<Server> stores() {
        return nodes.stream().filter(node -> node.role() == Role.BOOKIE || node.role() == Role.PEER).map(Node::server).toList();
    }

    /** The stores' own counts, so other users of the disk do not disturb them. */
    Traffic traffic() throws IOException {
        Map<String, Double> sums = new HashMap<>();
        for (Server store : stores()) {
            for (String line : Files.readAllLines(Path.of("/proc/" + store.pid(), "io"))) {
                String[] fields = line.split(": ");
                sums.merge(fields[0], Double.valueOf(fields[1]), Double::sum);
            }
        }
        return new Traffic(sums.get("read_bytes"), sums.get("write_bytes"));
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

    /** Those of Geminga's brokers. */
    Map<String, Double> metrics() throws IOException {
        return metrics(Role.BROKER);
    }

    /** The sums over nodes and labels, by names without `geminga_`. */
    Map<String, Double> metrics(Role role) throws IOException {
        Map<String, Double> sums = new HashMap<>();
        for (Node node : nodes) {
            if (node.role() != role) continue;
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
        Machine.sync();
        for (Server store : stores()) {
            Machine.output(Machine.command("find", store.directory, "-ignore_readdir_race", "-type", "f", "-size", "+4k", "!", "-name", "*.index",
                "!", "-name", "*.timeindex", "-exec", "dd", "if={}", "iflag=nocache", "count=0", ";"));
        }
    }

    @Override
    public void close() {
        nodes.forEach(node -> node.server().close());
    }
}
