package io.geminga.spring;

import static java.util.concurrent.TimeUnit.MILLISECONDS;

import geminga.admin.v1.AccessGrpc;
import geminga.admin.v1.AccessOuterClass.WhoAmIRequest;
import io.geminga.Client;
import io.grpc.StatusRuntimeException;
import java.util.TreeMap;
import org.springframework.boot.health.contributor.Health;
import org.springframework.boot.health.contributor.HealthIndicator;

/** Is up while a broker answers with the application's credentials, and no listener has failed. The application may stop a listener. */
final class GemingaHealthIndicator implements HealthIndicator {
    private final Client client;
    private final GemingaListenerRegistry listeners;
    private final long timeoutMs;
    private final int attempts;

    GemingaHealthIndicator(Client client, GemingaListenerRegistry listeners, GemingaProperties properties) {
        this.client = client;
        this.listeners = listeners;
        timeoutMs = properties.health().timeout().toMillis();
        // After a failure the client tries the next address, or a new connection through a load balancer.
        attempts = Math.max(2, properties.server().split(",", -1).length);
    }

    @Override
    public Health health() {
        var health = Health.up();
        askBroker(health);
        var states = new TreeMap<String, String>();
        for (var listener : listeners.getListenerContainers()) {
            var failure = listener.getFailure();
            if (failure.isPresent()) health.down();
            states.put(listener.getId(), failure.map(error -> "failed: " + error.getMessage()).orElse(listener.isRunning() ? "running" : "stopped"));
        }
        return health.withDetail("listeners", states).build();
    }

    /** This call needs no grant. */
    private void askBroker(Health.Builder health) {
        for (int attempt = 1; attempt <= attempts; attempt++) {
            try {
                var broker = AccessGrpc.newBlockingStub(client.channel()).withDeadlineAfter(timeoutMs, MILLISECONDS);
                health.withDetail("principal", broker.whoAmI(WhoAmIRequest.getDefaultInstance()).getPrincipal());
                return;
            } catch (StatusRuntimeException error) {
                if (attempt == attempts) health.down().withDetail("error", error.getMessage());
            }
        }
    }
}
