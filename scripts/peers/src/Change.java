import java.util.List;
import java.util.Map;
import java.util.stream.IntStream;

/** Pure: one measure of two executables, round by round. A difference up to `slack` is noise, however small the values are. */
record Change(String work, Figure figure, double slack, List<Double> before, List<Double> after) {
    static final String HEADING = "| workload | measure | before | after | ratio | |\n|---|---|---|---|---|---|";
    private static final double TOLERANCE = 0.1;

    /** Throws IllegalArgumentException if a run has no number for the measure, which would otherwise pass. */
    static Change of(String work, Figure figure, double slack, List<Map<Figure, Double>> before, List<Map<Figure, Double>> after) {
        return new Change(work, figure, slack, values(figure, before), values(figure, after));
    }

    private static List<Double> values(Figure figure, List<Map<Figure, Double>> runs) {
        List<Double> values = runs.stream().map(run -> run.getOrDefault(figure, Double.NaN)).toList();
        if (!values.stream().allMatch(Double::isFinite)) throw new IllegalArgumentException("a run did not measure " + figure.heading);
        return values;
    }

    /** A row gets its planned rounds, and up to three times as many while something in it is worse. */
    static boolean needsRound(List<Change> row, int done, int planned) {
        return done < planned || done < 3 * planned && row.stream().anyMatch(Change::isWorse);
    }

    /** The exit status. `failed` has the rows that were not measured. */
    static int status(List<Change> changes, List<String> failed) {
        return failed.isEmpty() && changes.stream().noneMatch(Change::isWorse) ? 0 : 1;
    }

    static String summary(List<Change> changes, List<String> failed) {
        if (status(changes, failed) == 0) return "Nothing got worse by more than a tenth.\n";
        StringBuilder lines = new StringBuilder();
        changes.stream().filter(Change::isWorse).forEach(change -> lines.append(
            "worse: %s: %s, from %s to %s\n".formatted(change.work, change.figure.heading, Rounds.text(change.was()), Rounds.text(change.is()))));
        failed.forEach(row -> lines.append("not measured: " + row + "\n"));
        return lines.toString();
    }

    private double was() {
        return Rounds.median(before.stream());
    }

    private double is() {
        return Rounds.median(after.stream());
    }

    boolean isWorse() {
        return isWorse(was(), is());
    }

    private boolean isWorse(double was, double is) {
        double loss = figure.isBetterHigh() ? was - is : is - was;
        return loss > slack && loss > TOLERANCE * Math.abs(was);
    }

    String line() {
        long lost = IntStream.range(0, before.size()).filter(round -> isWorse(before.get(round), after.get(round))).count();
        return "| %s | %s | %s | %s | %s | %s |".formatted(work, figure.heading, Rounds.text(was()), Rounds.text(is()),
            was() == 0 ? "" : Rounds.text(is() / was()) + "x", isWorse() ? "**worse**, in " + lost + " of " + before.size() + " rounds" : "");
    }
}
