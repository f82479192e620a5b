import java.io.IOException;
import java.nio.file.Path;
import java.util.EnumMap;
import java.util.List;
import java.util.Locale;
import java.util.Map;
import java.util.regex.Matcher;
import java.util.regex.Pattern;

/** RabbitMQ's own benchmark, PerfTest, with confirms against a quorum queue of both servers. `home` is the directory of PerfTest. */
record RabbitMqRow(Options options, Geminga geminga, Rounds rounds, Path home) {
    /** Messages that the producer has unconfirmed, and that the consumer has unacknowledged, at most. */
    private static final int WINDOW = 1_000;
    private static final int BACKLOG = 1_000_000;

    void run() throws Exception {
        String peer = Machine.install("rabbitmq").getFileName() + ", a quorum queue on one node";
        try (Server theirs = new Server(); Server ours = new Server()) {
            String rabbitmq = start(theirs);
            String amqp = geminga.listenFor("amqp", ours);
            long begun = System.nanoTime();
            do flow(theirs, rabbitmq, 0); while (Machine.secondsSince(begun) < options.warmup());
            for (int backlog : List.of(0, BACKLOG)) {
                String title = String.format(Locale.ROOT, "%,d messages of 1 KiB by PerfTest, behind a backlog of %,d", options.messages(), backlog);
                if (!rounds.chosen().test(title)) continue;
                for (String address : backlog == 0 ? List.<String>of() : List.of(rabbitmq, amqp)) {
                    perfTest(address, "--consumers", 0, "--pmessages", backlog);
                }
                rounds.run(title, new Rounds.Entrant(peer, () -> flow(theirs, rabbitmq, backlog)),
                    new Rounds.Entrant(geminga.name(), () -> flow(ours, amqp, backlog)));
            }
        }
    }

    /** Returns its address. */
    private static String start(Server server) throws Exception {
        int port = Machine.freePort();
        Path script = Path.of(System.getProperty("peers.install")).resolveSibling("rabbitmq");
        server.start(Machine.command(script, server.directory, Machine.freePort(), "serve", port, Machine.freePort()),
            () -> server.wrote("Server startup complete"));
        return "127.0.0.1:" + port;
    }

    /** As many messages are consumed as are published, so a run leaves the backlog as it found it. The rate is by the client's clock. */
    private Map<Figure, Double> flow(Server server, String address, int backlog) throws Exception {
        int messages = options.messages();
        double before = server.cpuMicros();
        String log = perfTest(address, "--consumers", 1, "--qos", WINDOW, "--multi-ack-every", messages % 100 == 0 ? 100 : 1,
            "--pmessages", messages, "--cmessages", messages);
        Map<Figure, Double> result = new EnumMap<>(Figure.class);
        result.put(Figure.CPU, (server.cpuMicros() - before) / messages);
        result.put(Figure.RATE, found(log, "receiving rate avg: ([\\d.]+)"));
        result.put(Figure.CONFIRM_P99, p99(log, "confirm"));
        // Behind a backlog it would be the time that the messages have waited.
        if (backlog == 0) result.put(Figure.P99, p99(log, "consumer"));
        return result;
    }

    private String perfTest(String address, Object... words) throws Exception {
        ProcessBuilder command = Machine.command(Path.of(System.getProperty("java.home"), "bin/java"), "-Xmx768m", "-XX:-UsePerfData",
            "-Duser.language=en", "-Duser.country=US", "-cp", home + "/lib/*", "com.rabbitmq.perf.PerfTest", "--uri", "amqp://guest:guest@" + address,
            "--quorum-queue", "--queue", "bench", "--routing-key", "bench", "--producers", 1, "--confirm", WINDOW, "--size", Steady.VALUE_BYTES);
        for (Object word : words) command.command().add(word.toString());
        // PerfTest takes any of its options from a variable of the same name, such as URIS.
        command.environment().keySet().retainAll(List.of("PATH"));
        return Machine.output(command);
    }

    /** In milliseconds, from the summary, which has microseconds. */
    private static double p99(String log, String of) throws IOException {
        return found(log, of + " latency min/median/75th/95th/99th (?:\\d+/){4}(\\d+)") / 1_000;
    }

    private static double found(String log, String pattern) throws IOException {
        Matcher matcher = Pattern.compile(pattern).matcher(log);
        if (!matcher.find()) throw new IOException("PerfTest did not write " + pattern + ":\n" + log);
        return Double.parseDouble(matcher.group(1));
    }
}
