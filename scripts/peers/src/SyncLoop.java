import java.io.IOException;
import java.nio.ByteBuffer;
import java.nio.channels.FileChannel;
import java.nio.file.Files;
import java.nio.file.Path;
import java.nio.file.StandardOpenOption;
import java.util.EnumMap;
import java.util.Map;
import java.util.concurrent.Callable;
import java.util.concurrent.FutureTask;
import java.util.concurrent.atomic.AtomicBoolean;

/** Syncs 4 KiB every 10 ms. It overwrites them: an append would commit the file system's journal, and with it a peer's unsynced data. */
final class SyncLoop {
    private static final int PAUSE_MS = 10;

    /** Returns the results of `work`, with the longest sync and the latest wake-up meanwhile. */
    static Map<Figure, Double> beside(Path directory, Callable<Map<Figure, Double>> work) throws Exception {
        Path file = Files.createTempFile(directory, "syncs", null);
        try (FileChannel channel = FileChannel.open(file, StandardOpenOption.WRITE, StandardOpenOption.DELETE_ON_CLOSE)) {
            ByteBuffer block = ByteBuffer.allocateDirect(4 << 10);
            sync(channel, block);
            AtomicBoolean isOver = new AtomicBoolean();
            FutureTask<Map<Figure, Double>> loop = new FutureTask<>(() -> run(channel, block, isOver));
            Thread.ofPlatform().daemon().start(loop);
            Map<Figure, Double> result = new EnumMap<>(Figure.class);
            try {
                result.putAll(work.call());
            } finally {
                isOver.set(true);
            }
            result.putAll(loop.get());
            return result;
        }
    }

    private static Map<Figure, Double> run(FileChannel channel, ByteBuffer block, AtomicBoolean isOver) throws Exception {
        double longestSync = 0;
        double latestWake = 0;
        while (!isOver.get()) {
            long asleep = System.nanoTime();
            Thread.sleep(PAUSE_MS);
            long awake = System.nanoTime();
            sync(channel, block);
            longestSync = Math.max(longestSync, (System.nanoTime() - awake) / 1e6);
            latestWake = Math.max(latestWake, (awake - asleep) / 1e6 - PAUSE_MS);
        }
        return Map.of(Figure.LONGEST_SYNC, longestSync, Figure.LATEST_WAKE, latestWake);
    }

    private static void sync(FileChannel channel, ByteBuffer block) throws IOException {
        channel.write(block.rewind(), 0);
        channel.force(false);
    }
}
