import java.io.IOException;
import java.nio.file.DirectoryStream;
import java.nio.file.Files;
import java.nio.file.Path;
import java.nio.file.StandardCopyOption;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;

/** The rows that count what Geminga alone spends on storing a batch, and on reading it from object storage. */
record StorageRows(Options options, Rounds rounds) {
    private static final String LARGE = "public/default/large";
    /** As in the other rows in which franz-go reads one large partition. */
    private static final int FETCH_MIB = 8;

    /** The topic is written once, and read in every round. */
    List<Report.Ratio> largeBatches() throws Exception {
        try (Server gateway = new Server(); Server front = new Server(); Cluster cluster = new Cluster()) {
            SlowStore store = new SlowStore(gateway, front);
            GemingaNodes nodes = new GemingaNodes(options.executable(), cluster, store.environment());
            nodes.start();
            List<Report.Ratio> ratios = new ArrayList<>(new Rounds(1, rounds.geminga()).ratios("large batches, until " + options.rest() + " s later",
                List.of(Figure.DEVICE_WRITTEN), new Rounds.Entrant(cluster.name, () -> writeLarge(cluster))));
            nodes.run("policy set " + LARGE + " --delete-lag-ms 0");
            nodes.run("tier offload " + LARGE + " --roll");
            Machine.await("the offloaded ledgers have left the bookies", () -> {
                Map<String, Double> now = cluster.metrics();
                return now.get("managed_ledger_offloaded_deletes_total") >= now.get("managed_ledger_uploads_total");
            });
            String work = "one partition from an object store, 30 ms away";
            Rounds.Entrant plain = new Rounds.Entrant("plain GETs of 4 MiB, 8 at a time", () -> Map.of(Figure.RATE, store.plainRate()));
            Rounds.Entrant small = new Rounds.Entrant("geminga, fetches of 1 MiB", () -> readLarge(cluster, store, 1));
            Rounds.Entrant near = new Rounds.Entrant("geminga, without the delay", () -> store.withoutDelay(() -> readLarge(cluster, store, FETCH_MIB)));
            Rounds.Entrant far = new Rounds.Entrant("geminga", () -> readLarge(cluster, store, FETCH_MIB));
            ratios.addAll(rounds.ratios(work, List.of(Figure.RATE, Figure.GETS, Figure.GETS_AT_ONCE), plain, small, near, far));
            ratios.add(Report.Ratio.of(work, Figure.RATE, far, near));
            ratios.add(Report.Ratio.of("that object store, fetches of 1 MiB", Figure.RATE, small, plain));
            return ratios;
        }
    }

    private Map<Figure, Double> writeLarge(Cluster cluster) throws Exception {
        Device before = Device.now();
        Load.measure(cluster, "fill", "large", "--partitions 1 --batch 512 --steps " + 2 * options.largeMib());
        Thread.sleep(options.rest() * 1000L);
        Machine.settle();
        return Map.of(Figure.DEVICE_WRITTEN, Device.now().since(before).writtenBytes() / Cluster.ZONES / options.largeMib() / (1 << 20));
    }

    private Map<Figure, Double> readLarge(Cluster cluster, SlowStore store, int fetchMib) throws Exception {
        cluster.awaitEmptyBrokerCaches();
        store.takeReads();
        long messages = Options.messagesIn(options.largeMib());
        Load.Cost cost = Load.measure(cluster, "drain", "large", "--partitions 1 --fetch-mib %d --steps %d".formatted(fetchMib, messages));
        SlowStore.Reads reads = store.takeReads();
        return Map.of(Figure.RATE, messages / cost.times().seconds(), Figure.CPU, cost.cpuMicros() / messages,
            Figure.GETS, reads.requests() / options.largeMib(), Figure.GETS_AT_ONCE, reads.mostAtOnce());
    }

    /** On one bookie, because the kernel would merge the flushes of three that share a device. */
    List<Report.Ratio> smallSyncs() throws Exception {
        try (Cluster cluster = new Cluster()) {
            new GemingaNodes(options.executable(), cluster, Map.of()).startStandalone();
            return rounds.ratios("one message of 100 B at a time", List.of(Figure.FLUSHES, Figure.SYNC_BYTES), new Rounds.Entrant(cluster.name, () -> {
                Load.Cost cost = Load.measure(cluster, "single", "small", "--partitions 3 --size 100 --lead 100 --steps " + 500 * options.seconds());
                double syncs = cost.metrics().get("bookie_journal_group_bytes_count");
                return Map.of(Figure.FLUSHES, cost.device().flushes() / syncs, Figure.SYNC_BYTES, cost.device().writtenBytes() / syncs);
            }));
        }
    }

    /** One broker gets requests with a batch of one message for each of 100 partitions. It and one of three bookies run under callgrind. */
    List<Report.Ratio> instructions() throws Exception {
        try (Cluster cluster = new Cluster()) {
            new GemingaNodes(options.executable(), cluster, Map.of("GEMINGA_METADATA_LEASE_TTL_MS", "60s"))
                .start(1, List.of("valgrind", "--tool=callgrind", "--instr-atstart=no", "--callgrind-out-file=counts"));
            Server broker = cluster.servers(Cluster.Role.BROKER).get(0);
            Server bookie = cluster.servers(Cluster.Role.BOOKIE).get(0);
            int requests = 25 * options.seconds();
            return rounds.ratios("storing a batch of one message", List.of(Figure.BROKER_INSTRUCTIONS, Figure.BOOKIE_INSTRUCTIONS),
                new Rounds.Entrant(cluster.name, () -> {
                    try (Load load = new Load(cluster, "fill", "counted", "--partitions 100 --lead 20 --steps " + requests)) {
                        for (String step : List.of("--instr=on", "--zero")) Machine.output(Machine.command("callgrind_control", step, bookie.pid(), broker.pid()));
                        load.takeCountedSteps();
                        return Map.of(Figure.BROKER_INSTRUCTIONS, dump(broker, "broker") / requests / 100,
                            Figure.BOOKIE_INSTRUCTIONS, dump(bookie, "bookie") / requests / 100);
                    }
                }));
        }
    }

    /** Returns the instructions, and keeps the profile in the output directory. */
    private double dump(Server server, String role) throws Exception {
        Machine.output(Machine.command("callgrind_control", "--dump", server.pid()));
        try (DirectoryStream<Path> dumps = Files.newDirectoryStream(server.directory, "counts.*")) {
            Path kept = Files.createDirectories(options.output()).resolve(role + ".callgrind");
            Files.move(dumps.iterator().next(), kept, StandardCopyOption.REPLACE_EXISTING);
            return Files.readAllLines(kept).stream().filter(line -> line.startsWith("totals:")).map(line -> Double.valueOf(line.split(" ")[1]))
                .findFirst().orElseThrow(() -> new IOException(kept + " has no total"));
        }
    }
}
