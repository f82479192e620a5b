package shop;

import static org.assertj.core.api.Assertions.assertThat;

import io.geminga.Client;
import io.geminga.Standalone;
import io.geminga.Subscription.Start;
import io.geminga.Subscription.Type;
import io.geminga.Testing;
import io.geminga.ValueSerde;
import io.geminga.spring.GemingaTemplate;
import java.util.List;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.Timeout;
import org.springframework.beans.factory.annotation.Autowired;
import org.springframework.boot.test.context.SpringBootTest;
import org.springframework.boot.test.context.TestConfiguration;
import org.springframework.context.annotation.Bean;
import org.springframework.test.annotation.DirtiesContext;
import shop.Billing.Invoice;
import shop.Billing.Order;

@SpringBootTest
@DirtiesContext // stops the listener before the JVM's exit stops the server
@Timeout(60)
class BillingTest {
    @TestConfiguration
    static class Server {
        @Bean
        Standalone standalone() throws Exception {
            return Testing.standalone().start();
        }

        @Bean
        Client client(Standalone standalone) {
            return standalone.client();
        }
    }

    @Autowired GemingaTemplate geminga;
    @Autowired Client client;

    @Test
    void anOrderGetsItsInvoiceAlsoBehindThoseThatGetNone() throws InterruptedException {
        long id = (1L << 62) + 1;
        geminga.send("orders", "ada", "no order");
        geminga.send("orders", "ada", new Order(1, "ada", List.of("tea"), -1));
        geminga.send("orders", "ada", new Order(id, "ada", List.of("tea"), 4.5));

        try (var mail = client.subscription("invoices", "mail").type(Type.EXCLUSIVE).start(Start.EARLIEST).consumer()) {
            assertThat(client.typed("invoices", ValueSerde.json(Invoice.class)).decode(mail.receive())).isEqualTo(new Invoice(id, 4.5));
            assertThat(client.admin().backlog("invoices", "mail")).isEqualTo(1);
        }
    }
}
