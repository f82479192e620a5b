package io.geminga.spring;

import static java.nio.charset.StandardCharsets.UTF_8;
import static org.assertj.core.api.Assertions.assertThat;
import static org.junit.jupiter.params.provider.Arguments.arguments;

import io.geminga.Client;
import io.geminga.Received;
import java.io.IOException;
import java.net.InetAddress;
import java.net.InetSocketAddress;
import java.net.Socket;
import java.nio.file.Path;
import java.util.List;
import java.util.stream.Stream;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.Arguments;
import org.junit.jupiter.params.provider.MethodSource;
import org.springframework.boot.health.contributor.HealthIndicator;
import org.springframework.boot.health.contributor.Status;
import org.springframework.boot.test.context.FilteredClassLoader;
import org.springframework.boot.test.context.runner.ApplicationContextRunner;
import org.springframework.core.io.support.PathMatchingResourcePatternResolver;
import org.springframework.jdbc.support.JdbcTransactionManager;
import org.springframework.messaging.handler.annotation.Header;
import org.springframework.scheduling.annotation.Async;
import org.springframework.transaction.TransactionManager;
import org.springframework.transaction.annotation.Propagation;
import org.springframework.transaction.annotation.Transactional;
import org.springframework.transaction.support.TransactionTemplate;
import tools.jackson.databind.json.JsonMapper;

/** The start of an application whose server is down. */
class StartTest {
    /** Holds a port on which nothing listens. */
    private final Socket down = new Socket();
    private ApplicationContextRunner application;

    @BeforeEach
    void reservePort() throws IOException {
        down.bind(new InetSocketAddress(InetAddress.ofLiteral("127.0.0.1"), 0));
        application = Contexts.of("127.0.0.1:" + down.getLocalPort());
    }

    @AfterEach
    void freePort() throws IOException {
        down.close();
    }

    static class Fine {
        @GemingaListener(topics = "t") void on(String value) {}
    }

    static class TwoValues {
        @GemingaListener(topics = "t") void on(String key, String value) {}
    }

    static class Returns {
        @GemingaListener(topics = "t") String on(String value) { return value; }
    }

    static class ListWithoutBatch {
        @GemingaListener(topics = "t") void on(List<String> values) {}
    }

    static class BatchWithoutList {
        @GemingaListener(topics = "t", batch = "true") void on(String value) {}
    }

    static class UnknownType {
        @GemingaListener(topics = "t", type = "fanout") void on(String value) {}
    }

    static class UnknownPlaceholder {
        @GemingaListener(topics = "${absent}") void on(String value) {}
    }

    static class OptionalPrimitive {
        @GemingaListener(topics = "t") void on(@Header(required = false) int size) {}
    }

    static class Detached {
        @Async @GemingaListener(topics = "t") void on(String value) {}
    }

    static class SettlesInTransaction {
        @Transactional @GemingaListener(topics = "t") void on(Received message) {}
    }

    static class SecondTransaction {
        @Transactional(propagation = Propagation.REQUIRES_NEW) @GemingaListener(topics = "t") void on(String value) {}
    }

    static Stream<Arguments> badListeners() {
        return Stream.of(
                arguments(TwoValues.class, "key and value would both be the value"),
                arguments(Returns.class, "return void"),
                arguments(ListWithoutBatch.class, "set batch = \"true\""),
                arguments(BatchWithoutList.class, "value must be a List"),
                arguments(UnknownType.class, "type is 'fanout': give one of [EXCLUSIVE, FAILOVER, SHARED, KEY_SHARED]"),
                arguments(UnknownPlaceholder.class, "placeholder 'absent'"),
                arguments(OptionalPrimitive.class, "the header size may be missing"),
                arguments(Detached.class, "accepted before the work is done"),
                arguments(SettlesInTransaction.class, "cannot take a Received"),
                arguments(SecondTransaction.class, "leave the propagation"));
    }

    @ParameterizedTest
    @MethodSource("badListeners")
    void aBadListenerIsNamedWithItsFix(Class<?> type, String fix) {
        application.withUserConfiguration(type).run(context -> assertThat(context).getFailure().hasMessageContainingAll(type.getName() + ".on", fix));
    }

    @Test
    void badPropertiesAreNamed() {
        application.withPropertyValues("geminga.cert-file=c.pem").run(context -> assertThat(context).getFailure().rootCause().hasMessageContaining("geminga.key-file"));
        application.withPropertyValues("geminga.listener.subscription=").withUserConfiguration(Fine.class)
                .run(context -> assertThat(context).getFailure().hasMessageContaining("it has no subscription"));
    }

    @Test
    void aListenerWithoutAServerFailsTheStart() {
        application.withPropertyValues("geminga.open-timeout=1ms").withUserConfiguration(Fine.class)
                .run(context -> assertThat(context).getFailure().cause().hasMessageContaining(".on cannot start"));
    }

    @Test
    void healthIsDownWithoutAServer() {
        application.run(context -> {
            var health = context.getBean(HealthIndicator.class).health();
            assertThat(health.getStatus()).isEqualTo(Status.DOWN);
            assertThat(health.getDetails()).containsKey("error");
        });
    }

    @Test
    void healthIsOptional() {
        application.withPropertyValues("management.health.geminga.enabled=false").run(context -> assertThat(context).doesNotHaveBean(HealthIndicator.class));
        application.withClassLoader(new FilteredClassLoader(HealthIndicator.class)).run(context -> assertThat(context).doesNotHaveBean("gemingaHealthIndicator"));
    }

    @Test
    void theApplicationCustomizesOrReplacesTheClient() {
        application.withBean(GemingaClientCustomizer.class, () -> builder -> builder.caFile(Path.of("ca.pem")))
                .run(context -> assertThat(context).getFailure().rootCause().hasMessageContaining("without TLS"));
        application.withBean("own", Client.class, () -> Client.builder("127.0.0.1:" + down.getLocalPort()).build())
                .run(context -> assertThat(context).hasSingleBean(GemingaTemplate.class).doesNotHaveBean("gemingaClient"));
    }

    @Test
    void aDatabaseKeepsItsTransactionManager() {
        application.withConfiguration(Contexts.DATABASE).run(context -> {
            assertThat(context.getBean(TransactionManager.class)).isInstanceOf(JdbcTransactionManager.class);
            assertThat(context.getBean(TransactionTemplate.class).getTransactionManager()).isInstanceOf(JdbcTransactionManager.class);
            assertThat(context).hasBean(GemingaTransactionManager.NAME);
        });
    }

    @Test
    void eachPropertyHasADescriptionForTheIde() throws IOException {
        var files = new PathMatchingResourcePatternResolver().getResources("classpath*:META-INF/spring-configuration-metadata.json");
        var names = Stream.<String>builder();
        for (var file : files) {
            for (var property : JsonMapper.shared().readTree(file.getContentAsString(UTF_8)).path("properties")) {
                String name = property.path("name").asString();
                if (!name.contains("geminga")) continue;
                assertThat(property.has("description")).as(name).isTrue();
                names.add(name);
            }
        }
        assertThat(names.build()).contains("geminga.server", "geminga.listener.stop-timeout", "management.health.geminga.enabled");
    }
}
