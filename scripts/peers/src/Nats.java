import io.nats.client.Connection;
import io.nats.client.JetStream;
import io.nats.client.PushSubscribeOptions;
import io.nats.client.api.ConsumerConfiguration;
import io.nats.client.api.StorageType;
import io.nats.client.api.StreamConfiguration;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.util.Map;

/** JetStream on files. As it ships, it answers before it syncs. */
final class Nats {
    private static final String STREAM = "steady";

    final String name;
    private final Server server;
    final int port = Machine.freePort();

    Nats(Server server, boolean syncs) throws Exception {
        this.server = server;
        Path home = Machine.install("nats");
        name = home.getFileName().toString();
        Path settings = Files.writeString(server.directory.resolve("settings"), syncs ? "jetstream { sync_interval: always }" : "jetstream {}");
        server.start(Machine.command(home.resolve("nats-server"), "--config", settings, "--addr", "127.0.0.1", "--port", port,
            "--store_dir", server.directory), () -> server.wrote("Server is ready"));
    }

    /** One stream, and a durable consumer that acknowledges each message. */
    @SuppressWarnings("try") // closing a connection can be interrupted, and nothing here interrupts
    Map<Figure, Double> steady(Steady load) throws Exception {
        Steady.Run run = load.new Run();
        try (Connection out = connect(); Connection in = connect()) {
            out.jetStreamManagement().addStream(StreamConfiguration.builder().name(STREAM).storageType(StorageType.File).build());
            // The window of Geminga's consumer.
            PushSubscribeOptions consumer = ConsumerConfiguration.builder().durable("bench").maxAckPending(20_000).buildPushSubscribeOptions();
            in.jetStream().subscribe(STREAM, in.createDispatcher(), message -> run.received(message.getData()), true, consumer);
            JetStream publisher = out.jetStream();
            Map<Figure, Double> result = run.drive(server::cpuMicros, (topic, value) -> publisher.publishAsync(STREAM, value));
            out.jetStreamManagement().deleteStream(STREAM);
            return result;
        }
    }

    private Connection connect() throws Exception {
        // A server that syncs each message falls behind, and the client would give up on a receipt after 5 s.
        return io.nats.client.Nats.connect(io.nats.client.Options.builder().server("nats://127.0.0.1:" + port)
            .requestCleanupInterval(Duration.ofSeconds(Machine.TIMEOUT)).build());
    }
}
