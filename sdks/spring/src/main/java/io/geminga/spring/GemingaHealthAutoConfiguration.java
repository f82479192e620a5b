package io.geminga.spring;

import io.geminga.Client;
import org.springframework.boot.autoconfigure.AutoConfiguration;
import org.springframework.boot.autoconfigure.condition.ConditionalOnBean;
import org.springframework.boot.autoconfigure.condition.ConditionalOnClass;
import org.springframework.boot.autoconfigure.condition.ConditionalOnMissingBean;
import org.springframework.boot.health.autoconfigure.contributor.ConditionalOnEnabledHealthIndicator;
import org.springframework.boot.health.contributor.HealthIndicator;
import org.springframework.context.annotation.Bean;

/** Provides the health indicator {@code geminga} to an application with Spring Boot's actuator. */
@AutoConfiguration(after = GemingaAutoConfiguration.class)
@ConditionalOnClass(HealthIndicator.class)
@ConditionalOnBean(GemingaListenerRegistry.class)
@ConditionalOnEnabledHealthIndicator("geminga")
public final class GemingaHealthAutoConfiguration {
    GemingaHealthAutoConfiguration() {}

    @Bean
    @ConditionalOnMissingBean(name = "gemingaHealthIndicator")
    HealthIndicator gemingaHealthIndicator(Client client, GemingaListenerRegistry listeners, GemingaProperties properties) {
        return new GemingaHealthIndicator(client, listeners, properties);
    }
}
