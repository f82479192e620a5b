import java.util.List;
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

/** Writes the numbers below 500 exactly once, with the sink's defaults, through a failure of its task. Arguments: service URL and topic. */
public final class SinkJob {
    static final class FailsOnce extends RichMapFunction<String, String> {
        @Override
        public String map(String number) {
            if (number.equals("250") && getRuntimeContext().getAttemptNumber() == 0) {
                System.out.println("the task fails");
                throw new IllegalStateException("on purpose");
            }
            return number;
        }
    }

    public static void main(String[] arguments) throws Exception {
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
