import java.math.BigDecimal;
import java.math.MathContext;
import java.util.ArrayList;
import java.util.List;
import java.util.Locale;
import java.util.Map;
import java.util.Optional;

/** The tables and the chart of the manual's performance page, from the results so far, by row. It does no I/O. */
record HeadlineTable(Map<String, Result> results) {
    /** The medians of each system: the peer first, and Geminga last. `build` is the digest of the executable. */
    record Result(String build, int rounds, List<Map<Figure, Double>> medians) {}

    /** Of the workloads of `row`, the one whose title contains `title`. */
    record Workload(String row, String title, String name, String peer, List<Figure> figures) {}

    static final String DISKLESS = "diskless";
    private static final String KAFKA = "Kafka, no fsync";
    /** Those that share the two clusters come first. */
    static final List<Workload> WORKLOADS = List.of(
        new Workload("keyed", "keyed, ", "keyed messages on 100 partitions", KAFKA, List.of(Figure.RATE, Figure.P99, Figure.CPU)),
        new Workload("commits", "100 new offsets", "committing 100 offsets", KAFKA, List.of(Figure.COMMIT_CPU)),
        new Workload("backlog", "of 1 KiB, the other 99", "reading a backlog of 99 partitions", KAFKA, List.of(Figure.RATE, Figure.CPU)),
        new Workload("cluster-catch-up", "catch-up on one partition", "catching up on one partition", KAFKA, List.of(Figure.RATE)),
        new Workload("publish", "durable publish", "durable publishing", "Pulsar", List.of(Figure.RATE)),
        new Workload("rabbitmq", "behind a backlog of 0", "a quorum queue", "RabbitMQ", List.of(Figure.RATE, Figure.P99)),
        new Workload(DISKLESS, "batches/s of 16 KiB", "a diskless topic", KAFKA, List.of(Figure.CROSS_ZONE, Figure.CONFIRM_P99)));
    static final List<String> ROWS = WORKLOADS.stream().map(Workload::row).toList();
    private static final List<Figure> DISKLESS_FIGURES = List.of(Figure.RATE, Figure.CROSS_ZONE, Figure.BOOKIE_BYTES, Figure.CONFIRM_P99, Figure.P99,
        Figure.GB_CPU, Figure.ALL_GB_CPU, Figure.ALL_PUTS, Figure.ALL_GETS);

    static boolean shows(String title) {
        return WORKLOADS.stream().anyMatch(workload -> title.contains(workload.title()));
    }

    String table() {
        StringBuilder table = new StringBuilder("| workload | measure | Geminga | peer | peer's result | ratio |\n|---|---|--:|---|--:|--:|\n");
        for (Report.Ratio ratio : ratios()) {
            table.append("| %s | %s | %s | %s | %s | %s |\n".formatted(ratio.work(), heading(ratio.figure()), text(ratio.ours(), 3), ratio.peer(),
                text(ratio.theirs(), 3), text(ratio.advantage(), 2)));
        }
        return table + "\n" + note() + "\n";
    }

    /** The number of rounds of each workload, and the workloads without a result. */
    private String note() {
        List<String> sentences = new ArrayList<>();
        int usual = results.values().stream().mapToInt(Result::rounds).max().orElse(1);
        sentences.add("Results are " + ofRounds(usual) + ".");
        for (Workload workload : WORKLOADS) {
            Result result = results.get(workload.row());
            if (result == null) sentences.add("Not measured: " + workload.name() + ".");
            else if (result.rounds() != usual) sentences.add("Those for " + workload.name() + " are " + ofRounds(result.rounds()) + ".");
        }
        return String.join(" ", sentences);
    }

    private static String ofRounds(int count) {
        return count == 1 ? "of one round" : "medians of " + count + " rounds";
    }

    Optional<String> disklessTable() {
        return Optional.ofNullable(results.get(DISKLESS)).map(Result::medians).map(medians -> {
            StringBuilder table = new StringBuilder("| measure | ordinary topic | diskless topic | Kafka |\n|---|--:|--:|--:|\n");
            for (Figure figure : DISKLESS_FIGURES) {
                table.append("| " + heading(figure) + " |");
                for (Map<Figure, Double> system : List.of(medians.get(1), medians.getLast(), medians.getFirst())) {
                    table.append(system.containsKey(figure) ? " " + text(system.get(figure), 3) + " |" : " |");
                }
                table.append('\n');
            }
            return table.toString();
        });
    }

    String chart() {
        return Report.chart("Geminga beside other systems; above 1, Geminga is better",
            ratios().stream().filter(ratio -> Double.isFinite(ratio.advantage())).toList(), ratio -> text(ratio.advantage(), 2));
    }

    private List<Report.Ratio> ratios() {
        List<Report.Ratio> ratios = new ArrayList<>();
        for (Workload workload : WORKLOADS) {
            if (!results.containsKey(workload.row())) continue;
            List<Map<Figure, Double>> medians = results.get(workload.row()).medians();
            for (Figure figure : workload.figures()) {
                ratios.add(new Report.Ratio(workload.name(), figure, workload.peer(), medians.getLast().get(figure), medians.getFirst().get(figure)));
            }
        }
        return ratios;
    }

    private static String heading(Figure figure) {
        return figure.heading.replace(", us ", ", µs ");
    }

    /** Rounds to so many significant digits. A ratio to zero has no text. */
    private static String text(double value, int digits) {
        if (!Double.isFinite(value)) return "";
        BigDecimal rounded = BigDecimal.valueOf(value).round(new MathContext(digits));
        return String.format(Locale.ROOT, "%,." + Math.max(0, rounded.scale()) + "f", rounded);
    }
}
