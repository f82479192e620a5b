import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.nio.file.StandardOpenOption;
import java.util.List;
import java.util.Map;

/** Gives servers a disk of their own speed, each by a cgroup below `parent`. The kernel limits reads and writes separately. */
record DiskLimit(Path parent, long bytesPerSecond, int iops) {
    static DiskLimit of(Options options) throws IOException {
        String named = System.getenv("CGROUP");
        if (named == null || !Files.isWritable(Path.of(named, "cgroup.procs"))) {
            throw new IOException("set CGROUP to a writable cgroup whose children have the controller io, or blkio in version 1");
        }
        return new DiskLimit(Path.of(named), options.diskMb() * 1_000_000L, options.diskIops());
    }

    /** Version 1 does not limit the writes that go through the page cache. */
    boolean limitsPageCache() {
        return Files.exists(parent.resolve("cgroup.controllers"));
    }

    /** The cgroup is removed when this program ends, after its servers. */
    void apply(Server server) throws IOException {
        Path cgroup = Files.createDirectory(parent.resolve("geminga-peers-" + server.pid()));
        cgroup.toFile().deleteOnExit();
        String device = Files.readString(Device.directory().resolve("dev")).strip();
        for (Map.Entry<String, String> setting : settings(limitsPageCache(), device)) {
            Files.writeString(cgroup.resolve(setting.getKey()), setting.getValue(), StandardOpenOption.WRITE);
        }
        Files.writeString(cgroup.resolve("cgroup.procs"), Long.toString(server.pid()), StandardOpenOption.WRITE);
    }

    /** Pure: the files of a cgroup, and their contents. */
    List<Map.Entry<String, String>> settings(boolean isVersion2, String device) {
        if (isVersion2) {
            return List.of(Map.entry("io.max", device + " riops=" + iops + " wiops=" + iops + " rbps=" + bytesPerSecond + " wbps=" + bytesPerSecond));
        }
        return List.of("read_iops", "write_iops", "read_bps", "write_bps").stream()
            .map(name -> Map.entry("blkio.throttle." + name + "_device", device + " " + (name.endsWith("iops") ? iops : bytesPerSecond))).toList();
    }
}
