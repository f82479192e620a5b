import com.google.protobuf.ByteString;
import geminga.v1.DoneRequest;
import geminga.v1.Message;
import geminga.v1.MessagesGrpc;
import geminga.v1.MessagesGrpc.MessagesBlockingStub;
import geminga.v1.ReceiveRequest;
import geminga.v1.SendRequest;
import io.grpc.Grpc;
import io.grpc.InsecureChannelCredentials;
import io.grpc.ManagedChannel;
import io.grpc.Metadata;
import io.grpc.Status.Code;
import io.grpc.StatusRuntimeException;
import io.grpc.TlsChannelCredentials;
import io.grpc.stub.MetadataUtils;
import java.net.URI;
import java.util.Set;
import java.util.UUID;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.atomic.AtomicBoolean;
import java.util.function.Function;

/** Sends orders to Geminga, or works on them, with nothing but generated stubs. */
public final class Orders {
    static final String TOPIC = "public/default/orders";
    static final String SUBSCRIPTION = "billing";
    static final Set<Code> PASSING = Set.of(Code.UNAVAILABLE, Code.DEADLINE_EXCEEDED, Code.RESOURCE_EXHAUSTED);

    static void send(MessagesBlockingStub stub) throws InterruptedException {
        // With a name and a sequence, a repeated call stores nothing twice.
        var request = SendRequest.newBuilder().setTopic(TOPIC).setProducerName(UUID.randomUUID().toString()).setFirstSequence(1);
        for (int n = 1; n <= 5; n++) {
            request.addMessagesBuilder()
                    .setKey(ByteString.copyFromUtf8("customer-" + n % 2))
                    .setValue(ByteString.copyFromUtf8(Integer.toString(n * 100)));
        }
        for (var receipt : call(stub, s -> s.send(request.build())).getReceiptsList()) {
            if (!receipt.getReason().isEmpty()) {
                throw new IllegalStateException("refused: " + receipt.getReason() + ": " + receipt.getMessage());
            }
            System.out.println("stored in segment " + receipt.getSegment());
        }
    }

    static void worker(MessagesBlockingStub stub) throws InterruptedException {
        // One message a call: after a release, the later messages of its key must not be processed.
        // A stop waits for this call, since a cancelled one may leave its message leased.
        var request = ReceiveRequest.newBuilder().setTopic(TOPIC).setSubscription(SUBSCRIPTION).setMessagesMax(1).setWaitMs(2_000);
        var working = Thread.currentThread();
        var isStopping = new AtomicBoolean();
        Runtime.getRuntime().addShutdownHook(new Thread(() -> {
            isStopping.set(true);
            try {
                working.join(30_000);
            } catch (InterruptedException _) {
                Thread.currentThread().interrupt();
            }
        }));
        while (!isStopping.get()) {
            for (var received : call(stub, s -> s.receive(request.build())).getMessagesList()) {
                var done = DoneRequest.newBuilder().setTopic(TOPIC).setSubscription(SUBSCRIPTION);
                try {
                    handle(received.getMessage());
                    done.addAccept(received.getId());
                } catch (RuntimeException error) {
                    System.err.println("attempt " + received.getAttempt() + " failed: " + error);
                    done.addReleaseBuilder().setId(received.getId()).setReason(error.toString());
                }
                for (var outcome : call(stub, s -> s.done(done.build())).getOutcomesList()) {
                    if (!outcome.getReason().isEmpty()) {
                        System.err.println("may come again: " + outcome.getReason() + ": " + outcome.getMessage());
                    }
                }
            }
        }
    }

    /** Your work. It may see a message twice. */
    static void handle(Message message) {
        int amount = Integer.parseInt(message.getValue().toStringUtf8());
        System.out.println("billed " + message.getKey().toStringUtf8() + " " + amount);
    }

    /** Gives the call a deadline, and repeats it while the server is away or busy. */
    static <T> T call(MessagesBlockingStub stub, Function<MessagesBlockingStub, T> method) throws InterruptedException {
        while (true) {
            try {
                return method.apply(stub.withDeadlineAfter(30, TimeUnit.SECONDS));
            } catch (StatusRuntimeException error) {
                if (!PASSING.contains(error.getStatus().getCode())) {
                    throw error;
                }
                System.err.println("trying again: " + error.getMessage());
                Thread.sleep(1000);
            }
        }
    }

    static ManagedChannel connect() {
        var server = URI.create(System.getenv().getOrDefault("GEMINGA_SERVER", "http://127.0.0.1:8650"));
        var security = "https".equals(server.getScheme()) ? TlsChannelCredentials.create() : InsecureChannelCredentials.create();
        var metadata = new Metadata();
        var token = System.getenv().getOrDefault("GEMINGA_TOKEN", "");
        if (!token.isEmpty()) {
            metadata.put(Metadata.Key.of("authorization", Metadata.ASCII_STRING_MARSHALLER), "Bearer " + token);
        }
        return Grpc.newChannelBuilder(server.getAuthority(), security)
                .maxInboundMessageSize(8 << 20)
                .intercept(MetadataUtils.newAttachHeadersInterceptor(metadata))
                .build();
    }

    public static void main(String[] args) throws InterruptedException {
        var channel = connect();
        try {
            switch (String.join(" ", args)) {
                case "send" -> send(MessagesGrpc.newBlockingStub(channel));
                case "worker" -> worker(MessagesGrpc.newBlockingStub(channel));
                default -> throw new IllegalArgumentException("usage: Orders send|worker");
            }
        } finally {
            channel.shutdownNow();
        }
    }
}
