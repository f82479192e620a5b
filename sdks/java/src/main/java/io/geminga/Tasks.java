package io.geminga;

import static java.util.concurrent.TimeUnit.MILLISECONDS;

import io.geminga.GemingaException.Indeterminate;
import java.time.Duration;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CompletionException;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.Executor;
import java.util.concurrent.Executors;

/** The SDK's threads, clock and log. */
final class Tasks {
    static final System.Logger LOG = System.getLogger("io.geminga");
    /** It grows, so that an application's callback that blocks holds up no heartbeat. */
    static final Executor POOL = Executors.newCachedThreadPool(task -> {
        var thread = new Thread(task, "geminga");
        thread.setDaemon(true);
        return thread;
    });
    static final Duration FOREVER = Duration.ofDays(100 * 365);
    private static final long ORIGIN = System.nanoTime();

    private Tasks() {}

    /** Returns monotonic milliseconds, from 1. */
    static long now() {
        return (System.nanoTime() - ORIGIN) / 1_000_000 + 1;
    }

    static void after(long delayMs, Runnable task) {
        (delayMs <= 0 ? POOL : CompletableFuture.delayedExecutor(delayMs, MILLISECONDS, POOL)).execute(task);
    }

    static <T> T await(CompletableFuture<T> future) throws InterruptedException {
        try {
            return future.get();
        } catch (ExecutionException failed) {
            throw cause(failed);
        }
    }

    /** Waits for any outcome, and keeps an interrupt for later. For close methods, whose waits are all bounded. */
    static void finish(CompletableFuture<?> future) {
        future.handle((result, error) -> null).join();
    }

    static GemingaException cause(Throwable error) {
        Throwable cause = error instanceof ExecutionException || error instanceof CompletionException ? error.getCause() : error;
        return cause instanceof GemingaException ours ? ours : new Indeterminate("the call failed: " + cause, cause);
    }
}
