package io.geminga.spring;

import org.springframework.boot.autoconfigure.AutoConfigurations;
import org.springframework.boot.autoconfigure.aop.AopAutoConfiguration;
import org.springframework.boot.autoconfigure.context.PropertyPlaceholderAutoConfiguration;
import org.springframework.boot.jdbc.autoconfigure.DataSourceAutoConfiguration;
import org.springframework.boot.jdbc.autoconfigure.DataSourceTransactionManagerAutoConfiguration;
import org.springframework.boot.jdbc.autoconfigure.JdbcTemplateAutoConfiguration;
import org.springframework.boot.test.context.runner.ApplicationContextRunner;
import org.springframework.boot.transaction.autoconfigure.TransactionAutoConfiguration;

/** The applications of the tests. */
final class Contexts {
    static final AutoConfigurations DATABASE = AutoConfigurations.of(DataSourceAutoConfiguration.class, DataSourceTransactionManagerAutoConfiguration.class,
            JdbcTemplateAutoConfiguration.class);

    private Contexts() {}

    static ApplicationContextRunner of(String server) {
        return new ApplicationContextRunner().withPropertyValues("geminga.server=" + server, "geminga.listener.subscription=s")
                .withConfiguration(AutoConfigurations.of(PropertyPlaceholderAutoConfiguration.class, AopAutoConfiguration.class, TransactionAutoConfiguration.class,
                        GemingaAutoConfiguration.class, GemingaHealthAutoConfiguration.class, GemingaTransactionAutoConfiguration.class));
    }
}
