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
import java.util.Objects;
import java.util.Set;
import java.util.UUID;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.Semaphore;
import java.util.concurrent.atomic.AtomicBoolean;

/** Publishes to one topic. It batches the messages that are sent while a call is in flight, and retries without duplicates, in the order of each key. */
public final class Producer implements AutoCloseable {
    /** The server applies the exact limit. */
    private static final int MESSAGE_BYTES_MAX = (5 << 20) + 1_024;
    private static final int BOOKKEEPING_BYTES = 256;
    private static final ThreadLocal<Boolean> IS_REPORTING = ThreadLocal.withInitial(() -> false);

    /**
     * A producer's limits. {@link Builder} has these and further options.
     *
     * @param sendTimeout the time for which a message is retried
     * @param memoryBytes the size of the messages without a receipt, beyond which a send blocks
     */
    public record Options(Duration sendTimeout, int memoryBytes) {
        /** Two minutes and 64 MiB. */
        public static final Options DEFAULT = new Options(Duration.ofMinutes(2), 64 << 20);

        /** Checks the limits. */
        public Options {
            sendTimeout = Duration.ofMillis(Arguments.positiveMillis("sendTimeout", sendTimeout));
            Arguments.within("memoryBytes", memoryBytes, 1, Integer.MAX_VALUE);
        }

        /** Returns {@link #sendTimeout}, by the name that it has in all SDKs. */
        public Duration messageTimeout() {
            return sendTimeout;
        }
    }

    /** Builds producers. */
    public static final class Builder {
        private final Client client;
        private final String topic;
        private Options options;
        private String name = "";
        private BatchCompression compression = BatchCompression.NONE;

        Builder(Client client, String topic, Options options) {
            this.client = client;
            this.topic = topic;
            this.options = Objects.requireNonNull(options, "options");
        }

        /**
         * Keeps two instances from writing at once: once a newer producer of this name has stored a message in a segment, the older one fails there with
         * {@link Reason#PRODUCER_FENCED}, and stops. A named producer cannot send in a transaction.
         */
        public Builder name(String name) {
            if (name.isEmpty()) throw new IllegalArgumentException("name is empty: give a name, or leave it out");
            this.name = name;
            return this;
        }

        /** Compresses the batches, on the wire and in storage. */
        public Builder compression(BatchCompression compression) {
            this.compression = Objects.requireNonNull(compression, "compression");
            return this;
        }

        /** Sets the time for which a message is retried: by default two minutes. */
        public Builder messageTimeout(Duration timeout) {
            options = new Options(Duration.ofMillis(Arguments.positiveMillis("messageTimeout", timeout)), options.memoryBytes());
            return this;
        }

        /** Sets the size of the messages without a receipt, beyond which a send blocks: by default 64 MiB. */
        public Builder memoryBytes(int bytes) {
            options = new Options(options.sendTimeout(), bytes);
            return this;
        }

        /** Opens a producer, and creates a missing topic if its namespace allows that. */
        public Producer open() throws InterruptedException {
            compression.checkLibrary();
            var request = SendRequest.newBuilder().setTopic(topic).setProducerName(name).setLayoutEpoch(1);
            SendResponse opened;
            try {
                opened = Tasks.await(client.call(MessagesGrpc.getSendMethod(), request.build()));
            } catch (Refused refused) {
                if (!refused.is(Reason.INVALID_REQUEST)) throw refused;
                if (!name.isEmpty()) throw refused.withNote("a producer with a name needs Geminga 0.5.0 or newer");
                throw Errors.isTooOld(refused) ? refused : Errors.tooOld(refused.getMessage());
            }
            if (name.isEmpty()) request.setProducerName("java-" + UUID.randomUUID());
            else if (opened.getNextSequence() == 0) throw new Refused(Reason.UNEXPECTED_FRAME, "the server answered without the name's next number");
            else request.setFirstSequence(opened.getNextSequence());
            if (compression != BatchCompression.NONE && !opened.getTakesCompressed()) {
                Tasks.LOG.log(WARNING, "sends to " + topic + " are not compressed until the cluster is at feature level 18");
            }
            var memory = new Semaphore(options.memoryBytes(), true);
            var producer = new Producer(client, request.setLayoutEpoch(opened.getLayoutEpoch()).build(), options, memory, compression,
                    new AtomicBoolean(opened.getTakesCompressed()), client.metrics().send(topic));
            producer.endObservation = client.metrics().observeBuffer(topic, memory, options.memoryBytes());
            return client.adopt(producer, Producer::close);
        }

