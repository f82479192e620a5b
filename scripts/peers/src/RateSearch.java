import java.util.OptionalInt;

/** Pure: finds the highest rate that a system holds, to within a tenth. It doubles or halves the rate until it has both bounds, then bisects. */
record RateSearch(int held, int missed) {
    static final int RATE_MIN = 100;
    static final int RATE_MAX = 10_000_000;
    /** A bound that is not known yet is 0. */
    static final RateSearch UNTRIED = new RateSearch(0, 0);

    /** The rate to try; none if `held` is the result. */
    OptionalInt next(int first) {
        if (equals(UNTRIED)) return OptionalInt.of(Math.clamp(first, RATE_MIN, RATE_MAX));
        if (missed == 0) return held == RATE_MAX ? OptionalInt.empty() : OptionalInt.of(Math.min(2 * held, RATE_MAX));
        if (held == 0) return missed == RATE_MIN ? OptionalInt.empty() : OptionalInt.of(Math.max(missed / 2, RATE_MIN));
        return missed <= 1.1 * held ? OptionalInt.empty() : OptionalInt.of((int) Math.sqrt((double) held * missed));
    }

    RateSearch after(int rate, boolean isHeld) {
        return isHeld ? new RateSearch(rate, missed) : new RateSearch(held, rate);
    }
}
