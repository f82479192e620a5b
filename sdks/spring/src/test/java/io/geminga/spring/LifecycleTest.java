package io.geminga.spring;

import static org.assertj.core.api.Assertions.assertThat;

import java.util.Map;
import java.util.concurrent.CompletableFuture;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.extension.ExtendWith;
import org.springframework.beans.factory.annotation.Value;
import org.springframework.boot.SpringApplication;
import org.springframework.boot.SpringApplicationRunListener;
import org.springframework.boot.health.contributor.HealthIndicator;
import org.springframework.boot.health.contributor.Status;
import org.springframework.boot.test.system.CapturedOutput;
import org.springframework.boot.test.system.OutputCaptureExtension;
import org.springframework.context.ConfigurableApplicationContext;
import org.springframework.util.ReflectionUtils;

class LifecycleTest extends WithServer {
    private static final int SENDS = 1_000;

    record Slow(Seen seen, CompletableFuture<Void> mayFinish, GemingaTemplate template, @Value("${out}") String out) {
        @GemingaListener(id = "slow", topics = "${in}")
        void on(String value) {
            seen.add(value);
            mayFinish.join();
            for (int i = 0; i < SENDS; i++) template.send(out, value);
        }
    }

    private final CompletableFuture<Void> mayFinish = new CompletableFuture<>();

    @Test
    void closingFinishesTheRunningCallAndThenFlushesItsSends() {
        application.withBean(CompletableFuture.class, () -> mayFinish).withUserConfiguration(Slow.class).run(context -> {
            var container = context.getBean(GemingaListenerRegistry.class).getListenerContainer("slow");
            context.getBean(GemingaTemplate.class).send(in, "k", "begun");
            context.getBean(GemingaTemplate.class).send(in, "k", "waiting").join();
            assertThat(seen.next()).isEqualTo("begun");

            var closed = CompletableFuture.runAsync(context::close, Thread::startVirtualThread);
            await().until(() -> !container.isRunning());
            assertThat(closed).isNotDone();
            mayFinish.complete(null);
            closed.join();

            assertThat(texts(out)).hasSize(SENDS).containsOnly("begun");
            assertThat(client.admin().backlog(in, "s")).isEqualTo(1);
        });
    }

    record Quick(Seen seen) {
        @GemingaListener(id = "quick", topics = "${in}")
        void on(byte[] value) {
            seen.add(value.length + " bytes");
        }
    }

    @Test
    void healthFollowsAListenerThatStopsFailsAndStartsAgain() {
        application.withUserConfiguration(Quick.class).run(context -> {
            var indicator = context.getBean(HealthIndicator.class);
            var container = context.getBean(GemingaListenerRegistry.class).getListenerContainer("quick");
            assertThat(indicator.health().getDetails()).containsKey("principal").containsEntry("listeners", Map.of("quick", "running"));

            container.stop();
            assertThat(indicator.health().getDetails()).containsEntry("listeners", Map.of("quick", "stopped"));
            assertThat(indicator.health().getStatus()).isEqualTo(Status.UP);

            container.start();
            client.admin().deleteSubscription(in, "s");
            await().until(() -> !container.isRunning());
            assertThat(indicator.health().getStatus()).isEqualTo(Status.DOWN);
            assertThat(indicator.health().getDetails().get("listeners")).asString().contains("quick=failed: SUBSCRIPTION_NOT_FOUND");

            container.start();
            context.getBean(GemingaTemplate.class).send(in, new byte[3]);
            assertThat(seen.next()).isEqualTo("3 bytes");
            assertThat(indicator.health().getStatus()).isEqualTo(Status.UP);
        });
    }

    @Test
    void aMissingSubscriptionFailsTheStartUnlessItMayBeCreated() {
        application.withPropertyValues("geminga.listener.create=false").withUserConfiguration(Quick.class)
                .run(context -> assertThat(context).getFailure().cause().hasMessageContainingAll("quick cannot start", "SUBSCRIPTION_NOT_FOUND"));
    }

    /** The script compiles it from the README. */
    @Test
    @ExtendWith(OutputCaptureExtension.class)
    void theFirstProgramBillsItsOrder(CapturedOutput output) throws ReflectiveOperationException {
        var main = Class.forName("hello.Hello").getMethod("main", String[].class);
        var context = new CompletableFuture<ConfigurableApplicationContext>();
        SpringApplication.withHook(_ -> new SpringApplicationRunListener() {
            @Override
            public void contextPrepared(ConfigurableApplicationContext prepared) {
                context.complete(prepared);
            }
        }, () -> {
            ReflectionUtils.invokeMethod(main, null, (Object) new String[] {"--geminga.server=" + server.address(), "--spring.main.banner-mode=off"});
        });
        try (var _ = context.join()) {
            await().untilAsserted(() -> assertThat(output.getOut()).contains("billed 17"));
        }
    }
}
