package driver;

import geminga.v1.WorkFrame;
import geminga.v1.WorkOpened;
import geminga.v1.WorkReply;
import geminga.v1.WorkersGrpc;
import io.geminga.Client;
import io.grpc.netty.shaded.io.grpc.netty.NettyServerBuilder;
import io.grpc.stub.StreamObserver;
import java.net.InetAddress;
import java.net.InetSocketAddress;
import java.time.Duration;

/** Loads the classes of a first call, for the driver's class data sharing archive: it opens a consumer at a server of its own. */
public final class WarmUp extends WorkersGrpc.WorkersImplBase {
    private WarmUp() {}

    public static void main(String[] arguments) throws Exception {
        var server = NettyServerBuilder.forAddress(new InetSocketAddress(InetAddress.getLoopbackAddress(), 0)).addService(new WarmUp()).build().start();
        try (var client = Client.builder("http://127.0.0.1:" + server.getPort()).openTimeout(Duration.ofMinutes(5)).build()) {
            client.subscription("t", "s").consumer().close();
        } finally {
            server.shutdownNow();
        }
    }

    @Override
    public StreamObserver<WorkFrame> work(StreamObserver<WorkReply> replies) {
        return new StreamObserver<>() {
            @Override
            public void onNext(WorkFrame frame) {
                if (frame.hasOpen()) replies.onNext(WorkReply.newBuilder().setOpened(WorkOpened.getDefaultInstance()).build());
                if (frame.hasLeave()) replies.onCompleted();
            }

            @Override
            public void onError(Throwable error) {}

            @Override
            public void onCompleted() {}
        };
    }
}
