import com.google.gson.JsonElement;
import com.google.gson.JsonParser;
import java.io.IOException;
import java.nio.file.Path;
import java.util.EnumMap;
import java.util.List;
import java.util.Map;
import java.util.Optional;

/** A new standalone for each run, so that its work in the background never falls into a peer's turn. */
record Geminga(Path executable, int bookies) {
    /** Milliseconds. */
    record Sync(double p50, double p99) {}

    record Listeners(String url, String kafka) {}

    String name() {
        return "geminga, " + bookies + (bookies == 1 ? " bookie" : " bookies");
    }

    /** The server's data goes below `parent`. */
    Map<Figure, Double> bench(Path parent, String workload) throws Exception {
        try (Server server = new Server(parent)) {
            int health = Machine.freePort();
            return bench(start(server, health, Map.of()), health, workload);
        }
    }

    /** For a workload that measures latency. */
    Map<Figure, Double> benchBesideSyncs(Path parent, String workload) throws Exception {
        try (Server server = new Server(parent)) {
            int health = Machine.freePort();
            String address = start(server, health, Map.of());
            return SyncLoop.beside(parent, () -> bench(address, health, workload));
        }
    }

    private Map<Figure, Double> bench(String address, int health, String workload) throws Exception {
        JsonElement report = json("bench %s --keep --server http://%s --metrics 127.0.0.1:%d".formatted(workload, address, health));
        Map<Figure, Double> result = new EnumMap<>(Figure.class);
        for (Figure figure : Figure.values()) {
            if (figure.field != null) number(report, figure.field).ifPresent(value -> result.put(figure, value));
        }
        if (!result.containsKey(Figure.CPU)) throw new IOException("the server's metrics did not answer in time: " + report);
        return result;
    }

    Map<Figure, Double> serve(Clients clients, String system) throws Exception {
        try (Server server = new Server()) {
            return clients.run(system, "http://" + start(server, Machine.freePort(), Map.of()));
        }
    }

    /** For the clients of both protocols. */
    Listeners listen(Server server) throws Exception {
        String kafka = "127.0.0.1:" + Machine.freePort();
        return new Listeners("http://" + start(server, Machine.freePort(), Map.of("kafka", kafka)), kafka);
    }

    Pulsar.Urls listenForPulsar(Server server) throws Exception {
        String pulsar = "127.0.0.1:" + Machine.freePort();
        return new Pulsar.Urls("pulsar://" + pulsar, "http://" + start(server, Machine.freePort(), Map.of("pulsar", pulsar)));
    }

    /** Returns the address of this protocol's listener. */
    String listenFor(String protocol, Server server) throws Exception {
        String address = "127.0.0.1:" + Machine.freePort();
        start(server, Machine.freePort(), Map.of(protocol, address));
        return address;
    }

    /** Returns the address for RocketMQ's gRPC clients. */
    String listenForRocketMq(Server server) throws Exception {
        return start(server, Machine.freePort(), Map.of());
    }

    /** Takes the addresses of the protocols that are on beside gRPC. Returns its own. */
    private String start(Server server, int health, Map<String, String> protocols) throws Exception {
        String address = "127.0.0.1:" + Machine.freePort();
        String listeners = "--listen %s --health-listen 127.0.0.1:%d".formatted(address, health);
        for (String name : List.of("kafka", "pulsar", "amqp")) listeners += " --" + name + "-listen " + protocols.getOrDefault(name, "off");
        ProcessBuilder standalone = command("standalone --data-dir data --bookies " + bookies + " " + listeners);
        standalone.environment().put("GEMINGA_ROCKETMQ_LISTEN", protocols.getOrDefault("rocketmq", "off")); // earlier releases lack the flag
        server.start(standalone, () -> Server.answers(health, "/readyz"));
        return address;
    }

    /** The bare disk under the servers' directories. */
    Sync sync() throws Exception {
        JsonElement report = json("bench control --size 4KiB --batch-bytes 4KiB --count 200");
        return new Sync(number(report, "journal.publish_ms.p50").orElseThrow(), number(report, "journal.publish_ms.p99").orElseThrow());
    }

    private ProcessBuilder command(String line) {
        ProcessBuilder command = Machine.command(executable).directory(Machine.WORK.toFile());
        command.command().addAll(List.of(line.split(" ")));
        return command;
    }

    private JsonElement json(String line) throws Exception {
        return JsonParser.parseString(Machine.output(command(line + " -o json")));
    }

    private static Optional<Double> number(JsonElement document, String field) {
        Optional<JsonElement> found = Optional.of(document);
        for (String name : field.split("\\.")) found = found.map(element -> element.getAsJsonObject().get(name));
        return found.map(JsonElement::getAsDouble);
    }
}
