package io.geminga.spring;

import static org.assertj.core.api.Assertions.assertThat;

import com.google.protobuf.StringValue;
import io.geminga.Message;
import io.geminga.Received;
import io.geminga.ValueSerde;
import io.opentelemetry.api.OpenTelemetry;
import io.opentelemetry.api.metrics.MeterProvider;
import io.opentelemetry.api.trace.TracerProvider;
import io.opentelemetry.context.propagation.ContextPropagators;
import java.time.Duration;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import org.junit.jupiter.api.Test;
import org.springframework.boot.autoconfigure.AutoConfigurations;
import org.springframework.boot.jackson.autoconfigure.JacksonAutoConfiguration;
import org.springframework.context.annotation.Bean;
import org.springframework.context.annotation.Lazy;
import org.springframework.messaging.handler.annotation.Header;
import org.springframework.messaging.handler.annotation.Headers;

/** Values on their way from the template to a listener's parameters. */
class ListenerTest extends WithServer {
    record Typed(Seen seen) {
        @GemingaListener(topics = "${in}")
        void on(Order order, @Header(GemingaHeaders.KEY) String key, @Header int size, @Header(name = "region", defaultValue = "eu") String region,
                @Headers Map<String, String> headers) {
            seen.add(String.join(" ", order.toString(), key, "" + size, region, headers.get("size")));
        }
    }

    @Test
    void aTypedValueArrivesByTheApplicationsMapperAndUnfitMessagesBecomeDeadLetters() {
        application.withConfiguration(AutoConfigurations.of(JacksonAutoConfiguration.class)).withUserConfiguration(Typed.class)
                .withPropertyValues("spring.jackson.property-naming-strategy=SNAKE_CASE", "geminga.producer.compression=zstd").run(context -> {
            var template = context.getBean(GemingaTemplate.class);
            template.send(in, "k", "no order");
            template.send(in, "k", new Order(1, "ada"));
            template.send(in, "k", new Order(2, "ada"), message -> message.header("size", "large"));
            template.send(in, "k", new Order(3, "ada"), message -> message.header("size", "4"));

            assertThat(seen.next()).isEqualTo("Order[id=3, customerName=ada] k 4 eu 4");
            assertThat(deadLetterReasons()).hasSize(3).anyMatch(reason -> reason.contains("cannot be decoded"))
                    .anyMatch(reason -> reason.contains("the header size is missing")).anyMatch(reason -> reason.contains("the header size is no int"));
            assertThat(texts(in).get(1)).endsWith("{\"id\":1,\"customer_name\":\"ada\"}");
            assertThat(client.schemas().version(in + "-value").registered().schema().text()).contains("customer_name").doesNotContain("customerName");
        });
    }

    record Failing(Seen seen) {
        @GemingaListener(topics = "${in}", attemptsMax = "#{1 + 1}")
        void on(String value, Received message) throws Exception {
            seen.add(value + message.attempt());
            if (value.equals("failing")) throw new Exception("no stock");
            throw new RejectMessageException("never");
        }
    }

    @Test
    void anErrorIsRetriedAndARejectionIsNot() {
        application.withUserConfiguration(Failing.class).run(context -> {
            context.getBean(GemingaTemplate.class).send(in, "k", "rejected");
            context.getBean(GemingaTemplate.class).send(in, "k", "failing");

            assertThat(List.of(seen.next(), seen.next(), seen.next())).containsExactly("rejected1", "failing1", "failing2");
            assertThat(deadLetterReasons()).hasSize(2).anyMatch(reason -> reason.contains("never")).anyMatch(reason -> reason.contains("no stock"));
        });
    }

    record Batches(Seen seen) {
        @GemingaListener(id = "batches", topics = "${in}", batch = "true", batchSize = "3", batchWait = "20s", autoStartup = "false")
        void on(List<Order> orders, @Header(GemingaHeaders.KEY) List<String> keys) {
            seen.add(orders.stream().map(Order::id).toList() + " " + keys);
        }
    }

    @Test
    void aBatchHasAListForEachParameterWithoutTheValueThatCannotBeDecoded() {
        application.withUserConfiguration(Batches.class).run(context -> {
            var template = context.getBean(GemingaTemplate.class);
            template.send(in, "a", new Order(1, "ada"));
            template.send(in, "b", "no order");
            template.send(in, "c", new Order(3, "cy"));
            template.flush();
            var container = context.getBean(GemingaListenerRegistry.class).getListenerContainer("batches");
            assertThat(container.isRunning()).isFalse();
            container.start();

            assertThat(seen.next()).isEqualTo("[1, 3] [a, c]");
            assertThat(deadLetterReasons()).hasSize(1);
        });
    }

    @Lazy
    record OwnFormat(Seen seen) {
        @Bean
        static ValueSerde<StringValue> texts() {
            return ValueSerde.protobuf(StringValue.class);
        }

        @GemingaListener(topics = "#{'${in},${out}'.split(',')}")
        void on(Optional<StringValue> value, Message message) {
            seen.add(message.keyText() + " " + value.map(StringValue::getValue).orElse("deleted"));
        }
    }

    @Test
    void aLazyBeanGetsValuesOfItsSerdeAndTombstonesFromTwoTopics() {
        application.withUserConfiguration(OwnFormat.class).run(context -> {
            context.getBean(GemingaTemplate.class).send(in, "k", StringValue.of("tea"));
            assertThat(seen.next()).isEqualTo("k tea");
            context.getBean(GemingaTemplate.class).send(out, "k", null);
            assertThat(seen.next()).isEqualTo("k deleted");
            assertThat(client.schemas().version(in + "-value").registered().typeName()).isEqualTo("PROTOBUF");
            assertThat(client.admin().describeSubscription(in, "s").settings().backoffMax()).contains(Duration.ofMinutes(10));
        });
    }

    /** Reports the name of each meter that it is asked for. */
    record Telemetry(Seen seen) implements OpenTelemetry {
        @Override
        public MeterProvider getMeterProvider() {
            return name -> {
                seen.add(name);
                return MeterProvider.noop().meterBuilder(name);
            };
        }

        @Override
        public TracerProvider getTracerProvider() {
            return TracerProvider.noop();
        }

        @Override
        public ContextPropagators getPropagators() {
            return ContextPropagators.noop();
        }
    }

    @Test
    void metricsGoToTheApplicationsOpenTelemetry() {
        application.withBean(OpenTelemetry.class, () -> new Telemetry(seen)).run(context -> {
            context.getBean(GemingaTemplate.class).send(out, "k", "tea").join();
            assertThat(seen.next()).isEqualTo("geminga");
        });
    }
}
