package io.geminga.spring;

import io.geminga.BatchCompression;
import io.geminga.Subscription;
import java.nio.file.Path;
import java.time.Duration;
import org.springframework.boot.context.properties.ConfigurationProperties;
import org.springframework.boot.context.properties.bind.DefaultValue;
import org.springframework.util.unit.DataSize;

/**
 * The properties under {@code geminga}.
 *
 * @param server Addresses of the cluster, with commas between them. Write https:// for TLS.
 * @param token Token of the application.
 * @param tokenFile File with the token, which may be replaced while the application runs.
 * @param caFile PEM file with the certificates to trust instead of the JVM's.
 * @param certFile PEM file with the client's certificate, for mTLS.
 * @param keyFile PEM file with the client's key, for mTLS.
 * @param openTimeout Time for which opening and closing wait for a server.
 * @param producer Options of the template's producers.
 * @param listener Defaults of the listeners.
 * @param transaction Options of the transactions.
 * @param health Options of the health indicator.
 */
@ConfigurationProperties("geminga")
public record GemingaProperties(
        @DefaultValue("http://127.0.0.1:8650") String server,
        String token,
        Path tokenFile,
        Path caFile,
        Path certFile,
        Path keyFile,
        @DefaultValue("30s") Duration openTimeout,
        @DefaultValue Producer producer,
        @DefaultValue Listener listener,
        @DefaultValue Transaction transaction,
        @DefaultValue Health health) {

    /** Checks the properties that depend on each other. */
    public GemingaProperties {
        if (token != null && tokenFile != null) throw new IllegalArgumentException("geminga.token and geminga.token-file are both set: remove one");
        if ((certFile == null) != (keyFile == null)) throw new IllegalArgumentException("mTLS needs both geminga.cert-file and geminga.key-file");
    }

    /** Leaves the token out. */
    @Override
    public String toString() {
        return "GemingaProperties[server=" + server + "]";
    }

    /**
     * The properties under {@code geminga.producer}.
     *
     * @param messageTimeout Time for which a message is retried.
     * @param memoryBytes Size of one topic's messages without a receipt, beyond which a send blocks.
     * @param compression Compression of the batches.
     */
    public record Producer(@DefaultValue("2m") Duration messageTimeout, @DefaultValue("64MB") DataSize memoryBytes, @DefaultValue("none") BatchCompression compression) {
        /** Checks the limits now, because producers are opened at the first send. */
        public Producer {
            if (!messageTimeout.isPositive()) throw new IllegalArgumentException("geminga.producer.message-timeout must be positive");
            if (memoryBytes.toBytes() < 1 || memoryBytes.toBytes() > Integer.MAX_VALUE) {
                throw new IllegalArgumentException("geminga.producer.memory-bytes must be positive, and below 2GB");
            }
        }
    }

    /**
     * The properties under {@code geminga.listener}.
     *
     * @param subscription Subscription of the listeners that name none.
     * @param create Whether to create a missing subscription. If not, the properties for a new one do not apply.
     * @param type Type of a new subscription. An existing one of another type is refused.
     * @param start Position of a new subscription.
     * @param attemptsMax Deliveries after which a new subscription makes a message a dead letter. By default there is no limit.
     * @param backoff Delay after a failed attempt in a new subscription, which doubles. By default the broker chooses it.
     * @param backoffMax Longest delay after a failed attempt. It applies together with backoff.
     * @param concurrency Number of calls of one listener that run at once: by default 16 for each topic, and 1 for batches.
     * @param processingTimeMax Time after which a call is interrupted, and has failed an attempt. Zero is no limit.
     * @param stopTimeout Time that running calls get when their listener stops.
     * @param batchSize Most messages in a batch.
     * @param batchWait Time for which a batch waits for further messages.
     * @param transactional Whether each call runs in a transaction that also accepts its messages.
     * @param autoStartup Whether listeners start with the application.
     */
    public record Listener(
            String subscription,
            @DefaultValue("true") boolean create,
            @DefaultValue("key-shared") Subscription.Type type,
            @DefaultValue("earliest") Subscription.Start start,
            Integer attemptsMax,
            Duration backoff,
            @DefaultValue("10m") Duration backoffMax,
            Integer concurrency,
            @DefaultValue("5m") Duration processingTimeMax,
            @DefaultValue("30s") Duration stopTimeout,
            @DefaultValue("100") int batchSize,
            @DefaultValue("100ms") Duration batchWait,
            @DefaultValue("false") boolean transactional,
            @DefaultValue("true") boolean autoStartup) {}

    /**
     * The properties under {@code geminga.transaction}.
     *
     * @param namespace Namespace of the transactions, which may use any topic of its tenant.
     * @param timeout Time after which the server aborts a transaction that sets no timeout itself.
     */
    public record Transaction(@DefaultValue("public/default") String namespace, @DefaultValue("1m") Duration timeout) {}

    /**
     * The properties under {@code geminga.health}.
     *
     * @param timeout Time for which the health indicator waits for each server.
     */
    public record Health(@DefaultValue("2s") Duration timeout) {}
}
