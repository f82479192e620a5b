package driver;

import static driver.Answers.map;

import io.geminga.Client;
import io.geminga.Decision;
import io.geminga.HalfMessage;
import io.geminga.HalfProducer;
import java.io.IOException;
import java.util.concurrent.CompletableFuture;

/** The operations on transactional messages. */
final class HalfOperations {
    private HalfOperations() {}

    static HalfProducer open(Client client, Request request) {
        var builder = client.halfProducer(request.required("topic"));
        request.time("check_after_ms").ifPresent(builder::checkAfter);
        request.time("check_interval_ms").ifPresent(builder::checkInterval);
        request.number("checks_max").ifPresent(builder::checksMax);
        request.time("check_timeout_ms").ifPresent(builder::checkTimeout);
        return builder.open(HalfOperations::check);
    }

    private static Decision check(HalfMessage message) throws Exception {
        return switch (message.keyText()) {
            case "commit" -> Decision.COMMIT;
            case "rollback" -> Decision.ROLLBACK;
            case "error" -> throw new IOException("as the key says");
            case "panic" -> throw new AssertionError("as the key says");
            case "hang" -> new CompletableFuture<Decision>().get();
            case null, default -> Decision.UNKNOWN;
        };
    }

    static Object run(HalfProducer producer, Request request) throws InterruptedException {
        return switch (request.required("op")) {
            case "prepare" -> map("half_id", producer.prepare(request.message()));
            case "commit_half" -> Answers.receipt(producer.commit(request.required("half_id")));
            default -> {
                producer.rollback(request.required("half_id"));
                yield null;
            }
        };
    }
}
