import java.nio.file.Files;
import java.nio.file.Path;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.stream.Stream;

/** The command line. With `against`, the rows are those of `Regressions`. */
record Options(Path executable, Optional<Path> against, boolean isHeadline, List<String> rows, Path output, int rounds, int seconds, int warmup,
    int bookies, int rate, int topics, int cpuTopics, int backlogMib, int tmpfsMib, int messages, int kafkaMib, int pulsarMib, int keyedRate,
    int sparsePartitions, int partitionKib, int largeMib, int rest, int delayedRate, int diskMb, int diskIops) {
    /** Those beside Kafka come first, because they share two clusters. The last of them leaves many partitions behind. */
    static final List<String> CLUSTER_ROWS =
        List.of("keyed", "fanout", "commits", "backlog", "sparse", "cluster-pulsar", "large-batches", "small-syncs", "instructions");
    private static final List<String> SPEED_ROWS = List.of("highest", "half-rate", "commits", "backlog", "cluster-catch-up", "delayed");
    /** The rows of the table of ratios, in its order. */
    static final List<String> TABLE = Stream.concat(CLUSTER_ROWS.stream(), Stream.of("highest", "half-rate", "cluster-catch-up", "throttled", "diskless",
        "catch-up", "publish", "publish-tmpfs", "latency", "latency-tmpfs", "topics", "cpu", "transactions", "delayed")).toList();
    private static final List<String> OTHER_ROWS = List.of("rust", "python", "go", "java", "typescript", "kafka", "mirror", "pulsar", "rabbitmq", "rocketmq", "remoting",
        "diskless-counts");
    static final String USAGE = """
        usage: scripts/peers/compare EXECUTABLE [ROW]... [OPTION VALUE]...
          EXECUTABLE          a release build of geminga
          ROW                 catch-up, publish, publish-tmpfs, latency, latency-tmpfs, topics, cpu, transactions: the default;
                              keyed, fanout, commits, backlog, sparse, cluster-pulsar, large-batches, small-syncs, instructions, or cluster
                              for these nine; highest, half-rate, cluster-catch-up, delayed, or speed for these four with commits and backlog;
                              throttled, diskless; rust, python, go, java, typescript, kafka, mirror, pulsar, rabbitmq, rocketmq, remoting,
                              diskless-counts, which are not in the table of ratios
          headline            the manual's tables and chart, with --rounds 3: one workload each of keyed, commits, backlog, cluster-catch-up,
                              publish, rabbitmq and diskless, which has one round. Name some of these rows to repeat only them
          --against EARLIER   compare with this executable instead of peers; exit with 1 if something is worse by more than a tenth.
                              The rows are then volume, batches, commits, keyed, backlog, delayed, compressed, waiting, catch-up, publish,
                              latency, all by default, with --rounds 3 --seconds 3 --rest 45 --backlog-mib 1024
          --output target/peers  the directory for ratios.md, ratios.svg and headline/
          --rounds 5          runs of each system
          --seconds 4         the counted time of a run; half of it in the row transactions, and 15 times as much for a diskless topic
          --warmup 12         seconds of the row's load that a peer gets before the rounds
          --bookies 1         bookies of the standalone
          --rate 10000        messages a second in the latency rows
          --topics 1000       topics of 10 messages a second in the row topics
          --cpu-topics 200    the same in the row cpu
          --backlog-mib 2048  the backlog in the row catch-up
          --tmpfs-mib 1024    the size of a run in the row publish-tmpfs
          --messages 200000   messages of a run in the rows of the SDKs and rabbitmq
          --kafka-mib 1024    the size of a run in the rows kafka and mirror
          --pulsar-mib 2048   the size of a run in the row pulsar
          --keyed-rate 5000   messages a second in the rows keyed and cluster-pulsar; the first rate of a search
          --sparse-partitions 999  partitions in the row sparse
          --partition-kib 1024  the size of a partition in the row backlog
          --large-mib 512     the topic in the rows large-batches and cluster-catch-up, the backlog in half-rate, and a third of a run in throttled
          --rest 60           seconds between writing and reading in the rows backlog, large-batches and half-rate
          --delayed-rate 100000  messages a second in the row delayed
          --disk-mb 125       MB a second of each disk in the row throttled
          --disk-iops 3000    its operations a second""";

    static long messagesIn(int mib) {
        return ((long) mib << 20) / Steady.VALUE_BYTES;
    }

    /** Throws IllegalArgumentException with what is wrong. */
    static Options parse(String[] args) {
        if (args.length == 0 || !isExecutable(args[0])) {
            throw new IllegalArgumentException("the first argument is the path of an executable, such as target/release/geminga");
        }
        Map<String, Integer> numbers = new HashMap<>(
            Map.of("--rounds", 5, "--seconds", 4, "--warmup", 12, "--bookies", 1, "--rate", 10_000, "--topics", 1_000, "--cpu-topics", 200));
        numbers.putAll(Map.of("--backlog-mib", 2_048, "--tmpfs-mib", 1_024, "--messages", 200_000, "--kafka-mib", 1_024, "--pulsar-mib", 2_048));
        numbers.putAll(Map.of("--keyed-rate", 5_000, "--sparse-partitions", 999, "--partition-kib", 1_024, "--large-mib", 512, "--rest", 60));
        numbers.putAll(Map.of("--delayed-rate", 100_000, "--disk-mb", 125, "--disk-iops", 3_000));
        boolean hasPeers = !List.of(args).contains("--against");
        if (!hasPeers) numbers.putAll(Map.of("--rounds", 3, "--seconds", 3, "--rest", 45, "--backlog-mib", 1_024));
        boolean isHeadline = hasPeers && List.of(args).contains("headline");
        if (isHeadline) numbers.put("--rounds", 3);
        List<String> known = isHeadline ? HeadlineTable.ROWS : hasPeers ? Stream.concat(TABLE.stream(), OTHER_ROWS.stream()).toList() : Regressions.ROWS;
        List<String> rows = new ArrayList<>();
        Optional<Path> against = Optional.empty();
        Path output = Path.of("target/peers");
        for (int i = 1; i < args.length; i++) {
            String word = args[i];
            if (known.contains(word)) {
                rows.add(word);
            } else if (isHeadline && word.equals("headline")) {
                continue;
            } else if (hasPeers && !isHeadline && List.of("cluster", "speed").contains(word)) {
                rows.addAll(word.equals("cluster") ? CLUSTER_ROWS : SPEED_ROWS);
            } else if (word.equals("--against")) {
                if (++i == args.length || !isExecutable(args[i])) throw new IllegalArgumentException("--against takes the path of an executable");
                against = Optional.of(Path.of(args[i]).toAbsolutePath());
            } else if (word.equals("--output")) {
                if (++i == args.length) throw new IllegalArgumentException("--output takes a directory");
                output = Path.of(args[i]);
            } else if (!numbers.containsKey(word)) {
                throw new IllegalArgumentException(word + " is neither an option nor a row " + (isHeadline ? "of headline" : hasPeers ? "beside peers" : "of --against"));
            } else if (++i < args.length && args[i].matches("[1-9][0-9]{0,5}")) {
                numbers.put(word, Integer.parseInt(args[i]));
            } else {
                throw new IllegalArgumentException(word + " takes a number from 1 to 999999");
            }
        }
        if (!hasPeers || isHeadline) rows = rows.isEmpty() ? known : known.stream().filter(rows::contains).toList();
        // The row cpu comes just before publish: they share a Pulsar, and its CPU is counted before it has a flood to clean up.
        if (rows.isEmpty()) rows = List.of("catch-up", "cpu", "publish", "publish-tmpfs", "latency", "latency-tmpfs", "topics", "transactions");
        return new Options(Path.of(args[0]).toAbsolutePath(), against, isHeadline, rows, output, numbers.get("--rounds"), numbers.get("--seconds"),
            numbers.get("--warmup"), numbers.get("--bookies"), numbers.get("--rate"), numbers.get("--topics"), numbers.get("--cpu-topics"),
            numbers.get("--backlog-mib"), numbers.get("--tmpfs-mib"), numbers.get("--messages"), numbers.get("--kafka-mib"),
            numbers.get("--pulsar-mib"), numbers.get("--keyed-rate"), numbers.get("--sparse-partitions"), numbers.get("--partition-kib"),
            numbers.get("--large-mib"), numbers.get("--rest"), numbers.get("--delayed-rate"), numbers.get("--disk-mb"), numbers.get("--disk-iops"));
    }

    private static boolean isExecutable(String path) {
        return Files.isRegularFile(Path.of(path)) && Files.isExecutable(Path.of(path));
    }
}
