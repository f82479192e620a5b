import com.google.gson.Gson;
import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.ArrayList;
import java.util.List;
import java.util.Locale;
import java.util.function.Function;

/** The table and the chart of ratios. Each row is saved by itself, so a later run can repeat one row and keep the others. */
record Report(Path directory) {
    private static final int LABELS = 470;
    private static final int PLOT = 400;
    private static final int LINE = 32;
    private static final int TOP = 54;
    /** The chart's axis goes from 1/8 to 8. */
    private static final int DOUBLINGS = 3;

    /** Two medians. Without a peer, `theirs` is 0. */
    record Ratio(String work, Figure figure, String peer, double ours, double theirs) {
        static Ratio of(String work, Figure figure, Rounds.Entrant ours, Rounds.Entrant peer) {
            return new Ratio(work, figure, peer.name(), ours.middle(figure), peer.middle(figure));
        }

        String line() {
            String beside = theirs == 0 ? "| | |" : "%s | %s | %s |".formatted(peer, Rounds.text(theirs), text());
            return "| %s | %s | %s | %s".formatted(work, figure.heading, Rounds.text(ours), beside);
        }

        String text() {
            double ratio = ours / theirs;
            return String.format(Locale.ROOT, ratio < 0.1 ? "%.2gx" : "%.2fx", ratio);
        }

        /** Above 1 where Geminga is better. */
        double advantage() {
            return figure.isBetterHigh() ? ours / theirs : theirs / ours;
        }
    }

    void save(String row, List<Ratio> ratios) throws IOException {
        System.out.println("\n" + table(ratios));
        Files.writeString(Files.createDirectories(directory).resolve(row + ".json"), new Gson().toJson(ratios));
        List<Ratio> all = new ArrayList<>();
        for (String name : Options.TABLE) {
            Path saved = directory.resolve(name + ".json");
            if (Files.exists(saved)) all.addAll(List.of(new Gson().fromJson(Files.readString(saved), Ratio[].class)));
        }
        Files.writeString(directory.resolve("ratios.md"), table(all));
        Files.writeString(directory.resolve("ratios.svg"),
            chart("Geminga's results divided by those of other systems", all.stream().filter(ratio -> ratio.theirs() > 0).toList(), Ratio::text));
    }

    private static String table(List<Ratio> ratios) {
        StringBuilder table = new StringBuilder("| workload | measure | Geminga | compared with | its result | ratio |\n|---|---|---|---|---|---|\n");
        ratios.forEach(ratio -> table.append(ratio.line()).append('\n'));
        return table.toString();
    }

    /** It has its own background, so it reads the same on light and dark pages. */
    static String chart(String title, List<Ratio> ratios, Function<Ratio, String> text) {
        int width = LABELS + PLOT + 90;
        int bottom = TOP + LINE * ratios.size();
        int middle = LABELS + PLOT / 2;
        StringBuilder svg = new StringBuilder("""
            <svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 %d %d" font-family="sans-serif" font-size="13" fill="#1f2328" role="img">
            <title>%s</title>
            <rect width="100%%" height="100%%" rx="8" fill="#f6f8fa"/>
            <text x="%d" y="20" text-anchor="end">&#8592; Geminga is worse</text>
            <text x="%d" y="20">Geminga is better &#8594;</text>
            <text x="%d" y="42" text-anchor="end">ratio</text>
            """.formatted(width, bottom + 12, title, middle - 10, middle + 10, width - 14));
        for (int step = -DOUBLINGS; step <= DOUBLINGS; step++) {
            int x = middle + step * PLOT / (2 * DOUBLINGS);
            svg.append("""
                <path d="M%d %dV%d" stroke="%s"/><text x="%d" y="42" text-anchor="middle" fill="#59636e">%dx</text>
                """.formatted(x, TOP - 6, bottom, step == 0 ? "#59636e" : "#d1d9e0", x, 1 << Math.abs(step)));
        }
        int y = TOP;
        for (Ratio ratio : ratios) {
            double doublings = Math.max(-DOUBLINGS, Math.min(DOUBLINGS, Math.log(ratio.advantage()) / Math.log(2)));
            long length = Math.round(doublings * PLOT / (2 * DOUBLINGS));
            svg.append("""
                <text x="14" y="%d">%s: %s</text><text x="14" y="%d" font-size="10" fill="#59636e">%s</text>
                <rect x="%d" y="%d" width="%d" height="16" fill="%s"/><text x="%d" y="%d" text-anchor="end">%s</text>
                """.formatted(y + 10, ratio.work(), ratio.figure() == Figure.RATE ? "rate" : ratio.figure().heading.split(",")[0], y + 21, ratio.peer(),
                middle + Math.min(length, 0), y + 3, Math.max(Math.abs(length), 1), length < 0 ? "#bc4c00" : "#0969da", width - 14, y + 16, text.apply(ratio)));
            y += LINE;
        }
        return svg.append("</svg>\n").toString();
    }
}
