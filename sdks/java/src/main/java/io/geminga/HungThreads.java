package io.geminga;

import static java.lang.System.Logger.Level.WARNING;

import java.util.HashSet;
import java.util.List;
import java.util.Set;

/**
 * Ends the JVM when only the hung handlers of ended workers keep it alive, so that a supervisor can restart it. Daemon threads would do that too, but the
 * threads that a handler starts would become daemons by inheritance.
 */
final class HungThreads {
    private static final long CHECK_MS = 500;
    /** The launcher's thread, which waits for the others once {@code main} has returned. */
    private static final String AFTER_MAIN = "DestroyJavaVM";
    private static final Set<Thread> HUNG = new HashSet<>();

    private HungThreads() {}

    static synchronized void add(Thread thread) {
        if (HUNG.isEmpty()) Tasks.after(CHECK_MS, HungThreads::check);
        HUNG.add(thread);
    }

    private static synchronized void check() {
        HUNG.removeIf(thread -> !thread.isAlive());
        if (HUNG.isEmpty()) return;
        List<Thread> others = Thread.getAllStackTraces().keySet().stream().filter(thread -> !thread.isDaemon() && !HUNG.contains(thread)).toList();
        if (others.size() == 1 && others.getFirst().getName().startsWith(AFTER_MAIN)) {
            Tasks.LOG.log(WARNING, "the process exits with status 1, because only hung handlers keep it alive");
            // Shutdown hooks may need this lock and the SDK's threads.
            new Thread(() -> System.exit(1), "geminga-exit").start();
        } else {
            Tasks.after(CHECK_MS, HungThreads::check);
        }
    }
}
