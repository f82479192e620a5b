package shop;

import io.geminga.spring.GemingaListener;
import io.geminga.spring.GemingaTemplate;
import io.geminga.spring.RejectMessageException;
import java.util.List;
import org.springframework.boot.SpringApplication;
import org.springframework.boot.autoconfigure.SpringBootApplication;

/** Writes an invoice for each order, exactly once. */
@SpringBootApplication
public class Billing {
    record Order(long id, String customer, List<String> items, double total) {}

    record Invoice(long order, double amount) {}

    private final GemingaTemplate geminga;

    Billing(GemingaTemplate geminga) {
        this.geminga = geminga;
    }

    /** The invoice and the order's accept commit together. If they fail, the order comes again. */
    @GemingaListener(topics = "orders", subscription = "billing", type = "key_shared", transactional = "true")
    void bill(Order order) {
        if (order.total() < 0) throw new RejectMessageException("the total is negative");
        geminga.send("invoices", order.customer(), new Invoice(order.id(), order.total()));
    }

    public static void main(String[] args) {
        SpringApplication.run(Billing.class, args);
    }
}
