package io.geminga;

import static java.lang.System.Logger.Level.WARNING;
import static java.util.concurrent.TimeUnit.MILLISECONDS;

import java.util.ArrayList;
import java.util.List;
import java.util.Objects;
import java.util.concurrent.CompletableFuture;

/** A running pool of handlers. It keeps the JVM alive until it is stopped or fails. */
public final class Worker implements AutoCloseable {
    private static final long LOG_EVERY_MS = 1_000;

    private final WorkStream stream;
    private final long stopTimeoutMs;
    private final Metrics.Operation processing;
    private final List<HandlerSlot> slots = new ArrayList<>();
    /** Whether the handlers returned in time, apart from the hung ones. */
    private final CompletableFuture<Boolean> drained = new CompletableFuture<>();
    private final CompletableFuture<Void> ended;
    /** Set if hung handlers end the worker. */
    private volatile GemingaException failure;
    private long logsAt;
    private long unlogged;

    Worker(WorkStream stream, long stopTimeoutMs, int handlers, int batchMax, long batchWaitMs, Handler<List<Received>> handler) {
        this.stream = stream;
        this.stopTimeoutMs = stopTimeoutMs;
        processing = stream.client.metrics().process(stream.topic(), stream.subscription());
        for (int i = 0; i < handlers; i++) {
            var slot = new HandlerSlot();
            slot.thread = new Thread(() -> {
                try {
                    var aborts = PostponedAborts.install(stream);
                    while (handleNext(slot, aborts, batchMax, batchWaitMs, handler)) slot.clearInterrupt();
                } finally {
                    stop();
                    slot.state = HandlerSlot.State.EXITED;
                    checkDrained();
                }
            }, "geminga-" + stream.open.getSubscription() + "-" + i);
            slots.add(slot);
        }
        ended = drained.thenCompose(inTime -> {
            // Leaving comes first, so that an interrupted handler's failure counts no attempt.
            stream.leave();
            if (!inTime) {
                stream.warn("interrupting the handlers that still run after the stop timeout; their messages are redelivered");
                slots.forEach(slot -> slot.thread.interrupt());
            }
            return stream.ended;
        }).handle((ok, error) -> {
            if (failure != null) throw failure;
            if (error != null) throw Tasks.cause(error);
            return null;
        });
    }

    Worker start() {
        stream.watch(slots, stopTimeoutMs, new Supervision());
        stream.ended.whenComplete((ok, error) -> stop());
        ended.whenComplete((ok, error) -> stream.client.forget(this));
        var keeper = new Thread(this::keepJvmAlive, "geminga-" + stream.open.getSubscription());
        keeper.setDaemon(false);
        keeper.start();
        for (HandlerSlot slot : slots) {
            // The threads that a handler starts inherit this.
            slot.thread.setDaemon(false);
            slot.thread.start();
        }
        return this;
    }

    /** The JVM must not exit before the last settles are sent, and hung handlers must not keep it from exiting then. */
    private void keepJvmAlive() {
        Tasks.finish(ended);
        for (HandlerSlot slot : slots) {
            if (slot.state == HandlerSlot.State.HUNG || (failure != null && slot.state != HandlerSlot.State.EXITED)) HungThreads.add(slot.thread);
        }
    }

    private final class Supervision implements Watchdog.Listener {
        @Override
        public void onOverdue(HandlerSlot slot) {
            stream.warn(stream.overdueReason() + " at " + slot.name() + ", so its thread is interrupted: raise processingTimeMax if it needs longer");
            slot.jobs.stream().map(job -> job.transaction).filter(Objects::nonNull).distinct()
                    .forEach(transaction -> Tasks.POOL.execute(() -> transaction.requestAbort(stream.overdueReason())));
            Tasks.POOL.execute(slot::interruptIfOverdue);
        }

        @Override
        public void onHung(HandlerSlot slot) {
            stream.warn("the handler at " + slot.name() + " hangs in spite of its interrupt: give the calls that it waits for a timeout");
            Tasks.POOL.execute(Worker.this::checkDrained);
        }

        @Override
        public void onFailure(GemingaException error) {
            if (stream.isStopping()) return;
            failure = error;
            stream.warn(error.getMessage());
            stop();
        }
    }

    private void checkDrained() {
        if (slots.stream().map(slot -> slot.state).allMatch(state -> state == HandlerSlot.State.EXITED || state == HandlerSlot.State.HUNG)) drained.complete(true);
    }

    private boolean handleNext(HandlerSlot slot, PostponedAborts aborts, int max, long waitMs, Handler<List<Received>> handler) {
        List<Received> batch;
        try {
            batch = stream.take(slot, max, waitMs, Tasks.FOREVER.toMillis());
        } catch (InterruptedException stray) {
            return true;
        } catch (GemingaException stopped) {
            return false;
        }
        // The handler may change its list.
        Received first = batch.getFirst();
        boolean isBatch = batch.size() > 1;
        Throwable error = null;
        long startedAt = processing.now();
        try {
            handler.handle(batch);
        } catch (Throwable thrown) {
            error = thrown;
        }
        slot.hasReturned = true;
        // An overdue handler's own error only says that it was interrupted.
        boolean isOverdue = slot.isOverdue();
        processing.time(startedAt, isOverdue ? Reason.DEADLINE_EXCEEDED.name() : error == null ? null : "handler");
        String reason = isOverdue ? stream.overdueReason() : error == null ? Transaction.CLOSED : error.toString();
        aborts.run(reason);
        stream.onHandlerEnd(slot, error == null ? Verbs.ACCEPT_UNAWAITED : Verbs.failedAttempt(reason));
        if (error != null && !isOverdue) logFailure((isBatch ? "the batch from " : "") + first, error);
        return true;
    }

    /** Logs at most one failure a second, because a whole backlog may fail together. */
    private void logFailure(String job, Throwable error) {
        long earlier;
        synchronized (slots) {
            earlier = unlogged++;
            if (Tasks.now() < logsAt) return;
            logsAt = Tasks.now() + LOG_EVERY_MS;
            unlogged = 0;
        }
        Tasks.LOG.log(WARNING, stream + ": the handler failed on " + job + (earlier > 0 ? " (" + earlier + " failures were not logged)" : ""), error);
    }

    /** Begins a graceful shutdown, and returns at once. No more handlers start, and the running ones have the stop timeout. */
    public void stop() {
        stream.stop();
        drained.completeOnTimeout(false, stopTimeoutMs, MILLISECONDS);
    }

    /** Waits until the worker has ended. Throws the error that ended it, such as a deleted subscription, a revoked grant or hung handlers. */
    public void await() throws InterruptedException {
        Tasks.await(ended);
    }

    /** Stops, and waits until the running handlers have returned and their messages are settled. In a handler it only stops. */
    @Override
    public void close() {
        stop();
        if (slots.stream().noneMatch(slot -> slot.thread.equals(Thread.currentThread()))) Tasks.finish(ended);
    }
}
