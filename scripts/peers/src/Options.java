import java.nio.file.Files;
import java.nio.file.Path;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.stream.Stream;

/** The command line. */
record Options(Path executable, List<String> rows, Path output, int rounds, int seconds, int warmup, int bookies, int rate, int topics,
    int cpuTopics, int backlogMib, int tmpfsMib, int messages, int kafkaMib, int pulsarMib, int keyedRate, int sparsePartitions,
    int partitionKib, int largeMib, int rest) {
    /** Those beside Kafka come first, because they share two clusters. The last of them leaves many partitions behind. */
    static final List<String> CLUSTER_ROWS =
        List.of("keyed", "fanout", "commits", "backlog", "sparse", "cluster-pulsar", "large-batches", "small-syncs", "instructions");
    /** The rows of the table of ratios, in its order. */
    static final List<String> TABLE = Stream.concat(CLUSTER_ROWS.stream(),
        Stream.of("catch-up", "publish", "publish-tmpfs", "latency", "latency-tmpfs", "topics", "cpu", "transactions")).toList();
    private static final List<String> OTHER_ROWS = List.of("rust", "python", "go", "java", "typescript", "kafka", "mirror", "pulsar", "rabbitmq", "rocketmq", "remoting");
    static final String USAGE = """
        usage: scripts/peers/compare EXECUTABLE [ROW]... [OPTION VALUE]...
          EXECUTABLE          a release build of geminga
          ROW                 catch-up, publish, publish-tmpfs, latency, latency-tmpfs, topics, cpu, transactions: the default;
                              keyed, fanout, commits, backlog, sparse, cluster-pulsar, large-batches, small-syncs, instructions, or cluster
                              for these nine; rust, python, go, java, typescript, kafka, mirror, pulsar, rabbitmq, rocketmq, remoting,
                              which are not in the table of ratios
          --output target/peers  the directory for ratios.md and ratios.svg
          --rounds 5          runs of each system
          --seconds 4         the counted time of a run; half of it in the row transactions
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
          --keyed-rate 5000   messages a second in the rows keyed and cluster-pulsar
          --sparse-partitions 999  partitions in the row sparse
          --partition-kib 1024  the size of a partition in the row backlog
          --large-mib 512     the size of the topic in the row large-batches
          --rest 60           seconds between writing and reading in these two rows""";

    static long messagesIn(int mib) {
        return ((long) mib << 20) / Steady.VALUE_BYTES;
    }

    /** Throws IllegalArgumentException with what is wrong. */
    static Options parse(String[] args) {
        if (args.length == 0 || !Files.isRegularFile(Path.of(args[0])) || !Files.isExecutable(Path.of(args[0]))) {
            throw new IllegalArgumentException("the first argument is the path of an executable, such as target/release/geminga");
        }
        Map<String, Integer> numbers = new HashMap<>(
            Map.of("--rounds", 5, "--seconds", 4, "--warmup", 12, "--bookies", 1, "--rate", 10_000, "--topics", 1_000, "--cpu-topics", 200));
        numbers.putAll(Map.of("--backlog-mib", 2_048, "--tmpfs-mib", 1_024, "--messages", 200_000, "--kafka-mib", 1_024, "--pulsar-mib", 2_048));
        numbers.putAll(Map.of("--keyed-rate", 5_000, "--sparse-partitions", 999, "--partition-kib", 1_024, "--large-mib", 512, "--rest", 60));
        List<String> rows = new ArrayList<>();
        Path output = Path.of("target/peers");
        for (int i = 1; i < args.length; i++) {
            String word = args[i];
            if (TABLE.contains(word) || OTHER_ROWS.contains(word)) {
                rows.add(word);
            } else if (word.equals("cluster")) {
                rows.addAll(CLUSTER_ROWS);
            } else if (word.equals("--output")) {
                if (++i == args.length) throw new IllegalArgumentException("--output takes a directory");
                output = Path.of(args[i]);
            } else if (!numbers.containsKey(word)) {
                throw new IllegalArgumentException(word + " is neither a row nor an option");
            } else if (++i < args.length && args[i].matches("[1-9][0-9]{0,5}")) {
                numbers.put(word, Integer.parseInt(args[i]));
            } else {
                throw new IllegalArgumentException(word + " takes a number from 1 to 999999");
            }
        }
        // The row cpu comes just before publish: they share a Pulsar, and its CPU is counted before it has a flood to clean up.
        if (rows.isEmpty()) rows = List.of("catch-up", "cpu", "publish", "publish-tmpfs", "latency", "latency-tmpfs", "topics", "transactions");
        return new Options(Path.of(args[0]).toAbsolutePath(), rows, output, numbers.get("--rounds"), numbers.get("--seconds"),
            numbers.get("--warmup"), numbers.get("--bookies"), numbers.get("--rate"), numbers.get("--topics"), numbers.get("--cpu-topics"),
            numbers.get("--backlog-mib"), numbers.get("--tmpfs-mib"), numbers.get("--messages"), numbers.get("--kafka-mib"),
            numbers.get("--pulsar-mib"), numbers.get("--keyed-rate"), numbers.get("--sparse-partitions"), numbers.get("--partition-kib"),
            numbers.get("--large-mib"), numbers.get("--rest"));
    }
}
