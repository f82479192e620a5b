import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.ArrayList;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Locale;
import java.util.Map;

/** The rows. A peer and its client, which is this JVM, stay up through the rounds of a row, so that their code stays compiled. */
final class Compare {
    private static final int TOPIC_RATE = 10;
    /** Seconds of load before the counted ones, in every run at a steady rate. */
    static final int LEAD = 2;
    /** Seconds between writing a backlog and reading it. */
    static final int REST = 2;

    private final Options options;
    private final Geminga geminga;
    private final Rounds rounds;
    private final ClusterRows clusters;
    /** Pulsar on the disk, which stays up for the next row if that needs it too. */
    private Server forPulsar;
    private Pulsar pulsar;

    private Compare(Options options) {
        this.options = options;
        geminga = new Geminga(options.executable(), options.bookies());
        rounds = new Rounds(options.rounds(), geminga, title -> !options.isHeadline() || HeadlineTable.shows(title), new LinkedHashMap<>());
        clusters = new ClusterRows(options, rounds);
    }

    public static void main(String[] args) throws Exception {
        Runtime.getRuntime().addShutdownHook(new Thread(Machine::cleanUp));
        // The clients' threads would keep the JVM alive.
        Thread.currentThread().setUncaughtExceptionHandler((thread, failure) -> {
            failure.printStackTrace();
            System.exit(1);
        });
        System.exit(run(args));
    }

    private static int run(String[] args) throws Exception {
        if (List.of(args).contains("--help")) {
            System.out.println(Options.USAGE);
            return 0;
        }
        Options options;
        try {
            options = Options.parse(args);
        } catch (IllegalArgumentException wrong) {
            System.err.println("error: " + wrong.getMessage() + "\n" + Options.USAGE);
            return 2;
        }
        System.out.printf("%d cores, Java %s, medians of %d rounds%n", Runtime.getRuntime().availableProcessors(), Runtime.version(), options.rounds());
        if (options.against().isPresent()) return new Regressions(options).run();
        Compare compare = new Compare(options);
        Headline headline = options.isHeadline() ? Headline.of(options) : null;
        int status = 0;
        for (String row : options.rows()) {
            long begun = System.nanoTime();
            try {
                List<Report.Ratio> ratios = compare.measure(row);
                if (headline != null) headline.save(row, compare.rounds.finished());
                else if (!ratios.isEmpty()) new Report(options.output()).save(row, ratios);
                System.err.printf("the row %s took %.0f s%n", row, Machine.secondsSince(begun));
            } catch (Exception failure) {
                if (Machine.ending) return 1;
                System.err.println("error: the row " + row + " failed: " + failure);
                compare.stopPulsar();
                compare.clusters.stop();
                status = 1;
            }
        }
        if (headline != null) System.out.printf("%n%s%nThe tables and the chart are in %s%n", headline.write(), headline.directory());
        return status;
    }

    private List<Report.Ratio> measure(String row) throws Exception {
        if (!List.of("cpu", "publish").contains(row)) stopPulsar();
        if (!List.of("keyed", "fanout", "highest", "half-rate", "commits", "backlog", "sparse", "cluster-catch-up", "throttled").contains(row)) clusters.stop();
        return switch (row) {
            case "keyed" -> clusters.keyed();
            case "fanout" -> clusters.fanout();
            case "highest" -> clusters.rates().highest();
            case "half-rate" -> clusters.rates().halfRate();
            case "commits" -> clusters.commits();
            case "backlog" -> clusters.backlog();
            case "cluster-catch-up" -> clusters.catchUp();
            case "sparse" -> clusters.sparse();
            case "throttled" -> clusters.throttled();
            case "cluster-pulsar" -> clusters.besidePulsar();
            case "large-batches" -> new StorageRows(options, rounds).largeBatches();
            // A diskless run lasts as long as its ledgers, which is too long for several rounds of the headline.
            case "diskless", "diskless-counts" -> new DisklessRow(options, options.isHeadline() ? rounds.withCount(1) : rounds).run(row.equals("diskless"));
            case "small-syncs" -> new StorageRows(options, rounds).smallSyncs();
            case "instructions" -> new StorageRows(options, rounds).instructions();
            case "catch-up" -> catchUp();
            case "publish" -> publish();
            case "publish-tmpfs" -> publishOnTmpfs();
            case "latency" -> latency(Machine.WORK, true);
            case "latency-tmpfs" -> latency(Machine.MEMORY, false);
            case "topics" -> topics();
            case "cpu" -> cpu();
            case "delayed" -> delayed();
            case "transactions" -> new TransactionsRow(options, geminga, rounds).run();
            default -> {
                if (row.equals("kafka")) new KafkaRow(options, geminga, rounds).run();
                else if (row.equals("mirror")) new MirrorRow(options, geminga, rounds).run();
                else if (row.equals("pulsar")) new PulsarRow(options, geminga, rounds, Machine.install("pulsar")).run();
                else if (row.equals("rabbitmq")) new RabbitMqRow(options, geminga, rounds, Machine.install("perf-test")).run();
                else if (row.equals("rocketmq")) new RocketMqRow(options, geminga, rounds).run();
                else if (row.equals("remoting")) new RemotingRow(options, geminga, rounds).run();
                else clients(row);
                yield List.of();
            }
        };
    }

