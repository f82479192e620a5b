import java.nio.file.Path;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.Optional;
import java.util.OptionalInt;

/** The unit tests of the comparison's decisions. They start no process. */
final class Tests {
    private static final String EXECUTABLE = "/bin/sh";

    public static void main(String[] args) {
        aSearchEndsWithinATenthBelowTheCapacity();
        aSearchEndsAtItsBounds();
        aStallIsThatOfWhateverWaitedAsLong();
        moreThanATenthIsWorseInEitherDirection();
        aDifferenceWithinTheSlackIsNotWorse();
        oneBadRoundIsNotWorse();
        aMissingResultDoesNotPass();
        aWorseRowGetsMoreRounds();
        theSummaryNamesWhatIsWorseOrFailed();
        theCommandLineChoosesRows();
        aDiskLimitHasTheFilesOfItsVersion();
        theHeadlineHasItsOwnRowsAndWorkloads();
        aHeadlineRatioAboveOneIsBetterForGeminga();
        theHeadlineNamesRoundsAndMissingRows();
    }

    private static void aSearchEndsWithinATenthBelowTheCapacity() {
        for (int capacity = RateSearch.RATE_MIN; capacity < RateSearch.RATE_MAX; capacity += 1 + capacity / 50) {
            for (int first : List.of(0, 5_000, capacity, 999_999)) {
                int found = search(capacity, first);
                expect(true, found <= capacity && capacity <= 1.1 * found);
            }
        }
    }

    private static void aSearchEndsAtItsBounds() {
        expect(0, search(RateSearch.RATE_MIN - 1, 5_000));
        expect(RateSearch.RATE_MAX, search(Integer.MAX_VALUE, 5_000));
    }

    /** No rate is tried twice, and none above twice the capacity but the first and its halves. */
    private static int search(int capacity, int first) {
        RateSearch search = RateSearch.UNTRIED;
        List<Integer> tried = new ArrayList<>();
        for (OptionalInt next; (next = search.next(first)).isPresent(); ) {
            int rate = next.getAsInt();
            expect(true, !tried.contains(rate) && tried.size() < 24 && rate <= Math.max(first, 2L * capacity));
            tried.add(rate);
            search = search.after(rate, rate <= capacity);
        }
        return search.held();
    }

    private static void aStallIsThatOfWhateverWaitedAsLong() {
        expect(Optional.of(Stall.DISK), Stall.of(400, 5, 380, 3));
        expect(Optional.of(Stall.MACHINE), Stall.of(400, 5, 380, 380));
        expect(Optional.of(Stall.SYSTEM), Stall.of(400, 5, 22, 3));
        expect(Optional.empty(), Stall.of(9, 1, 380, 3));
        expect(Optional.empty(), Stall.of(200, 150, 380, 3));
    }

    private static Change change(Figure figure, double slack, double before, double after) {
        return new Change("work", figure, slack, List.of(before), List.of(after));
    }

    private static void moreThanATenthIsWorseInEitherDirection() {
        expect(List.of(false, false, true), List.of(50, 110, 111).stream().map(cpu -> change(Figure.CPU, 0, 100, cpu).isWorse()).toList());
        expect(List.of(false, false, true), List.of(200, 90, 89).stream().map(rate -> change(Figure.RATE, 0, 100, rate).isWorse()).toList());
    }

    private static void aDifferenceWithinTheSlackIsNotWorse() {
        expect(false, change(Figure.COPY_READ, 0.05, 0, 0.04).isWorse());
        expect("| work | device bytes read per byte of a copy | 0.00 | 0.06 |  | **worse**, in 1 of 1 rounds |", change(Figure.COPY_READ, 0.05, 0, 0.06).line());
    }

    private static void oneBadRoundIsNotWorse() {
        List<Double> before = List.of(10.0, 10.0, 10.0);
        expect(false, new Change("work", Figure.P99, 0, before, List.of(10.0, 400.0, 10.0)).isWorse());
        expect(true, new Change("work", Figure.P99, 0, before, List.of(12.0, 400.0, 10.0)).line().contains("in 2 of 3 rounds"));
    }

    private static void aMissingResultDoesNotPass() {
        List<Map<Figure, Double>> measured = List.of(Map.of(Figure.CPU, 1.0));
        expectRefusal(() -> Change.of("work", Figure.CPU, 0, measured, List.of(Map.of())));
        expectRefusal(() -> Change.of("work", Figure.CPU, 0, List.of(Map.of(Figure.CPU, Double.POSITIVE_INFINITY)), measured));
    }

    private static void aWorseRowGetsMoreRounds() {
        Change same = change(Figure.CPU, 0, 1, 1);
        Change worse = change(Figure.CPU, 0, 1, 2);
        expect(true, Change.needsRound(List.of(), 0, 1));
        expect(true, Change.needsRound(List.of(same), 2, 3));
        expect(false, Change.needsRound(List.of(same), 3, 3));
        expect(true, Change.needsRound(List.of(same, worse), 8, 3));
        expect(false, Change.needsRound(List.of(same, worse), 9, 3));
    }