        /** Opens a producer of typed values. */
        public <T> TypedProducer<T> open(ValueSerde<T> serde) throws InterruptedException {
            Typed<T> typed = client.typed(topic, serde);
            return new TypedProducer<>(typed, open());
        }
    }

    final Client client;
    private final SendRequest template;
    private final Options options;
    private final Semaphore memory;
    private final BatchCompression compression;
    /** As in the last response to this producer, or to one of its transactions. */
    private final AtomicBoolean takesCompressed;
    private final Metrics.Operation sending;
    private final SendQueue queue;
    private final UnobservedFailures unobserved;
    private final Set<Send> unanswered = new LinkedHashSet<>();
    private boolean isSending;
    private boolean isClosed;
    private int failures;
    private volatile Runnable endObservation = () -> {};

    private Producer(Client client, SendRequest template, Options options, Semaphore memory, BatchCompression compression, AtomicBoolean takesCompressed,
            Metrics.Operation sending) {
        this.client = client;
        this.template = template;
        this.options = options;
        this.memory = memory;
        this.compression = compression;
        this.takesCompressed = takesCompressed;
        this.sending = sending;
        queue = new SendQueue(template);
        unobserved = new UnobservedFailures(template.getTopic());
    }

    /** Returns a producer for one transaction, which shares this one's memory. */
    synchronized Producer in(String txn) {
        if (isClosed) throw new Closed("producer");
        if (template.getFirstSequence() != 0) {
            throw new Refused(Reason.INVALID_REQUEST, "a producer with a name cannot send in a transaction: use one without a name");
        }
        return new Producer(client, SendRequest.newBuilder().setTopic(template.getTopic()).setTxn(txn).build(), options, memory, compression, takesCompressed, sending);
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
        endObservation.run();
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
        attempt(false);
    }

    private void attempt(boolean hasConfirmedSchemas) {
        SendRequest request;
        long timeoutMs;
        HeldSchemas schemas = client.heldSchemas;
        synchronized (this) {
            if (hasConfirmedSchemas && schemas.hasLost()) queue.refuse(message -> schemas.refusal(template.getTopic(), message));
            request = queue.next(Tasks.now());
            isSending = request != null;
            // A transaction's call cannot be repeated, so it gets all the time.
            timeoutMs = Math.min(Math.max(1_000, queue.deadline() - Tasks.now()), template.getTxn().isEmpty() ? Errors.attemptMs(failures) : Long.MAX_VALUE);
        }
        if (request != null && !hasConfirmedSchemas && schemas.hasAny(template.getTopic())) {
            schemas.confirm(template.getTopic(), timeoutMs).whenComplete((ok, error) -> {
                if (error == null) attempt(true);
                else onAnswer(null, error);
            });
        } else if (request != null) {
            call(takesCompressed.get() ? compression.applied(request) : request, timeoutMs);
        }
        report();
    }

    private void call(SendRequest request, long timeoutMs) {
        CompletableFuture<SendResponse> answer = client.connection.once(MessagesGrpc.getSendMethod(), request, timeoutMs);
        sending.time(answer);
        answer.whenComplete((response, error) -> {
            if (error == null) takesCompressed.set(response.getTakesCompressed());
            // After a switch to an older cluster, such a call has stored nothing.
            if (request.hasCompressed() && (error == null ? response.getReceiptsCount() == 0 : Errors.isTooOld(Tasks.cause(error)))) {
                takesCompressed.set(false);
                attempt();
            } else {
                onAnswer(response, error);
            }
        });
    }

    private void onAnswer(SendResponse response, Throwable error) {
        synchronized (this) {
            if (error == null) queue.onResponse(response);
            else queue.onError(Tasks.cause(error));
            failures = queue.obstacle == null ? 0 : failures + 1;
            if (failures > 0) sending.onRetry(queue.obstacle);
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
        sending.count(decided.size() - failed.size(), null);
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
        sending.count(1, Errors.type(error));
        send.result.countIn(unobserved, error);
        send.result.completeExceptionally(error);
    }

    private void log(int count, GemingaException error) {
        Tasks.LOG.log(WARNING, count + " of the sends to " + template.getTopic() + " failed: " + error.getMessage());
    }
}
