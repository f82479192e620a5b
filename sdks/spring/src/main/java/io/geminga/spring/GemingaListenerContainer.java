package io.geminga.spring;

import static java.lang.System.Logger.Level.ERROR;

import io.geminga.GemingaException;
import io.geminga.Worker;
import java.util.List;
import java.util.Optional;
import java.util.concurrent.CopyOnWriteArrayList;
import org.springframework.context.Lifecycle;

/** Runs the worker pools of one {@link GemingaListener}. It reconnects by itself after an outage. */
public final class GemingaListenerContainer implements Lifecycle {
    private static final System.Logger LOG = System.getLogger("io.geminga.spring");

    /** The time from one start to its end. A late error of an earlier run does not affect the next. */
    private static final class Run {
        final List<Worker> workers = new CopyOnWriteArrayList<>();
        volatile boolean isActive;
        volatile RuntimeException failure;

        void stop() {
            isActive = false;
            workers.forEach(Worker::stop);
        }

        void close() {
            stop();
            workers.forEach(Worker::close);
        }
    }

    private final String id;
    private final boolean isAutoStartup;
    private final List<Interrupts.Waiting<Worker>> pools;
    private volatile Run run = new Run();

    GemingaListenerContainer(String id, boolean isAutoStartup, List<Interrupts.Waiting<Worker>> pools) {
        this.id = id;
        this.isAutoStartup = isAutoStartup;
        this.pools = pools;
    }

    /** Returns the listener's {@linkplain GemingaListener#id id}. */
    public String getId() {
        return id;
    }

    /** Returns the error that has ended the listener since its last start, such as a deleted subscription, a revoked grant or calls that hang. */
    public Optional<RuntimeException> getFailure() {
        return Optional.ofNullable(run.failure);
    }

    /** Returns once the subscriptions are open. It throws if one is refused, or if no server answers within {@code geminga.open-timeout}. */
    @Override
    public synchronized void start() {
        if (isRunning()) return;
        run.close();
        var next = new Run();
        next.isActive = true;
        run = next;
        try {
            for (var pool : pools) next.workers.add(Interrupts.unchecked(pool));
        } catch (RuntimeException error) {
            next.failure = error;
            next.close();
            throw new IllegalStateException("the listener " + id + " cannot start: " + error.getMessage(), error);
        }
        // A stop has come meanwhile, and has missed the later workers.
        if (!next.isActive) next.stop();
        for (Worker worker : next.workers) Thread.ofVirtual().name("geminga-listener-" + id).start(() -> watch(next, worker));
    }

    private void watch(Run watched, Worker worker) {
        try {
            worker.await();
        } catch (GemingaException error) {
            watched.failure = error;
            LOG.log(ERROR, "the listener " + id + " has ended: " + error.getMessage());
        } catch (InterruptedException interrupt) {
            Thread.currentThread().interrupt();
        }
        watched.stop();
    }

    /** Starts no more calls, and waits for the running ones, which have {@code geminga.listener.stop-timeout}. */
    @Override
    public void stop() {
        run.close();
    }

    @Override
    public boolean isRunning() {
        return run.isActive;
    }

    boolean isAutoStartup() {
        return isAutoStartup;
    }

    void beginStop() {
        run.stop();
    }
}
