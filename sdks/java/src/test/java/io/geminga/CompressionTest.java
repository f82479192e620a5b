package io.geminga;

import static org.junit.jupiter.api.Assertions.assertEquals;

import geminga.v1.MessagesGrpc;
import geminga.v1.SendRequest;
import geminga.v1.SendResponse;
import geminga.v1.Sent;
import io.grpc.Server;
import io.grpc.netty.shaded.io.grpc.netty.NettyServerBuilder;
import io.grpc.stub.StreamObserver;
import java.net.InetAddress;
import java.net.InetSocketAddress;
import java.util.List;
import java.util.concurrent.CopyOnWriteArrayList;
import org.junit.jupiter.api.Test;

class CompressionTest {
    /** Notes for each call whether it was compressed. Below level 18 it does not know that field, and finds no message. */
    private static final class Broker extends MessagesGrpc.MessagesImplBase {
        final List<Boolean> compressed = new CopyOnWriteArrayList<>();
        volatile boolean takesCompressed;

        @Override
        public void send(SendRequest request, StreamObserver<SendResponse> answer) {
            compressed.add(request.hasCompressed());
            var response = SendResponse.newBuilder().setLayoutEpoch(1).setTakesCompressed(takesCompressed);
            if (request.getMessagesCount() > 0 || (takesCompressed && request.hasCompressed())) response.addReceipts(Sent.getDefaultInstance());
            answer.onNext(response.build());
            answer.onCompleted();
        }
    }

    @Test
    void aProducerThatSendsOnlyInTransactionsFollowsTheFeatureLevel() throws Exception {
        var broker = new Broker();
        Server server = NettyServerBuilder.forAddress(new InetSocketAddress(InetAddress.ofLiteral("127.0.0.1"), 0)).addService(broker).build().start();
        try (var client = Client.builder("http://127.0.0.1:" + server.getPort()).build()) {
            Producer producer = client.producerBuilder("orders").compression(BatchCompression.LZ4).open();
            var message = Message.of("long ".repeat(1_000));
            broker.compressed.clear();
            broker.takesCompressed = true;
            producer.in("1").send(message);
            producer.in("2").send(message);
            assertEquals(List.of(false, true), broker.compressed);
            broker.compressed.clear();
            broker.takesCompressed = false;
            producer.in("3").send(message);
            producer.in("4").send(message);
            assertEquals(List.of(true, false, false), broker.compressed);
        } finally {
            server.shutdownNow();
        }
    }
}
