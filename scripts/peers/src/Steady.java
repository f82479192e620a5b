import java.nio.ByteBuffer;
import java.util.Map;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.atomic.AtomicInteger;
import java.util.concurrent.atomic.AtomicLongArray;
import java.util.concurrent.locks.LockSupport;
import java.util.function.BiFunction;
import java.util.function.DoubleSupplier;
import java.util.stream.IntStream;

/** The load of `geminga bench topics` for a peer: evenly spaced messages to the topics in turn, timed from when they were due. */
record Steady(int topics, int topicRate, int warmup, int seconds) {
    static final int VALUE_BYTES = 1024;

    String asBench() {
        return "topics --topics %d --topic-rate %d --warmup %d --duration %d".formatted(topics, topicRate, warmup, seconds);
    }

    final class Run {
        private final int rate = Math.multiplyExact(topics, topicRate);
        private final int total = Math.multiplyExact(rate, warmup + seconds);
        /** When each message came; 0: not yet. */
        private final AtomicLongArray came = new AtomicLongArray(total);
        private final AtomicInteger delivered = new AtomicInteger();
        private final Receipts receipts = new Receipts();
        private final CompletableFuture<Void> allCame = new CompletableFuture<>();

        /** For the peer's consumers to call. What comes twice counts once. */
        void received(byte[] value) {
            boolean first = came.compareAndSet(ByteBuffer.wrap(value).getInt(), 0, System.nanoTime());
            if (first && delivered.incrementAndGet() == total) allCame.complete(null);
        }

        /** `send` takes the number of a topic and a value, and returns the receipt. */
        Map<Figure, Double> drive(DoubleSupplier cpuMicros, BiFunction<Integer, byte[], CompletableFuture<?>> send) throws Exception {
            int countedFrom = rate * warmup;
            int deliveredBefore = 0;
            double cpu = 0;
            long epoch = System.nanoTime();
            for (int number = 0; number < total; number++) {
                for (long wait; (wait = epoch + due(number) - System.nanoTime()) > 0; ) LockSupport.parkNanos(wait);
                if (number == countedFrom) {
                    cpu = cpuMicros.getAsDouble();
                    deliveredBefore = delivered.get();
                }
                receipts.expect(send.apply(number % topics, ByteBuffer.allocate(VALUE_BYTES).putInt(number).array()));
            }
            receipts.await();
            allCame.get(Machine.TIMEOUT, TimeUnit.SECONDS);
            double elapsed = Math.max(seconds, Machine.secondsSince(epoch) - warmup);
            double cpuEach = (cpuMicros.getAsDouble() - cpu) / (total - deliveredBefore);
            double[] millis = IntStream.range(countedFrom, total).mapToDouble(n -> (came.get(n) - epoch - due(n)) / 1e6).sorted().toArray();
            return Map.of(Figure.RATE, millis.length / elapsed, Figure.CPU, cpuEach,
                Figure.P50, millis[(millis.length - 1) / 2], Figure.P99, millis[(int) Math.ceil(millis.length * 0.99) - 1]);
        }

        private long due(int number) {
            return number * 1_000_000_000L / rate;
        }
    }
}
