import java.util.List;
import java.util.Map;
import java.util.UUID;

/** One Kafka client against both servers; then what it costs Geminga when a reader is of the other protocol than the writer. */
record KafkaRow(Options options, Geminga geminga, Rounds rounds) {
    void run() throws Exception {
        besideKafka();
        for (String codec : List.of("none", "lz4")) conversion(codec);
    }

    private void besideKafka() throws Exception {
        try (Server server = new Server()) {
            Kafka kafka = new Kafka(server, true);
            long begun = System.nanoTime();
            do produceAndFetch(server, kafka.address); while (Machine.secondsSince(begun) < options.warmup());
            rounds.run(options.kafkaMib() + " MiB in messages of 1 KiB by franz-go",
                new Rounds.Entrant(kafka.name + ", synced", () -> produceAndFetch(server, kafka.address)),
                new Rounds.Entrant(geminga.name(), () -> {
                    try (Server ours = new Server()) {
                        return produceAndFetch(ours, geminga.listen(ours).kafka());
                    }
                }));
        }
    }

    private Map<Figure, Double> produceAndFetch(Server server, String address) throws Exception {
        String topic = "bench-" + UUID.randomUUID();
        Map<Figure, Double> produced = step(server, "produce", address, topic, "none", Compare.REST);
        Map<Figure, Double> fetched = step(server, "fetch", address, topic, "none", 0);
        return Map.of(Figure.PRODUCED, produced.get(Figure.RATE), Figure.PRODUCE_CPU, produced.get(Figure.CPU),
            Figure.FETCHED, fetched.get(Figure.RATE), Figure.FETCH_CPU, fetched.get(Figure.CPU));
    }

    private void conversion(String codec) throws Exception {
        try (Server server = new Server()) {
            Geminga.Listeners at = geminga.listen(server);
            step(server, "produce", at.kafka(), "kafka", codec, 0);
            step(server, "publish", at.url(), "native", codec, Compare.REST);
            rounds.run("franz-go fetches from Geminga, compression " + codec,
                new Rounds.Entrant("written by franz-go", () -> step(server, "fetch", at.kafka(), "kafka", codec, 0)),
                new Rounds.Entrant("written by the Go SDK", () -> step(server, "fetch", at.kafka(), "native", codec, 0)));
            rounds.run("the Go SDK reads from Geminga, compression " + codec,
                new Rounds.Entrant("written by the Go SDK", () -> step(server, "read", at.url(), "native", codec, 0)),
                new Rounds.Entrant("written by franz-go", () -> step(server, "read", at.url(), "kafka", codec, 0)));
        }
    }

    private Map<Figure, Double> step(Server server, String step, String address, String topic, String codec, int rest) throws Exception {
        return new GoSteps(server, Options.messagesIn(options.kafkaMib()), codec).run(step, address, topic, rest);
    }
}
