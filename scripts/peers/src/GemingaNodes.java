import java.nio.file.Path;
import java.util.List;
import java.util.Map;

/** Starts Geminga's processes in a cluster, with their defaults except for `environment`. */
record GemingaNodes(Path executable, Cluster cluster, Map<String, String> environment) {
    /** etcd, and a broker and a bookie in each zone. */
    void start() throws Exception {
        start(Cluster.ZONES, List.of());
    }

    /** The broker and the bookie of the first zone run under the command `wrapper`. */
    void start(int brokers, List<String> wrapper) throws Exception {
        cluster.name = "geminga, three synced copies";
        String etcd = " --metadata-endpoints " + startEtcd();
        for (int zone = 0; zone < Cluster.ZONES; zone++) {
            launch(Cluster.Role.BOOKIE, zone, wrapper, "bookie%s --bookie-id bookie-%d --bookie-zone %s --bookie-data-dir data --bookie-listen %s --bookie-health-listen"
                .formatted(etcd, zone, Cluster.zone(zone), Machine.freeAddress()));
        }
        for (int zone = 0; zone < brokers; zone++) {
            launch(Cluster.Role.BROKER, zone, wrapper, "broker%s --broker-id broker-%d --broker-zone %s --broker-balance=false %s --broker-health-listen"
                .formatted(etcd, zone, Cluster.zone(zone), listeners(zone)));
        }
        awaitReady();
        run("cluster wait --brokers " + brokers + " --bookies " + Cluster.ZONES);
    }

    void startStandalone() throws Exception {
        cluster.name = "geminga, 1 bookie";
        launch(Cluster.Role.BROKER, 0, List.of(), "standalone --data-dir data --bookies 1 " + listeners(0) + " --health-listen");
        awaitReady();
    }

    /** Runs a client command, and returns its output. */
    String run(String line) throws Exception {
        return Machine.output(command(List.of(), line + " --server http://" + cluster.grpc));
    }

    private String listeners(int zone) throws Exception {
        String flags = "--grpc-listen %s --kafka-listen %s --pulsar-listen %s --amqp-listen off";
        return zone == 0 ? flags.formatted(cluster.grpc, cluster.kafka, cluster.pulsar)
            : flags.formatted(Machine.freeAddress(), Machine.freeAddress(), Machine.freeAddress());
    }

    private String startEtcd() throws Exception {
        int port = Machine.freePort();
        String clients = "http://127.0.0.1:" + port;
        String members = "http://" + Machine.freeAddress();
        cluster.add(Cluster.Role.ETCD, 0, 0).start(Machine.command(Machine.output(Machine.command(Machine.script("etcd"))),
            "--name", "only", "--initial-cluster", "only=" + members, "--initial-advertise-peer-urls", members, "--listen-peer-urls", members,
            "--advertise-client-urls", clients, "--listen-client-urls", clients), () -> Server.answers(port, "/health"));
        return clients;
    }

    /** The line ends with the flag for the address of health checks. */
    private void launch(Cluster.Role role, int zone, List<String> wrapper, String line) throws Exception {
        int health = Machine.freePort();
        ProcessBuilder command = command(zone == 0 ? wrapper : List.of(), line + " 127.0.0.1:" + health);
        command.environment().put("GEMINGA_ROCKETMQ_LISTEN", "off"); // earlier releases lack the flag
        command.environment().putAll(environment);
        cluster.add(role, zone, health).start(command, () -> true);
    }

    private void awaitReady() throws Exception {
        for (Cluster.Node node : cluster.nodes) node.server().await(() -> node.health() == 0 || Server.answers(node.health(), "/readyz"));
    }

    private ProcessBuilder command(List<String> wrapper, String line) {
        ProcessBuilder command = Machine.command(wrapper.toArray());
        command.command().add(executable.toString());
        command.command().addAll(List.of(line.split(" ")));
        return command;
    }
}
