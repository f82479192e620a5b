/** A quantity that a run can measure, and its path in the output of `geminga bench`, if any. */
enum Figure {
    RATE("msg/s", "messages_per_second"),
    P50("end to end p50, ms", "end_to_end_ms.p50"),
    P99("end to end p99, ms", "end_to_end_ms.p99"),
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
    FETCH_CPU("server CPU, s a million fetched", null);

    final String heading;
    final String field;

    Figure(String heading, String field) {
        this.heading = heading;
        this.field = field;
    }
}
