import java.util.ArrayList;
import java.util.EnumSet;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Locale;
import java.util.Map;
import java.util.Set;
import java.util.concurrent.Callable;
import java.util.function.Predicate;
import java.util.stream.Stream;

/** Runs systems in turns and prints their table. It skips the workloads whose titles are not `chosen`, and keeps the others in `finished`. */
record Rounds(int count, Geminga geminga, Predicate<String> chosen, Map<String, List<Entrant>> finished) {
    Rounds(int count, Geminga geminga) {
        this(count, geminga, _ -> true, new LinkedHashMap<>());
    }

    Rounds withCount(int other) {
        return new Rounds(other, geminga, chosen, finished);
    }

    record Entrant(String name, Callable<Map<Figure, Double>> run, List<Map<Figure, Double>> results) {
        Entrant(String name, Callable<Map<Figure, Double>> run) {
            this(name, run, new ArrayList<>());
        }

        boolean has(Figure figure) {
            return results.get(0).containsKey(figure);
        }

        double middle(Figure figure) {
            return median(results.stream().map(result -> result.get(figure)));
        }
    }

    /** The first entrant is the peer. */
    void run(String title, Entrant... entrants) throws Exception {
        if (!chosen.test(title)) return;
        List<Geminga.Sync> syncs = new ArrayList<>();
        int disturbed = 0;
        for (int round = 0; round < count; round++) {
            syncs.add(geminga.sync());
            for (int turn = 0; turn < entrants.length; turn++) {
                Entrant entrant = entrants[(round + turn) % entrants.length]; // another one begins each round
                if (!Machine.settle()) disturbed++;
                Map<Figure, Double> result = entrant.run().call();
                entrant.results().add(result);
                System.err.printf("round %d, %s: %s%n", round + 1, entrant.name(), describe(result));
            }
        }
        finished.put(title, List.of(entrants));
        print(title, entrants);
        System.out.printf("%nAppend and sync of 4 KiB: p50 %s ms, p99 %s ms. Runs that began on a busy machine: %d of %d.%n",
            text(median(syncs.stream().map(Geminga.Sync::p50))), text(median(syncs.stream().map(Geminga.Sync::p99))), disturbed, count * entrants.length);
        for (Entrant entrant : entrants) explainStalls(entrant.name(), entrant.results());
    }

    static String describe(Map<Figure, Double> result) {
        return String.join("; ", result.keySet().stream().sorted().map(figure -> figure.heading + " " + text(result.get(figure))).toList());
    }

    /** Names the rounds whose p99 stands out, which a median hides. */
    static void explainStalls(String name, List<Map<Figure, Double>> results) {
        if (!results.getFirst().containsKey(Figure.LONGEST_SYNC)) return;
        double best = results.stream().mapToDouble(result -> result.get(Figure.P99)).min().orElseThrow();
        for (int round = 1; round <= results.size(); round++) {
            Map<Figure, Double> result = results.get(round - 1);
            double p99 = result.get(Figure.P99);
            String run = "%s, round %d: p99 %s ms; longest bare sync %s ms".formatted(name, round, text(p99), text(result.get(Figure.LONGEST_SYNC)));
            Stall.of(p99, best, result.get(Figure.LONGEST_SYNC), result.get(Figure.LATEST_WAKE))
                .ifPresent(stall -> System.out.println(run + ". Probably " + stall.explanation + "."));
        }
    }

    /** As `run`, where the last entrant is Geminga. Returns these of its results, each beside the peer's if there is one. */
    List<Report.Ratio> ratios(String title, List<Figure> reported, Entrant... entrants) throws Exception {
        if (!chosen.test(title)) return List.of();
        run(title, entrants);
        Entrant peer = entrants[0];
        Entrant ours = entrants[entrants.length - 1];
        return reported.stream().filter(ours::has).map(figure -> peer != ours && peer.has(figure)
            ? Report.Ratio.of(title, figure, ours, peer) : new Report.Ratio(title, figure, "", ours.middle(figure), 0)).toList();
    }

    private static void print(String title, Entrant[] entrants) {
        Entrant peer = entrants[0];
        Set<Figure> figures = EnumSet.noneOf(Figure.class);
        for (Entrant entrant : entrants) figures.addAll(entrant.results().get(0).keySet());
        StringBuilder table = new StringBuilder("\n| " + title + " |");
        figures.forEach(figure -> table.append(" " + figure.heading + " |"));
        table.append("\n|" + "---|".repeat(figures.size() + 1));
        for (Entrant entrant : entrants) {
            table.append("\n| " + entrant.name() + " |");
            for (Figure figure : figures) {
                if (!entrant.has(figure)) {
                    table.append(" |");
                    continue;
                }
                boolean hasRatio = entrant != peer && peer.has(figure) && peer.middle(figure) != 0;
                String ratio = hasRatio ? " (" + text(entrant.middle(figure) / peer.middle(figure)) + "x)" : "";
                table.append(" " + text(entrant.middle(figure)) + ratio + " |");
            }
        }
        System.out.println(table);
    }

    static double median(Stream<Double> values) {
        List<Double> sorted = values.sorted().toList();
        return (sorted.get((sorted.size() - 1) / 2) + sorted.get(sorted.size() / 2)) / 2;
    }

    static String text(double value) {
        return String.format(Locale.ROOT, value < 100 ? "%.2f" : "%,.0f", value);
    }
}
