import java.nio.ByteBuffer;
import java.nio.channels.FileChannel;
import java.nio.file.Files;
import java.nio.file.OpenOption;
import java.nio.file.Path;
import java.nio.file.StandardOpenOption;
import java.util.Map;
import java.util.Random;

/** The disk's best rate for durable writes to new blocks: direct, synced writes to a preallocated file. */
final class RawDisk {
    private static final long FILE_BYTES = 2L << 30;
    private static final int ALIGNMENT = 4096;

    /** The better of two sizes of a write, which share the seconds. The rate is in messages of the same bytes. */
    static Map<Figure, Double> measure(int seconds) throws Exception {
        return Map.of(Figure.RATE, Math.max(bytesPerSecond(1 << 20, seconds / 2.0), bytesPerSecond(8 << 20, seconds / 2.0)) / Steady.VALUE_BYTES);
    }

    private static double bytesPerSecond(int size, double seconds) throws Exception {
        Path file = Machine.WORK.resolve("raw");
        Machine.output(Machine.command("fallocate", "--length", FILE_BYTES, file));
        byte[] noise = new byte[size];
        new Random().nextBytes(noise);
        ByteBuffer block = ByteBuffer.allocateDirect(size + ALIGNMENT).alignedSlice(ALIGNMENT).put(noise).flip();
        // By its name, because the compiler warns about this class.
        OpenOption direct = (OpenOption) Class.forName("com.sun.nio.file.ExtendedOpenOption").getField("DIRECT").get(null);
        try (FileChannel channel = FileChannel.open(file, StandardOpenOption.WRITE, StandardOpenOption.DSYNC, direct)) {
            long begun = System.nanoTime();
            while (channel.position() < FILE_BYTES && Machine.secondsSince(begun) < seconds) channel.write(block.rewind());
            return channel.position() / Machine.secondsSince(begun);
        } finally {
            Files.delete(file);
        }
    }
}
