import com.google.gson.JsonObject;
import com.google.gson.JsonParser;
import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.Map;
import java.util.concurrent.Callable;

/** An S3 server whose requests take 30 ms longer: versitygw behind the Go program's `slow-store`. */
final class SlowStore {
    private static final String KEY = "benchmark";

    private final int port = Machine.freePort();
    private final String address = "127.0.0.1:" + port;
    private final Path objects;

    SlowStore(Server gateway, Server front) throws Exception {
        objects = Files.createDirectories(gateway.directory.resolve("objects/bucket")).getParent();
        int behind = Machine.freePort();
        gateway.start(Machine.command(Machine.output(Machine.command(Machine.script("versitygw"))), "--access", KEY, "--secret", KEY,
            "--port", "127.0.0.1:" + behind, "--health", "/health", "posix", objects), () -> Server.answers(behind, "/health"));
        front.start(Machine.command(Machine.script("sdks/go"), "bench", "slow-store", address, "127.0.0.1:" + behind, objects),
            () -> Server.answers(port, "/counts"));
    }

    Map<String, String> environment() {
        return Map.of("GEMINGA_TIER_URL", "s3://bucket/tier", "AWS_ENDPOINT", "http://" + address, "AWS_ALLOW_HTTP", "true",
            "AWS_REGION", "us-east-1", "AWS_ACCESS_KEY_ID", KEY, "AWS_SECRET_ACCESS_KEY", KEY, "NO_PROXY", "127.0.0.1");
    }

    <T> T withoutDelay(Callable<T> work) throws Exception {
        Server.get(port, "/near");
        T result = work.call();
        Server.get(port, "/far");
        return result;
    }

    record Reads(double requests, double mostAtOnce) {}

    /** Those since the last call. */
    Reads takeReads() throws IOException {
        String[] counts = Server.get(port, "/counts").split(" ");
        return new Reads(Double.parseDouble(counts[0]), Double.parseDouble(counts[1]));
    }

    /** Each step of an upload in parts is a PUT, and a HEAD is a GET. Listings and deletions are left out. */
    record Requests(double puts, double gets) {}

    /** Those since the last call. */
    Requests takeRequests() throws IOException {
        String[] counts = Server.get(port, "/requests").split(" ");
        return new Requests(Double.parseDouble(counts[0]), Double.parseDouble(counts[1]));
    }

    /** The KiB a second of plain parallel GETs. */
    double plainRate() throws Exception {
        JsonObject read = JsonParser.parseString(Machine.output(Machine.command(Machine.script("sdks/go"), "bench", "get", address, objects))).getAsJsonObject();
        return read.get("messages").getAsDouble() / read.get("seconds").getAsDouble();
    }
}