    private void startPulsar() throws Exception {
        if (forPulsar != null) return;
        forPulsar = new Server();
        pulsar = new Pulsar(forPulsar);
    }

    private void stopPulsar() {
        if (forPulsar != null) forPulsar.close();
        forPulsar = null;
    }

    private List<Report.Ratio> publish() throws Exception {
        startPulsar();
        pulsar.flood(options.warmup(), Long.MAX_VALUE);
        Rounds.Entrant peer = new Rounds.Entrant(pulsar.name + ", one synced copy", () -> pulsar.flood(options.seconds(), Long.MAX_VALUE));
        Rounds.Entrant disk = new Rounds.Entrant("the raw disk, preallocated direct writes", () -> RawDisk.measure(options.seconds()));
        Rounds.Entrant ours = ours(Machine.WORK, "produce --count 1000000000000 --duration " + options.seconds());
        String work = "durable publish";
        rounds.run(work, peer, disk, ours);
        return List.of(Report.Ratio.of(work, Figure.RATE, ours, disk), Report.Ratio.of(work, Figure.RATE, ours, peer),
            Report.Ratio.of(work, Figure.CPU, ours, peer));
    }

    /** Runs have a fixed size, because Pulsar keeps the data of all of them. */
    private List<Report.Ratio> publishOnTmpfs() throws Exception {
        int warmups = 3;
        long messages = Options.messagesIn(options.tmpfsMib());
        long neededMib = (warmups + options.rounds() + 4L) * options.tmpfsMib();
        if (Files.getFileStore(Machine.MEMORY).getUsableSpace() >> 20 < neededMib) {
            throw new IOException(Machine.MEMORY + " needs " + neededMib + " MiB of free space; lower --tmpfs-mib");
        }
        try (Server server = new Server(Machine.MEMORY)) {
            Pulsar inMemory = new Pulsar(server);
            inMemory.flood(options.warmup(), warmups * messages);
            Rounds.Entrant peer = new Rounds.Entrant(inMemory.name + " on tmpfs", () -> inMemory.flood(Machine.TIMEOUT, messages));
            Rounds.Entrant ours = ours(Machine.MEMORY, "produce --count " + messages);
            rounds.run("publish on tmpfs", peer, ours);
            return List.of(Report.Ratio.of("publish on tmpfs", Figure.RATE, ours, peer));
        }
    }

    private List<Report.Ratio> latency(Path parent, boolean syncs) throws Exception {
        try (Server server = new Server(parent)) {
            Nats nats = new Nats(server, syncs);
            Steady load = new Steady(1, options.rate(), LEAD, options.seconds());
            // NATS syncs each message by itself and falls behind, so one second of load takes it many. A longer run would only add queueing.
            Steady theirs = syncs ? new Steady(1, options.rate(), 0, 1) : load;
            nats.steady(syncs ? new Steady(1, (options.rate() + 9) / 10, 0, 1) : new Steady(1, options.rate(), 0, options.warmup()));
            Rounds.Entrant peer = new Rounds.Entrant(nats.name + (syncs ? ", sync_interval: always" : " as it ships, on tmpfs"),
                () -> SyncLoop.beside(parent, () -> nats.steady(theirs)));
            Rounds.Entrant ours = new Rounds.Entrant(geminga.name(), () -> geminga.benchBesideSyncs(parent, load.asBench()));
            String work = Rounds.text(options.rate()) + " msg/s on " + (syncs ? "the disk" : "tmpfs");
            rounds.run(work, peer, ours);
            return List.of(Report.Ratio.of(work, Figure.RATE, ours, peer), Report.Ratio.of(work, Figure.P50, ours, peer),
                Report.Ratio.of(work, Figure.P99, ours, peer));
        }
    }

    private List<Report.Ratio> topics() throws Exception {
        Steady load = new Steady(options.topics(), TOPIC_RATE, LEAD, options.seconds());
        Rounds.Entrant ours = new Rounds.Entrant(geminga.name(), () -> geminga.benchBesideSyncs(Machine.WORK, load.asBench()));
        String work = manyTopics(options.topics());
        rounds.run(work, ours);
        return List.of(new Report.Ratio(work, Figure.RATE, "the offered rate", ours.middle(Figure.RATE), options.topics() * TOPIC_RATE),
            new Report.Ratio(work, Figure.P99, "", ours.middle(Figure.P99), 0));
    }

