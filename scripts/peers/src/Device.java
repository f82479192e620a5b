import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.Arrays;

/** The kernel's counters of the whole block device under the servers' directories. */
record Device(double reads, double readBytes, double writtenBytes, double flushes) {
    private static final int SECTOR = 512;

    /** Its directory in /sys. */
    static Path directory() throws IOException {
        long id = (Long) Files.getAttribute(Machine.WORK, "unix:dev");
        Path device = Path.of("/sys/dev/block", (id >> 8 & 0xfff) + ":" + (id & 0xff | id >> 12 & 0xfff00));
        if (!Files.exists(device)) throw new IOException(Machine.WORK + " is on no block device; set TMPDIR to a directory on ext4 or XFS");
        // A partition counts no flushes, and takes no limit.
        return Files.exists(device.resolve("partition")) ? device.toRealPath().getParent() : device;
    }

    static Device now() throws IOException {
        double[] fields = Arrays.stream(Files.readString(directory().resolve("stat")).strip().split(" +")).mapToDouble(Double::parseDouble).toArray();
        return new Device(fields[0], fields[2] * SECTOR, fields[6] * SECTOR, fields[15]);
    }

    Device since(Device then) {
        return new Device(reads - then.reads, readBytes - then.readBytes, writtenBytes - then.writtenBytes, flushes - then.flushes);
    }
}
