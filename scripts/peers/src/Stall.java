import java.util.Optional;

/** Pure: the cause of one run's high p99, by what the bare sync loop saw meanwhile. */
enum Stall {
    MACHINE("the machine or this program paused: a bare loop woke that late too"),
    DISK("the disk stalled: a bare sync waited too"),
    SYSTEM("the server or its client stalled: the bare loop saw nothing like it");

    final String explanation;

    Stall(String explanation) {
        this.explanation = explanation;
    }

    /** None unless the p99 is three times that of the best round, and 20 ms above it. All in milliseconds. */
    static Optional<Stall> of(double p99, double bestP99, double longestSync, double latestWake) {
        if (p99 < 3 * bestP99 || p99 < bestP99 + 20) return Optional.empty();
        double half = (p99 - bestP99) / 2;
        // A pause of the machine can lengthen a sync, but a slow disk delays no wake-up.
        return Optional.of(latestWake >= half ? MACHINE : longestSync >= half ? DISK : SYSTEM);
    }
}