    private List<Report.Ratio> cpu() throws Exception {
        startPulsar();
        // At this low rate the JVM needs longer to compile Pulsar's code.
        pulsar.steady(new Steady(options.cpuTopics(), TOPIC_RATE, 0, 2 * options.warmup()));
        Steady load = new Steady(options.cpuTopics(), TOPIC_RATE, LEAD, options.seconds());
        Rounds.Entrant peer = new Rounds.Entrant(pulsar.name + ", one synced copy", () -> pulsar.steady(load));
        Rounds.Entrant ours = ours(Machine.WORK, load.asBench());
        String work = manyTopics(options.cpuTopics());
        rounds.run(work, peer, ours);
        return List.of(Report.Ratio.of(work, Figure.CPU, ours, peer));
    }

    /** Kafka has no delayed messages. The memory limit decides how many of them have timers. */
    private List<Report.Ratio> delayed() throws Exception {
        List<Report.Ratio> ratios = new ArrayList<>();
        for (String memory : List.of("256MiB", "4GiB")) {
            SdkWorkloads sdk = new SdkWorkloads(options.executable(), Map.of("GEMINGA_MEMORY_LIMIT_BYTES", memory));
            ratios.addAll(rounds.ratios(Rounds.text(options.delayedRate()) + " delayed msg/s in random order, " + memory,
                List.of(Figure.P99, Figure.CPU), new Rounds.Entrant("geminga, 1 bookie", () -> sdk.delayed(options.delayedRate()))));
        }
        return ratios;
    }

    private static String manyTopics(int topics) {
        return String.format(Locale.ROOT, "%,d topics of %d msg/s", topics, TOPIC_RATE);
    }

    /** Each client reads what a client of its own kind wrote. The Go clients' backlogs are written once. */
    private List<Report.Ratio> catchUp() throws Exception {
        try (Server forKafka = new Server(); Server forGo = new Server()) {
            Kafka kafka = new Kafka(forKafka);
            Geminga.Listeners at = geminga.listen(forGo);
            long messages = Options.messagesIn(options.backlogMib());
            GoSteps onKafka = new GoSteps(forKafka, messages, "none");
            GoSteps onGeminga = new GoSteps(forGo, messages, "none");
            kafka.fill(messages);
            onKafka.run("produce", kafka.address, "kafka", 0);
            onGeminga.run("produce", at.kafka(), "kafka", 0);
            onGeminga.run("publish", at.url(), "native", 0);
            for (long begun = System.nanoTime(); Machine.secondsSince(begun) < options.warmup(); ) kafka.read(messages);
            Rounds.Entrant byJava = new Rounds.Entrant(kafka.name + ", Java client", () -> kafka.read(messages));
            Rounds.Entrant byFranz = new Rounds.Entrant(kafka.name + ", franz-go", () -> onKafka.run("fetch", kafka.address, "kafka", 0));
            Rounds.Entrant rust = new Rounds.Entrant("geminga, Rust SDK",
                () -> geminga.bench(Machine.WORK, "catch-up --rest " + REST + " --backlog " + options.backlogMib() + "MiB"));
            Rounds.Entrant franz = new Rounds.Entrant("geminga, franz-go", () -> onGeminga.run("fetch", at.kafka(), "kafka", 0));
            Rounds.Entrant go = new Rounds.Entrant("geminga, Go SDK", () -> onGeminga.run("read", at.url(), "native", 0));
            String work = String.format(Locale.ROOT, "catch-up of %,d MiB", options.backlogMib());
            rounds.run(work, byJava, byFranz, rust, franz, go);
            return List.of(Report.Ratio.of(work + ", Rust SDK", Figure.RATE, rust, byJava),
                Report.Ratio.of(work + ", franz-go", Figure.RATE, franz, byFranz), Report.Ratio.of(work + ", Go SDK", Figure.RATE, go, byFranz));
        }
    }

    private void clients(String language) throws Exception {
        try (Server forKafka = new Server(); Server forNats = new Server()) {
            Kafka kafka = new Kafka(forKafka);
            Clients clients = new Clients(language, options.messages());
            clients.run("kafka", kafka.address); // builds the program, which is no warm-up
            long begun = System.nanoTime();
            do clients.run("kafka", kafka.address); while (Machine.secondsSince(begun) < options.warmup());
            List<Rounds.Entrant> entrants = new ArrayList<>();
            entrants.add(new Rounds.Entrant(kafka.name + ", not synced", () -> clients.run("kafka", kafka.address)));
            if (List.of("python", "go").contains(language)) {
                Nats nats = new Nats(forNats, false);
                entrants.add(new Rounds.Entrant(nats.name + ", JetStream, not synced", () -> clients.run("nats", "127.0.0.1:" + nats.port)));
            }
            if (List.of("rust", "python", "go").contains(language)) {
                entrants.add(new Rounds.Entrant(geminga.name(), () -> geminga.serve(clients, "geminga")));
            }
            entrants.add(new Rounds.Entrant(geminga.name() + ", handler pool", () -> geminga.serve(clients, "worker")));
            rounds.run(options.messages() + " messages of 1 KiB by clients in " + language, entrants.toArray(Rounds.Entrant[]::new));
        }
    }

    private Rounds.Entrant ours(Path parent, String bench) {
        return new Rounds.Entrant(geminga.name(), () -> geminga.bench(parent, bench));
    }
}
