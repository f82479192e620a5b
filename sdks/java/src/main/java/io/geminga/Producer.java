package io.geminga;

import static java.lang.System.Logger.Level.WARNING;
import static java.util.concurrent.TimeUnit.MILLISECONDS;

import geminga.v1.MessagesGrpc;
import geminga.v1.SendRequest;
import geminga.v1.SendResponse;
import io.geminga.GemingaException.Closed;
import io.geminga.GemingaException.NotSent;
import io.geminga.GemingaException.Refused;
import io.geminga.SendQueue.Send;
import java.time.Duration;
import java.util.LinkedHashSet;
import java.util.List;
import java.util.Set;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.Semaphore;

/** Publishes to one topic. It batches the messages that are sent while a call is in flight, and retries without duplicates, in the order of each key. */
public final class Producer implements AutoCloseable {
    /** The server applies the exact limit. */
    private static final int MESSAGE_BYTES_MAX = (5 << 20) + 1_024;
    private static final int BOOKKEEPING_BYTES = 256;
    private static final ThreadLocal<Boolean> IS_REPORTING = ThreadLocal.withInitial(() -> false);

    /**
     * A producer's limits.
     *
     * @param sendTimeout the time for which a message is retried
     * @param memoryBytes the size of the messages without a receipt, beyond which a send blocks
     */
    public record Options(Duration sendTimeout, int memoryBytes) {
        /** Two minutes and 64 MiB. */
        public static final Options DEFAULT = new Options(Duration.ofMinutes(2), 64 << 20);

        public Options {
            sendTimeout = Duration.ofMillis(Arguments.positiveMillis("sendTimeout", sendTimeout));
            Arguments.within("memoryBytes", memoryBytes, 1, Integer.MAX_VALUE);
        }
    }

    final Client client;
    private final SendRequest template;
    private final Options options;
    private final Semaphore memory;
    private final SendQueue queue;
    private final UnobservedFailures unobserved;
    private final Set<Send> unanswered = new LinkedHashSet<>();
    private boolean isSending;
    private boolean isClosed;
    private int failures;

    Producer(Client client, SendRequest template, Options options, Semaphore memory) {
        this.client = client;
        this.template = template;
        this.options = options;
        this.memory = memory;
        queue = new SendQueue(template);
        unobserved = new UnobservedFailures(template.getTopic());
    }

    /** Returns a producer for one transaction, which shares this one's memory. */
    synchronized Producer in(String txn) {
        if (isClosed) throw new Closed("producer");
        return new Producer(client, SendRequest.newBuilder().setTopic(template.getTopic()).setTxn(txn).build(), options, memory);
    }

    /** Sends a message, and waits until it is stored. An interrupt does not withdraw it. */
    public Receipt send(Message message) throws InterruptedException {
        return Tasks.await(sendAsync(message));
    }

    /**
     * Queues a message, and blocks only while the producer's memory is full. Cancelling the result does not withdraw it. A callback of the result holds up
     * those of its batch, so it must not flush or close.
     */
    public CompletableFuture<Receipt> sendAsync(Message message) {
        var send = new Send(Tracing.inject(message), Tasks.now() + options.sendTimeout().toMillis());
        try {
            checkSize(send.message);
            reserve(send);
            enqueue(send);
        } catch (GemingaException error) {
            log(1, error);
            fail(send, error);
        }
        return send.result;
    }

    /**
     * Waits for the outcomes of all earlier sends.
     *
     * @throws GemingaException once, if sends have failed whose result nobody has waited for or given a callback: the first error, with their count
     */
    public void flush() throws InterruptedException {
        Tasks.await(flushed());
        unobserved.report();
    }

    /** Refuses further sends, and waits and throws as {@link #flush} does. */
    @Override
    public void close() {
        synchronized (this) {
            isClosed = true;
        }
        Tasks.finish(flushed());
        client.forget(this);
        unobserved.report();
    }

