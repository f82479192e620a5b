import java.util.ArrayList;
import java.util.EnumMap;
import java.util.List;
import java.util.Map;

/** Batches of 16 KiB on 100 partitions, as fast as disks like a cloud's volumes take them. The clusters stay throttled. */
record ThrottledRow(Options options, Rounds rounds, DiskLimit limit) {
    private static final int BATCH = 16;

    List<Report.Ratio> run(Cluster kafka, Cluster ours) throws Exception {
        for (Server server : kafka.stores()) limit.apply(server);
        for (Server server : ours.stores()) limit.apply(server);
        String title = "100 partitions on disks of " + options.diskMb() + " MB/s and " + Rounds.text(limit.iops()) + " IOPS";
        Rounds.Entrant peer = flooding(kafka.name + (limit.limitsPageCache() ? "" : ", NOT throttled by cgroups of version 1"), kafka);
        Rounds.Entrant geminga = flooding(ours.name, ours);
        List<Report.Ratio> ratios = new ArrayList<>(
            rounds.ratios(title, List.of(Figure.RATE, Figure.DEVICE_WRITTEN, Figure.COPY_READ, Figure.UNSORTED), peer, geminga));
        ratios.add(new Report.Ratio(title, Figure.RATE, "the disk's bandwidth", geminga.middle(Figure.RATE), (double) limit.bytesPerSecond() / Steady.VALUE_BYTES));
        return ratios;
    }

    /** The counted time ends when the page cache is written, or a short run would not reach Kafka's disks at all. */
    private Rounds.Entrant flooding(String name, Cluster cluster) {
        int lead = Math.ceilDiv((int) Options.messagesIn(options.largeMib()), Workloads.PARTITIONS * BATCH);
        double messages = 2.0 * lead * Workloads.PARTITIONS * BATCH;
        double copies = Cluster.ZONES * messages * Steady.VALUE_BYTES;
        List<Map<Figure, Double>> results = new ArrayList<>();
        return new Rounds.Entrant(name, () -> {
            Cluster.awaitSpace(3L * lead * Workloads.PARTITIONS * BATCH);
            try (Load load = new Load(cluster, "fill", "throttled-" + results.size(), "--delete --batch %d --lead %d --steps %d".formatted(BATCH, lead, 2 * lead))) {
                Machine.sync();
                Cluster.Traffic before = cluster.traffic();
                long begun = System.nanoTime();
                Load.Cost cost = load.cost();
                Machine.sync();
                double seconds = Machine.secondsSince(begun);
                Cluster.Traffic traffic = cluster.traffic().since(before);
                Map<Figure, Double> result = new EnumMap<>(Map.of(Figure.RATE, messages / seconds,
                    Figure.DEVICE_WRITTEN, traffic.written() / copies, Figure.COPY_READ, traffic.read() / copies));
                if (!cost.bookieMetrics().isEmpty()) result.put(Figure.UNSORTED, cost.bookieMetrics().get("bookie_unsorted_bytes") / copies);
                return result;
            }
        }, results);
    }
}
