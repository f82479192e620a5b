import com.google.gson.JsonObject;
import com.google.gson.JsonParser;
import java.nio.file.Path;
import java.util.EnumMap;
import java.util.Map;

/** The bench program of one language, which has a client of each system. */
record Clients(String language, int messages) {
    Map<Figure, Double> run(String system, String address) throws Exception {
        Path script = Machine.script("sdks/" + language);
        String lines = Machine.output(Machine.command(script, "bench", system, address, "--count", messages, "--size", Steady.VALUE_BYTES));
        Map<Figure, Double> result = new EnumMap<>(Figure.class);
        for (String line : lines.split("\n")) {
            JsonObject phase = JsonParser.parseString(line).getAsJsonObject();
            boolean publishes = phase.get("phase").getAsString().equals("publish");
            result.put(publishes ? Figure.PUBLISHED : Figure.CONSUMED, messages / phase.get("seconds").getAsDouble());
            result.put(publishes ? Figure.PUBLISHER_CPU : Figure.CONSUMER_CPU, phase.get("cpu_s").getAsDouble() * 1e6 / messages);
        }
        return result;
    }
}
