import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.function.BiPredicate;
import java.util.regex.Matcher;
import java.util.regex.Pattern;

/** The open TCP connections between some processes, with each end by its own port and the other end's. */
record Sockets(Map<List<String>, Sockets.End> ends) {
    private static final Pattern PORTS_AND_PID = Pattern.compile(":(\\d+)\\s+\\S+:(\\d+)\\s.*?pid=(\\d+)");
    private static final Pattern RECEIVED = Pattern.compile("bytes_received:(\\d+)");

    record End(int zone, boolean isClient, long received) {}

    static Sockets of(Cluster cluster, long client) throws Exception {
        Map<Long, Integer> zones = new HashMap<>(Map.of(client, 0));
        cluster.nodes.forEach(node -> zones.put(node.server().pid(), node.zone()));
        Map<List<String>, End> ends = new HashMap<>();
        for (String line : Machine.output(Machine.command("ss", "--tcp", "--numeric", "--info", "--processes", "--oneline")).split("\n")) {
            Matcher socket = PORTS_AND_PID.matcher(line);
            Matcher received = RECEIVED.matcher(line);
            long pid = socket.find() ? Long.parseLong(socket.group(3)) : 0;
            if (!zones.containsKey(pid)) continue;
            long bytes = received.find() ? Long.parseLong(received.group(1)) : 0;
            ends.put(List.of(socket.group(1), socket.group(2)), new End(zones.get(pid), pid == client, bytes));
        }
        return new Sockets(ends);
    }

    /** The bytes that sockets have received. The test gets the receiving end, and the other one. */
    double bytesSince(Sockets then, BiPredicate<End, End> counts) {
        double bytes = 0;
        for (List<String> ports : ends.keySet()) {
            End other = ends.get(List.of(ports.get(1), ports.get(0)));
            if (other == null || !counts.test(ends.get(ports), other)) continue;
            bytes += ends.get(ports).received() - (then.ends.containsKey(ports) ? then.ends.get(ports).received() : 0);
        }
        return bytes;
    }
}
