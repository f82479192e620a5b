package io.geminga;

import static java.util.concurrent.TimeUnit.MILLISECONDS;

import java.util.Set;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.Semaphore;

/** Lets a suspected poison message run alone in the process, so that a crash counts against no other message. */
final class Isolation {
    static final Set<WorkStream> STREAMS = ConcurrentHashMap.newKeySet();
    static volatile boolean isPausing;
    private static final Semaphore TURN = new Semaphore(1, true);
    private static final long CHECK_MS = 10;

    private Isolation() {}

    /** Returns when the job may run, or its stream stops. Throws the refusal of its start. The pause ends by itself. */
    static void begin(WorkStream stream, Job job) throws InterruptedException {
        long boundMs = Integer.toUnsignedLong(job.delivery.getIsolationMs());
        while (!TURN.tryAcquire(CHECK_MS, MILLISECONDS)) {
            if (stream.isStopping()) return;
        }
        pause(true);
        job.gone.thenRunAsync(() -> {
            pause(false);
            TURN.release();
        }, Tasks.POOL);
        for (long until = Tasks.now() + boundMs; !isQuiet() && !job.gone.isDone() && Tasks.now() < until; Thread.sleep(CHECK_MS)) {
            if (stream.isStopping()) return;
        }
        job.gone.completeOnTimeout(null, boundMs, MILLISECONDS);
        Tasks.await(stream.settle(job, Verbs.started(isQuiet())));
    }

    private static boolean isQuiet() {
        return STREAMS.stream().noneMatch(WorkStream::hasJobsInWork);
    }

    private static void pause(boolean pauses) {
        isPausing = pauses;
        STREAMS.forEach(WorkStream::wakeAll);
    }
}
