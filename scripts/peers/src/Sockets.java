import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.function.BiPredicate;
import java.util.regex.Matcher;
import java.util.regex.Pattern;

/** The open TCP connections between some processes, with each end by its own address and the other end's. */
record Sockets(Map<List<String>, Sockets.End> ends) {
    private static final Pattern ADDRESSES_AND_PID = Pattern.compile("(\\S+:\\d+)\\s+(\\S+:\\d+)\\s.*?pid=(\\d+)");
    /** The address of a client with a zone ends with that zone's number plus one. */
    private static final Pattern ZONED = Pattern.compile("127\\.0\\.1\\.(\\d+):\\d+");
    private static final Pattern RECEIVED = Pattern.compile("bytes_received:(\\d+)");

    /** The client has no role. */
    record End(int zone, Cluster.Role role, long received) {
        boolean isClient() {
            return role == null;
        }
    }

    static Sockets of(Cluster cluster, long client) throws Exception {
        Map<Long, Cluster.Node> nodes = new HashMap<>();
        cluster.nodes.forEach(node -> nodes.put(node.server().pid(), node));
        Map<List<String>, End> ends = new HashMap<>();
        for (String line : Machine.output(Machine.command("ss", "--tcp", "--numeric", "--info", "--processes", "--oneline")).split("\n")) {
            Matcher socket = ADDRESSES_AND_PID.matcher(line.replaceAll("\\[::ffff:([0-9.]+)]", "$1"));
            Matcher received = RECEIVED.matcher(line);
            long pid = socket.find() ? Long.parseLong(socket.group(3)) : 0;
            Cluster.Node node = nodes.get(pid);
            if (node == null && pid != client) continue;
            long bytes = received.find() ? Long.parseLong(received.group(1)) : 0;
            ends.put(List.of(socket.group(1), socket.group(2)),
                node == null ? new End(clientZone(socket.group(1)), null, bytes) : new End(node.zone(), node.role(), bytes));
        }
        return new Sockets(ends);
    }

    private static int clientZone(String address) {
        Matcher zoned = ZONED.matcher(address);
        return zoned.matches() ? Integer.parseInt(zoned.group(1)) - 1 : 0;
    }

    /** The bytes that sockets have received. The test gets the receiving end, and the other one. */
    double bytesSince(Sockets then, BiPredicate<End, End> counts) {
        double bytes = 0;
        for (List<String> addresses : ends.keySet()) {
            End other = ends.get(List.of(addresses.get(1), addresses.get(0)));
            if (other == null || !counts.test(ends.get(addresses), other)) continue;
            bytes += ends.get(addresses).received() - (then.ends.containsKey(addresses) ? then.ends.get(addresses).received() : 0);
        }
        return bytes;
    }
}
