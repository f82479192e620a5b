/** A quantity that a run can measure, and its path in the output of `geminga bench`, if any. */
enum Figure {
    RATE("msg/s", "messages_per_second"),
    P50("end to end p50, ms", "end_to_end_ms.p50"),
    P99("end to end p99, ms", "end_to_end_ms.p99"),
    P999("end to end p99.9, ms", null),
    CPU("server CPU, us a message", "server_cpu_seconds_per_million"),
    CONFIRM_P99("confirm p99, ms", null),
    COMMITS("commits/s", null),
    COMMIT_P50("commit p50, ms", null),
    COMMIT_P99("commit p99, ms", null),
    PUBLISHED("publish, msg/s", null),
    PUBLISHER_CPU("publisher's CPU, s a million", null),
    CONSUMED("consume, msg/s", null),
    CONSUMER_CPU("consumer's CPU, s a million", null),
    PRODUCED("produce, msg/s", null),
    PRODUCE_CPU("server CPU, s a million produced", null),
    FETCHED("fetch, msg/s", null),
    FETCH_CPU("server CPU, s a million fetched", null),
    COMMIT_CPU("server CPU, ms a commit", null),
    ENTRIES("entries a commit", null),
    CALLS("calls between brokers a commit", null),
    ALLOCATIONS("brokers' allocations a commit", null),
    BATCH_ALLOCATIONS("brokers' allocations a batch", null),
    BROKER_ENTRY_ALLOCATIONS("brokers' allocations an entry", null),
    BOOKIE_ENTRY_ALLOCATIONS("bookies' allocations an entry", null),
    MESSAGE_ALLOCATIONS("allocations a message", null),
    POLLS("task polls a second for each worker", null),
    SENT_BYTES("bytes sent a message", null),
    BATCH("messages a batch", null),
    CROSS_ZONE("cross-zone bytes per byte", null),
    BOOKIE_BYTES("bytes to bookies per byte", null),
    JOURNAL_BYTES("journals' bytes per byte", null),
    FALLBACK("bytes not staged per byte", null),
    PUTS("PUTs/s", null),
    CONSOLIDATION_PUTS("PUTs/s of consolidation", null),
    ALL_PUTS("PUTs/s with consolidation", null),
    IDLE_PUTS("PUTs/s when idle", null),
    LIVE_GETS("GETs per MiB", null),
    CONSOLIDATION_GETS("GETs per MiB of consolidation", null),
    ALL_GETS("GETs per MiB with consolidation", null),
    GB_CPU("server CPU, s a GB", null),
    ALL_GB_CPU("server CPU with consolidation, s a GB", null),
    CLIENT_BYTES("bytes to and from clients", null),
    DEVICE_READ("device bytes read per byte", null),
    DEVICE_READS("device reads per MiB", null),
    DEVICE_WRITTEN("device bytes written per byte of a copy", null),
    COPY_READ("device bytes read per byte of a copy", null),
    UNSORTED("growth of unsorted bytes per byte of a copy", null),
    FLUSHES("flushes a sync", null),
    SYNC_BYTES("device bytes a sync", null),
    GETS("requests per MiB", null),
    GETS_AT_ONCE("most requests in flight", null),
    BROKER_INSTRUCTIONS("broker's instructions", null),
    BOOKIE_INSTRUCTIONS("a bookie's instructions", null),
    LONGEST_SYNC("longest bare sync, ms", null),
    LATEST_WAKE("latest wake-up, ms", null);

    final String heading;
    final String field;

    Figure(String heading, String field) {
        this.heading = heading;
        this.field = field;
    }

    boolean isBetterHigh() {
        return switch (this) {
            case RATE, COMMITS, PUBLISHED, CONSUMED, PRODUCED, FETCHED -> true;
            default -> false;
        };
    }
}