    /** Returns the error for which sends are being retried, or null. */
    synchronized GemingaException obstacle() {
        return queue.obstacle;
    }

    static void checkSize(geminga.v1.Message message) {
        if (Integer.compareUnsigned(message.getSerializedSize(), MESSAGE_BYTES_MAX) > 0) {
            throw new Refused(Reason.MESSAGE_TOO_LARGE, "the message has more than 5 MiB: store its value elsewhere, and send a reference");
        }
    }

    private synchronized CompletableFuture<Void> flushed() {
        if (IS_REPORTING.get()) throw new IllegalStateException("a send's callback would wait for itself: flush or close in an async stage, such as thenRunAsync");
        return CompletableFuture.allOf(unanswered.stream().map(send -> send.reported).toArray(CompletableFuture<?>[]::new));
    }

    private int cost(Send send) {
        return Math.min(send.message.getSerializedSize() + BOOKKEEPING_BYTES, options.memoryBytes());
    }

    private void reserve(Send send) {
        try {
            if (memory.tryAcquire(cost(send), options.sendTimeout().toMillis(), MILLISECONDS)) return;
            GemingaException cause = obstacle();
            throw new NotSent("the producer's memory stayed full" + (cause == null ? "" : ": " + cause.getMessage()), cause);
        } catch (InterruptedException interrupt) {
            Thread.currentThread().interrupt();
            throw new NotSent("the thread was interrupted", interrupt);
        }
    }

    private synchronized void enqueue(Send send) {
        if (isClosed) {
            memory.release(cost(send));
            throw new Closed("producer");
        }
        queue.add(send);
        unanswered.add(send);
        if (!isSending) Tasks.POOL.execute(this::attempt);
        isSending = true;
    }

    private void attempt() {
        SendRequest request;
        long timeoutMs;
        synchronized (this) {
            request = queue.next(Tasks.now());
            isSending = request != null;
            // A transaction's call cannot be repeated, so it gets all the time.
            timeoutMs = Math.min(Math.max(1_000, queue.deadline() - Tasks.now()), template.getTxn().isEmpty() ? Errors.attemptMs(failures) : Long.MAX_VALUE);
        }
        if (request != null) client.connection.once(MessagesGrpc.getSendMethod(), request, timeoutMs).whenComplete(this::onAnswer);
        report();
    }

    private void onAnswer(SendResponse response, Throwable error) {
        synchronized (this) {
            if (error == null) queue.onResponse(response);
            else queue.onError(Tasks.cause(error));
            failures = queue.obstacle == null ? 0 : failures + 1;
            if (failures == 5) Tasks.LOG.log(WARNING, "sends to " + template.getTopic() + " are being retried: " + queue.obstacle.getMessage());
            Tasks.after(failures == 0 ? 0 : Math.min(Errors.pauseMs(failures, queue.obstacle), queue.deadline() - Tasks.now()), this::attempt);
        }
        report();
    }

    /** Runs the application's callbacks, so it comes last and holds no lock. */
    private void report() {
        List<Send> decided;
        synchronized (this) {
            decided = queue.takeDecided();
        }
        memory.release(decided.stream().mapToInt(this::cost).sum());
        var failed = decided.stream().filter(send -> send.error != null).toList();
        if (!failed.isEmpty()) log(failed.size(), failed.getFirst().error);
        IS_REPORTING.set(true);
        for (Send send : decided) {
            if (send.error == null) send.result.complete(send.receipt);
            else fail(send, send.error);
            send.reported.complete(null);
        }
        IS_REPORTING.remove();
        synchronized (this) {
            decided.forEach(unanswered::remove);
        }
    }

    private void fail(Send send, GemingaException error) {
        send.result.countIn(unobserved, error);
        send.result.completeExceptionally(error);
    }

    private void log(int count, GemingaException error) {
        Tasks.LOG.log(WARNING, count + " of the sends to " + template.getTopic() + " failed: " + error.getMessage());
    }
}
