import java.io.InputStream;
import java.net.URI;
import java.util.List;
import java.util.regex.Matcher;
import java.util.regex.Pattern;
import org.apache.flink.api.common.eventtime.WatermarkStrategy;
import org.apache.flink.api.common.functions.RichMapFunction;
import org.apache.flink.api.common.serialization.SimpleStringSchema;
import org.apache.flink.api.common.typeinfo.Types;
import org.apache.flink.api.connector.source.util.ratelimit.RateLimiterStrategy;
import org.apache.flink.configuration.Configuration;
import org.apache.flink.connector.base.DeliveryGuarantee;
import org.apache.flink.connector.datagen.source.DataGeneratorSource;
import org.apache.flink.connector.pulsar.sink.PulsarSink;
import org.apache.flink.streaming.api.environment.StreamExecutionEnvironment;

/**
 * Writes the numbers below 500 exactly once, with the sink's defaults, through a failure of its task. Arguments: service URL and topic.
 * With the URL of the topic's statistics as a third, the task fails only when the broker has all that it has sent.
 */
public final class SinkJob {
    private static volatile URI statistics;

    static long published() throws Exception {
        try (InputStream answer = statistics.toURL().openStream()) {
            Matcher count = Pattern.compile("msgInCounter\\D+(\\d+)").matcher(new String(answer.readAllBytes()));
            return count.find() ? Long.parseLong(count.group(1)) : 0;
        }
    }

    static final class FailsOnce extends RichMapFunction<String, String> {
        @Override
        public String map(String number) throws Exception {
            if (number.equals("250") && getRuntimeContext().getAttemptNumber() == 0) {
                while (statistics != null && published() < 250) Thread.sleep(50);
                System.out.println("the task fails");
                throw new IllegalStateException("on purpose");
            }
            return number;
        }
    }

    public static void main(String[] arguments) throws Exception {
        if (arguments.length > 2) statistics = URI.create(arguments[2]);
        Configuration flink = new Configuration();
        for (String name : List.of("jobmanager.rpc.address", "jobmanager.bind-host", "taskmanager.host", "taskmanager.bind-host",
            "rest.address", "rest.bind-address")) {
            flink.setString(name, "127.0.0.1");
        }
        flink.setString("rest.bind-port", "0");
        flink.setString("execution.checkpointing.interval", "1 s");
        flink.setString("restart-strategy.type", "fixed-delay");
        flink.setString("restart-strategy.fixed-delay.attempts", "3");
        StreamExecutionEnvironment environment = StreamExecutionEnvironment.createLocalEnvironment(1, flink);

        DataGeneratorSource<String> numbers =
            new DataGeneratorSource<>(number -> number.toString(), 500, RateLimiterStrategy.perCheckpoint(100), Types.STRING);
        environment.fromSource(numbers, WatermarkStrategy.noWatermarks(), "numbers")
            .map(new FailsOnce())
            .sinkTo(PulsarSink.<String>builder().setServiceUrl(arguments[0]).setTopics(arguments[1])
                .setSerializationSchema(new SimpleStringSchema()).setDeliveryGuarantee(DeliveryGuarantee.EXACTLY_ONCE).build());
        environment.execute();
        System.exit(0);
    }
}