    private static void theSummaryNamesWhatIsWorseOrFailed() {
        List<Change> fine = List.of(change(Figure.RATE, 0, 100, 100));
        List<Change> mixed = List.of(fine.getFirst(), change(Figure.SENT_BYTES, 0, 150, 3387));
        expect("Nothing got worse by more than a tenth.\n", Change.summary(fine, List.of()));
        expect("worse: work: bytes sent a message, from 150 to 3,387\nnot measured: volume\n", Change.summary(mixed, List.of("volume")));
        expect(List.of(0, 1, 1), List.of(Change.status(fine, List.of()), Change.status(mixed, List.of()), Change.status(fine, List.of("volume"))));
    }

    private static Options parse(String line) {
        return Options.parse((EXECUTABLE + " " + line).split(" "));
    }

    private static void theCommandLineChoosesRows() {
        String against = "--against " + EXECUTABLE;
        expect(List.of(11, 3), List.of(parse(against).rows().size(), parse(against).rounds()));
        expect(List.of("volume", "waiting"), parse("waiting " + against + " volume waiting").rows());
        expect(2, parse("--rounds 2 " + against).rounds());
        expect(List.of("highest", "half-rate", "commits", "backlog", "cluster-catch-up", "delayed"), parse("speed").rows());
        expect(List.of(Optional.empty(), 5), List.of(parse("keyed").against(), parse("keyed").rounds()));
        for (String wrong : List.of("volume", "pulsar " + against, "--against", "--against /", "--rounds 0", "nothing")) expectRefusal(() -> parse(wrong));
    }

    private static void aDiskLimitHasTheFilesOfItsVersion() {
        DiskLimit limit = new DiskLimit(Path.of("unused"), 125_000_000, 3_000);
        expect(List.of(Map.entry("io.max", "8:0 riops=3000 wiops=3000 rbps=125000000 wbps=125000000")), limit.settings(true, "8:0"));
        expect(List.of(Map.entry("blkio.throttle.write_iops_device", "8:0 3000"), Map.entry("blkio.throttle.read_bps_device", "8:0 125000000")),
            limit.settings(false, "8:0").subList(1, 3));
    }

    private static void theHeadlineHasItsOwnRowsAndWorkloads() {
        expect(List.of(HeadlineTable.ROWS, 3), List.of(parse("headline").rows(), parse("headline").rounds()));
        expect(List.of("keyed", "rabbitmq"), parse("rabbitmq headline keyed").rows());
        for (String wrong : List.of("headline sparse", "headline speed", "headline --against " + EXECUTABLE)) expectRefusal(() -> parse(wrong));
        expect(true, HeadlineTable.shows("backlog, batches of 1 KiB, the other 99"));
        expect(false, HeadlineTable.shows("backlog, batches of 16 KiB, the other 99"));
    }

    private static HeadlineTable someHeadlineRows() {
        return new HeadlineTable(Map.of(
            "backlog", new HeadlineTable.Result("build", 3,
                List.of(Map.of(Figure.RATE, 400_000.0, Figure.CPU, 1.25), Map.of(Figure.RATE, 812_345.0, Figure.CPU, 5.0))),
            "diskless", new HeadlineTable.Result("build", 1, List.of(Map.of(Figure.CROSS_ZONE, 3.0, Figure.CONFIRM_P99, 100.0),
                Map.of(Figure.CROSS_ZONE, 2.5), Map.of(Figure.CROSS_ZONE, 0.0, Figure.CONFIRM_P99, 400.0)))));
    }

    private static void aHeadlineRatioAboveOneIsBetterForGeminga() {
        HeadlineTable table = someHeadlineRows();
        expect(List.of("| reading a backlog of 99 partitions | msg/s | 812,000 | Kafka, no fsync | 400,000 | 2.0 |",
            "| reading a backlog of 99 partitions | server CPU, µs a message | 5.0 | Kafka, no fsync | 1.25 | 0.25 |",
            "| a diskless topic | cross-zone bytes per byte | 0.0 | Kafka, no fsync | 3.0 |  |"), table.table().lines().skip(2).limit(3).toList());
        expect(true, table.chart().contains(">0.25</text>"));
        expect(true, table.disklessTable().orElseThrow().contains("| cross-zone bytes per byte | 2.5 | 0.0 | 3.0 |"));
    }

    private static void theHeadlineNamesRoundsAndMissingRows() {
        String table = someHeadlineRows().table();
        for (String sentence : List.of("Results are medians of 3 rounds.", "Those for a diskless topic are of one round.", "Not measured: a quorum queue.")) {
            expect(true, table.contains(sentence));
        }
    }

    private static void expect(Object expected, Object actual) {
        if (!Objects.equals(expected, actual)) throw new AssertionError("expected " + expected + ", got " + actual);
    }

    private static void expectRefusal(Runnable work) {
        try {
            work.run();
        } catch (IllegalArgumentException expected) {
            return;
        }
        throw new AssertionError("it was not refused");
    }
}
