package io.geminga.spring;

import static org.assertj.core.api.Assertions.assertThat;
import static org.assertj.core.api.Assertions.assertThatThrownBy;

import io.geminga.Client;
import io.geminga.TopicPosition;
import java.util.List;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.ValueSource;
import org.springframework.beans.factory.annotation.Autowired;
import org.springframework.beans.factory.annotation.Value;
import org.springframework.jdbc.core.JdbcTemplate;
import org.springframework.messaging.handler.annotation.Header;
import org.springframework.transaction.TransactionDefinition;
import org.springframework.transaction.UnexpectedRollbackException;
import org.springframework.transaction.annotation.Transactional;
import org.springframework.transaction.support.TransactionTemplate;

class TransactionTest extends WithServer {
    /** Stores a message in each attempt. The first attempt then fails. */
    static class Forwarding {
        @Autowired GemingaTemplate template;
        @Value("${out}") String out;

        void forward(String value, int attempt) {
            template.send(out, value + attempt).join();
            if (value.equals("rejected")) throw new RejectMessageException("never");
            if (attempt == 1) throw new IllegalStateException("not yet");
        }
    }

    static class ByAttribute extends Forwarding {
        @GemingaListener(topics = "${in}", transactional = "true")
        void on(String value, @Header(GemingaHeaders.ATTEMPT) int attempt) {
            forward(value, attempt);
        }
    }

    static class ByAnnotation extends Forwarding {
        @Transactional
        @GemingaListener(topics = "${in}")
        void on(String value, @Header(GemingaHeaders.ATTEMPT) int attempt) {
            forward(value, attempt);
        }
    }

    @ParameterizedTest
    @ValueSource(classes = {ByAttribute.class, ByAnnotation.class})
    void onlyTheAttemptThatIsAcceptedSends(Class<?> listener) {
        application.withUserConfiguration(listener).run(context -> {
            context.getBean(GemingaTemplate.class).send(in, "k", "rejected");
            context.getBean(GemingaTemplate.class).send(in, "k", "tea").join();

            assertThat(deadLetterReasons()).singleElement().asString().contains("never");
            assertThat(texts(out)).containsExactly("tea2");
        });
    }

    /** Its first call loses its message before it returns. */
    static class Overtaken extends Forwarding {
        @Autowired Client client;
        @Autowired Seen seen;
        @Value("${in}") String in;
        private boolean hasSought;

        @Transactional(GemingaTransactionManager.NAME)
        @GemingaListener(topics = "${in}", batch = "true")
        void on(List<String> values) throws InterruptedException {
            String text = values.getFirst() + (hasSought ? " again" : " first");
            template.send(out, text).join();
            if (!hasSought) client.seek(in, "s", TopicPosition.EARLIEST);
            hasSought = true;
            seen.add(text);
        }
    }

    @Test
    void aCallWhoseAcceptFailsSendsNothing() {
        application.withUserConfiguration(Overtaken.class).run(context -> {
            context.getBean(GemingaTemplate.class).send(in, "k", "tea");

            assertThat(List.of(seen.next(), seen.next())).containsExactly("tea first", "tea again");
            awaitNoBacklog();
            assertThat(texts(out)).containsExactly("tea again");
        });
    }

    static class WithDatabase extends Forwarding {
        @Autowired JdbcTemplate database;

        @Transactional
        @GemingaListener(topics = "${in}", transactional = "true")
        void on(String value, @Header(GemingaHeaders.ATTEMPT) int attempt) {
            database.update("insert into attempts values (?)", attempt);
            forward(value, attempt);
        }
    }

    @Test
    void aPlainTransactionalStaysTheDatabases() {
        application.withConfiguration(Contexts.DATABASE).withUserConfiguration(WithDatabase.class).run(context -> {
            var database = context.getBean(JdbcTemplate.class);
            database.execute("create table attempts (attempt int)");
            context.getBean(GemingaTemplate.class).send(in, "k", "tea").join();

            awaitNoBacklog();
            assertThat(database.queryForList("select attempt from attempts", Integer.class)).containsExactly(2);
            assertThat(texts(out)).containsExactly("tea2");
        });
    }

    static class Service extends Forwarding {
        @Transactional
        void place(int attempt) {
            forward("tea", attempt);
        }
    }

    @Test
    void springsPropagationApplies() {
        application.withUserConfiguration(Service.class).run(context -> {
            var template = context.getBean(GemingaTemplate.class);
            var service = context.getBean(Service.class);
            var own = new TransactionTemplate(context.getBean(GemingaTransactionManager.class));
            own.setPropagationBehavior(TransactionDefinition.PROPAGATION_REQUIRES_NEW);

            assertThatThrownBy(() -> service.place(1)).hasMessage("not yet");
            service.place(2);
            assertThatThrownBy(() -> template.executeInTransaction(inside -> {
                own.executeWithoutResult(_ -> inside.send(out, "own"));
                assertThatThrownBy(() -> service.place(1)).hasMessage("not yet");
                return inside.send(out, "outer");
            })).isInstanceOf(UnexpectedRollbackException.class);
            assertThat(texts(out)).containsExactly("tea2", "own");
        });
    }
}
