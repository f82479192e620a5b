package io.geminga;

import java.util.List;

/** One thread of a pool. All its handler calls reuse it. Its stream's lock guards it. */
final class HandlerSlot {
    enum State { IDLE, RUNNING, OVERDUE, HUNG, EXITED }

    Thread thread;
    volatile State state = State.IDLE;
    /** The handler has returned, and the pool ends its transactions. That time is not the handler's. */
    volatile boolean hasReturned;
    List<Job> jobs = List.of();
    long startedAt;
    long overdueMs;

    void begin(List<Job> batch, long now) {
        jobs = batch;
        startedAt = now;
        overdueMs = 0;
        hasReturned = false;
        state = State.RUNNING;
    }

    boolean isOverdue() {
        State seen = state;
        return seen == State.OVERDUE || seen == State.HUNG;
    }

    /** An interrupt can block while it closes a channel, so it has this lock instead of the stream's. */
    synchronized void interruptIfOverdue() {
        if (isOverdue()) thread.interrupt();
    }

    /** For the slot's thread, between calls: no interrupt of the last call reaches the next. */
    synchronized void clearInterrupt() {
        Thread.interrupted();
    }

    /** Names the call in logs and errors. */
    String name() {
        Job first = jobs.getFirst();
        return "segment " + first.source.segment() + ", offset " + first.offset + ", attempt " + first.delivery.getAttempt()
                + (jobs.size() > 1 ? " (a batch of " + jobs.size() + ")" : "");
    }
}
