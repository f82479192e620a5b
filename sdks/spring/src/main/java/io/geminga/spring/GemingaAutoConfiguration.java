package io.geminga.spring;

import io.geminga.Client;
import io.opentelemetry.api.OpenTelemetry;
import org.springframework.beans.factory.ObjectProvider;
import org.springframework.beans.factory.annotation.Qualifier;
import org.springframework.beans.factory.config.ConfigurableListableBeanFactory;
import org.springframework.boot.autoconfigure.AutoConfiguration;
import org.springframework.boot.autoconfigure.condition.ConditionalOnMissingBean;
import org.springframework.boot.context.properties.EnableConfigurationProperties;
import org.springframework.context.annotation.Bean;
import tools.jackson.databind.json.JsonMapper;

/** Provides the client, the template, the transaction manager and the listeners. An application's own {@link Client} bean replaces this one's. */
@AutoConfiguration
@EnableConfigurationProperties(GemingaProperties.class)
public final class GemingaAutoConfiguration {
    GemingaAutoConfiguration() {}

    @Bean
    @ConditionalOnMissingBean
    Client gemingaClient(GemingaProperties properties, ObjectProvider<OpenTelemetry> telemetry, ObjectProvider<GemingaClientCustomizer> customizers) {
        var builder = Client.builder(properties.server()).openTimeout(properties.openTimeout());
        if (properties.token() != null && !properties.token().isEmpty()) builder.token(properties.token());
        if (properties.tokenFile() != null) builder.tokenFile(properties.tokenFile());
        if (properties.caFile() != null) builder.caFile(properties.caFile());
        if (properties.certFile() != null) builder.clientCertificate(properties.certFile(), properties.keyFile());
        telemetry.ifUnique(bean -> builder.meterProvider(bean.getMeterProvider()));
        customizers.orderedStream().forEach(customizer -> customizer.customize(builder));
        return builder.build();
    }

    /** As a default candidate it would keep Spring Boot from making a database's manager, or make {@code Transactional} ambiguous. */
    @Bean(name = GemingaTransactionManager.NAME, defaultCandidate = false)
    @ConditionalOnMissingBean(name = GemingaTransactionManager.NAME)
    GemingaTransactionManager gemingaTransactionManager(Client client, GemingaProperties properties) {
        return new GemingaTransactionManager(client, properties.transaction());
    }

    @Bean
    Serdes gemingaSerdes(ConfigurableListableBeanFactory beans, ObjectProvider<JsonMapper> mapper) {
        return new Serdes(beans, mapper.getIfAvailable(JsonMapper::shared));
    }

    @Bean
    @ConditionalOnMissingBean
    GemingaTemplate gemingaTemplate(Client client, GemingaProperties properties, Serdes serdes,
            @Qualifier(GemingaTransactionManager.NAME) GemingaTransactionManager transactions) {
        return new GemingaTemplate(client, properties.producer(), serdes, transactions);
    }

    @Bean
    GemingaListenerRegistry gemingaListenerRegistry(ConfigurableListableBeanFactory beans, Client client, GemingaProperties properties, Serdes serdes,
            @Qualifier(GemingaTransactionManager.NAME) GemingaTransactionManager transactions) {
        return new GemingaListenerRegistry(new ListenerFactory(beans, client, properties.listener(), serdes, transactions));
    }
}
