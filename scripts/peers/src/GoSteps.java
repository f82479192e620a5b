import com.google.gson.JsonParser;
import java.nio.file.Path;
import java.util.Map;

/** The Go program's single steps: franz-go's `produce` and `fetch`, and the SDK's `publish` and `read`. */
record GoSteps(Server server, long messages, String codec) {
    /** The rate is by the client's clock. The CPU includes what the server does in the seconds of rest after the step. */
    Map<Figure, Double> run(String step, String address, String topic, int rest) throws Exception {
        Path script = Machine.script("sdks/go");
        double cpu = server.cpuMicros();
        String line = Machine.output(Machine.command(script, "bench", step, address, topic,
            "--count", messages, "--size", Steady.VALUE_BYTES, "--lz4=" + codec.equals("lz4")));
        Thread.sleep(rest * 1000L);
        double seconds = JsonParser.parseString(line).getAsJsonObject().get("seconds").getAsDouble();
        return Map.of(Figure.RATE, messages / seconds, Figure.CPU, (server.cpuMicros() - cpu) / messages);
    }
}
