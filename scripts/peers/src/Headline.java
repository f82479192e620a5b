import com.google.gson.Gson;
import java.io.IOException;
import java.io.InputStream;
import java.io.OutputStream;
import java.nio.file.Files;
import java.nio.file.Path;
import java.security.DigestInputStream;
import java.security.MessageDigest;
import java.security.NoSuchAlgorithmException;
import java.util.ArrayList;
import java.util.EnumMap;
import java.util.HashMap;
import java.util.HexFormat;
import java.util.List;
import java.util.Map;
import java.util.Optional;

/** The files of the row set `headline`. Each row is saved by itself, and the tables have only rows of the same executable. */
record Headline(Path directory, String build) {
    static Headline of(Options options) throws IOException, NoSuchAlgorithmException {
        MessageDigest digest = MessageDigest.getInstance("SHA-256");
        try (InputStream executable = new DigestInputStream(Files.newInputStream(options.executable()), digest)) {
            executable.transferTo(OutputStream.nullOutputStream());
        }
        return new Headline(options.output().resolve("headline"), HexFormat.of().formatHex(digest.digest()));
    }

    /** `finished` has the entrants of each workload so far, by title. */
    void save(String row, Map<String, List<Rounds.Entrant>> finished) throws IOException {
        HeadlineTable.Workload workload = HeadlineTable.WORKLOADS.get(HeadlineTable.ROWS.indexOf(row));
        List<Rounds.Entrant> entrants = finished.entrySet().stream().filter(entry -> entry.getKey().contains(workload.title())).findFirst()
            .orElseThrow(() -> new IOException("no result for " + workload.name())).getValue();
        List<Map<Figure, Double>> medians = new ArrayList<>();
        for (Rounds.Entrant entrant : entrants) {
            Map<Figure, Double> middle = new EnumMap<>(Figure.class);
            for (Figure figure : entrant.results().getFirst().keySet()) middle.put(figure, entrant.middle(figure));
            middle.values().removeIf(value -> !Double.isFinite(value));
            medians.add(middle);
        }
        for (Figure figure : workload.figures()) {
            if (!medians.getFirst().containsKey(figure) || !medians.getLast().containsKey(figure)) throw new IOException("no result for " + figure.heading);
        }
        HeadlineTable.Result result = new HeadlineTable.Result(build, entrants.getFirst().results().size(), medians);
        Files.writeString(Files.createDirectories(directory).resolve(row + ".json"), new Gson().toJson(result));
        write();
    }

    /** Writes the tables and the chart anew, and returns the tables. */
    String write() throws IOException {
        Map<String, HeadlineTable.Result> results = new HashMap<>();
        for (String row : HeadlineTable.ROWS) {
            Path saved = directory.resolve(row + ".json");
            if (Files.exists(saved)) results.put(row, new Gson().fromJson(Files.readString(saved), HeadlineTable.Result.class));
        }
        results.values().removeIf(result -> !result.build().equals(build));
        HeadlineTable table = new HeadlineTable(results);
        Files.writeString(Files.createDirectories(directory).resolve("table.md"), table.table());
        Files.writeString(directory.resolve("performance.svg"), table.chart());
        Optional<String> diskless = table.disklessTable();
        if (diskless.isPresent()) Files.writeString(directory.resolve("diskless.md"), diskless.get());
        else Files.deleteIfExists(directory.resolve("diskless.md"));
        return table.table() + "\n" + diskless.orElse("");
    }
}
