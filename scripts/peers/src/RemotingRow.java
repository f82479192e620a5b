import java.nio.file.Path;
import java.util.Map;
import java.util.Random;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.Semaphore;
import java.util.concurrent.TimeoutException;
import java.util.concurrent.atomic.LongAdder;
import org.apache.rocketmq.client.consumer.DefaultMQPushConsumer;
import org.apache.rocketmq.client.consumer.listener.ConsumeConcurrentlyStatus;
import org.apache.rocketmq.client.consumer.listener.MessageListenerConcurrently;
import org.apache.rocketmq.client.exception.MQClientException;
import org.apache.rocketmq.client.producer.DefaultMQProducer;
import org.apache.rocketmq.client.producer.SendCallback;
import org.apache.rocketmq.client.producer.SendResult;
import org.apache.rocketmq.client.producer.SendStatus;
import org.apache.rocketmq.common.message.Message;

/** RocketMQ's remoting client sends to both servers, then consumes what it sent. Both servers stay up. */
record RemotingRow(Options options, Geminga geminga, Rounds rounds) {
    /** Of the topic and of the groups. */
    private static final String NAME = "bench";
    /** Sends in flight. */
    private static final int WINDOW = 256;
    /** Each queue of a suspended consumer looks once a second whether it may pull again. That wait is not counted. */
    private static final int RESUME_MS = 1_200;

    void run() throws Exception {
        System.setProperty("rocketmq.log.root", Machine.WORK.toString());
        System.setProperty("rocketmq.log.level", "warn");
        String peer = Machine.install("rocketmq").getFileName() + ", SYNC_FLUSH";
        try (Server theirs = new Server(); Server ours = new Server();
            Load onPeer = new Load(theirs, start(theirs)); Load onGeminga = new Load(ours, geminga.listenFor("rocketmq", ours))) {
            for (long begun = System.nanoTime(); Machine.secondsSince(begun) < 3 * options.warmup(); ) onPeer.run(options.seconds());
            onGeminga.run(options.seconds());
            rounds.run("messages of 1 KiB by RocketMQ's remoting client", new Rounds.Entrant(peer, () -> onPeer.run(options.seconds())),
                new Rounds.Entrant(geminga.name(), () -> onGeminga.run(options.seconds())));
        }
    }

    /** Starts a broker without a proxy. Returns the address of its name server. */
    private static String start(Server server) throws Exception {
        int port = Machine.freePort();
        Path script = Path.of(System.getProperty("peers.install")).resolveSibling("rocketmq");
        server.start(Machine.command(script, server.directory, "off", port, Machine.freePort(), Machine.freePort(), 0), () -> server.wrote("boot success"));
        String nameServer = "127.0.0.1:" + port;
        server.await(() -> hasBroker(nameServer));
        return nameServer;
    }

    /** RocketMQ's broker can report its start before the name server has a route to it. */
    private static boolean hasBroker(String nameServer) throws MQClientException {
        DefaultMQProducer probe = new DefaultMQProducer(NAME);
        probe.setNamesrvAddr(nameServer);
        probe.start();
        try {
            return !probe.fetchPublishMessageQueues(probe.getCreateTopicKey()).isEmpty();
        } catch (MQClientException notYet) {
            return false;
        } finally {
            probe.shutdown();
        }
    }

    private static final class Receipt extends CompletableFuture<Void> implements SendCallback {
        @Override
        public void onSuccess(SendResult result) {
            if (result.getSendStatus() == SendStatus.SEND_OK) complete(null);
            else onException(new IllegalStateException("not synced: " + result));
        }

        @Override
        public void onException(Throwable failure) {
            completeExceptionally(failure);
        }
    }

    /** One producer, and one push consumer that pauses while the producer works. */
    private static final class Load implements AutoCloseable {
        private final Server server;
        private final byte[] body = new byte[Steady.VALUE_BYTES];
        private final DefaultMQProducer producer = new DefaultMQProducer(NAME);
        private final DefaultMQPushConsumer consumer = new DefaultMQPushConsumer(NAME);
        private final LongAdder consumed = new LongAdder();
        private volatile CompletableFuture<Void> mayConsume = new CompletableFuture<>();
        private long sent;

        Load(Server server, String nameServer) throws Exception {
            this.server = server;
            new Random(0).nextBytes(body);
            producer.setNamesrvAddr(nameServer);
            producer.setSendMsgTimeout(30_000);
            producer.setRetryTimesWhenSendAsyncFailed(0); // a repeated send could store a message that is not counted
            producer.start();
            // This creates the topic. The group then has its place in each queue before there is a backlog, which it might skip.
            for (; sent < producer.getDefaultTopicQueueNums(); sent++) {
                producer.send(new Message(NAME, body), (queues, message, unused) -> queues.get((int) sent), null);
            }
            consumer.setNamesrvAddr(nameServer);
            consumer.subscribe(NAME, "*");
            consumer.registerMessageListener((MessageListenerConcurrently) (messages, context) -> {
                mayConsume.join();
                consumed.add(messages.size());
                return ConsumeConcurrentlyStatus.CONSUME_SUCCESS;
            });
            consumer.start();
            consumeUntil(sent);
        }

        Map<Figure, Double> run(int seconds) throws Exception {
            consumer.suspend();
            Map<Figure, Double> sending = server.measure(() -> send(seconds));
            mayConsume = new CompletableFuture<>();
            consumer.resume();
            Thread.sleep(RESUME_MS);
            Map<Figure, Double> consuming = server.measure(() -> consumeUntil(sent));
            return Map.of(Figure.PRODUCED, sending.get(Figure.RATE), Figure.PRODUCE_CPU, sending.get(Figure.CPU),
                Figure.FETCHED, consuming.get(Figure.RATE), Figure.FETCH_CPU, consuming.get(Figure.CPU));
        }

        private long send(int seconds) throws Exception {
            Semaphore window = new Semaphore(WINDOW);
            Receipts receipts = new Receipts();
            long before = sent;
            for (long begun = System.nanoTime(); Machine.secondsSince(begun) < seconds; sent++) {
                window.acquire();
                Receipt receipt = new Receipt();
                receipts.expect(receipt.whenComplete((nothing, failure) -> window.release()));
                producer.send(new Message(NAME, body), receipt);
            }
            receipts.await();
            return sent - before;
        }

        /** Returns how many messages it waited for. */
        private long consumeUntil(long total) throws Exception {
            long missing = total - consumed.sum();
            mayConsume.complete(null);
            for (long begun = System.nanoTime(); consumed.sum() < total; Thread.sleep(2)) {
                if (Machine.secondsSince(begun) > Machine.TIMEOUT) throw new TimeoutException("consumed only " + consumed + " of " + total);
            }
            return missing;
        }

        @Override
        public void close() {
            producer.shutdown();
            consumer.shutdown();
        }
    }
}
