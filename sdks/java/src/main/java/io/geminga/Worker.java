package io.geminga;

import static java.lang.System.Logger.Level.WARNING;
import static java.util.concurrent.TimeUnit.MILLISECONDS;

import java.util.ArrayList;
import java.util.List;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.atomic.AtomicInteger;

/** A running pool of handlers. Its threads keep the JVM alive until it is stopped or fails. */
public final class Worker implements AutoCloseable {
    private static final long LOG_EVERY_MS = 1_000;

    private final WorkStream stream;
    private final long stopTimeoutMs;
    private final List<Thread> threads = new ArrayList<>();
    /** Whether the handlers returned in time. */
    private final CompletableFuture<Boolean> drained = new CompletableFuture<>();
    private final CompletableFuture<Void> ended;
    private long logsAt;
    private long unlogged;

    Worker(WorkStream stream, long stopTimeoutMs, int handlers, int batchMax, long batchWaitMs, Handler<List<Received>> handler) {
        this.stream = stream;
        this.stopTimeoutMs = stopTimeoutMs;
        var running = new AtomicInteger(handlers);
        for (int i = 0; i < handlers; i++) {
            threads.add(new Thread(() -> {
                try {
                    while (handleNext(batchMax, batchWaitMs, handler)) Thread.interrupted();
                } finally {
                    stop();
                    if (running.decrementAndGet() == 0) drained.complete(true);
                    // The JVM must not exit before the last settles are sent.
                    Tasks.finish(stream.ended);
                }
            }, "geminga-" + stream.open.getSubscription() + "-" + i));
        }
        ended = drained.thenCompose(inTime -> {
            // Leaving comes first, so that an interrupted handler's failure counts no attempt.
            stream.leave();
            if (!inTime) {
                stream.warn("interrupting the handlers that still run after the stop timeout; their messages are redelivered");
                threads.forEach(Thread::interrupt);
            }
            return stream.ended;
        });
    }

    Worker start() {
        stream.ended.whenComplete((ok, error) -> stop());
        ended.whenComplete((ok, error) -> stream.client.forget(this));
        for (Thread thread : threads) {
            thread.setDaemon(false);
            thread.start();
        }
        return this;
    }

    private boolean handleNext(int max, long waitMs, Handler<List<Received>> handler) {
        List<Received> batch;
        try {
            batch = stream.take(max, waitMs, Tasks.FOREVER.toMillis());
        } catch (InterruptedException stray) {
            return true;
        } catch (GemingaException stopped) {
            return false;
        }
        // The handler may change its list.
        var jobs = new ArrayList<Job>(batch.size());
        batch.forEach(message -> jobs.add(message.job));
        Received first = batch.get(0);
        try {
            handler.handle(batch);
            stream.onHandlerEnd(jobs, Verbs.ACCEPT_UNAWAITED);
        } catch (Throwable error) {
            stream.onHandlerEnd(jobs, Verbs.of(Verbs.failure(error.toString()).setBacksOff(true)));
            logFailure((jobs.size() > 1 ? "the batch from " : "") + first, error);
        }
        return true;
    }

    /** Logs at most one failure a second, because a whole backlog may fail together. */
    private void logFailure(String job, Throwable error) {
        long earlier;
        synchronized (threads) {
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

    /** Waits until the worker has ended. Throws the error that ended it, such as a deleted subscription or a revoked grant. */
    public void await() throws InterruptedException {
        Tasks.await(ended);
    }

    /** Stops, and waits until the running handlers have returned and their messages are settled. In a handler it only stops. */
    @Override
    public void close() {
        stop();
        if (!threads.contains(Thread.currentThread())) Tasks.finish(ended);
    }
}
