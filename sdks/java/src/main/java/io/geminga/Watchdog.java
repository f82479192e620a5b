package io.geminga;

import geminga.v1.Common.SubscriptionType;
import geminga.v1.SubscriberOuterClass.Settle;
import io.geminga.GemingaException.Indeterminate;
import java.math.BigDecimal;
import java.util.ArrayList;
import java.util.List;
import java.util.stream.Collectors;

/** Finds a pool's overdue and hung handlers, as docs/clients/workers.md describes. It has no I/O, clock or lock. */
final class Watchdog {
    /** Even with a shorter stop timeout, an interrupted handler needs time to end. */
    private static final long HUNG_MS_MIN = 1_000;
    /** A longer time between two sweeps is a pause of the whole process, which is not held against an overdue handler. */
    private static final long SWEEP_MS_MAX = 500;
    private static final Settle STILL_HANGS = Verbs.failedAttempt("the handler of an earlier attempt still hangs");

    /** Its methods must not block. */
    interface Listener {
        void onOverdue(HandlerSlot slot);

        void onHung(HandlerSlot slot);

        /** Hung handlers leave the pool no way to go on. */
        void onFailure(GemingaException error);
    }

    /** The reason of an overdue handler's failed attempt. */
    final String overdueReason;
    private final HeldWork work;
    private final long limitMs;
    private final List<HandlerSlot> hung = new ArrayList<>();
    private List<HandlerSlot> slots = List.of();
    private Listener listener;
    private long hungMs;
    private long sweptAt;
    private int overdue;
    private int overdueSinceReport;

    Watchdog(HeldWork work, long processingMsMax) {
        this.work = work;
        limitMs = processingMsMax == 0 ? Long.MAX_VALUE : processingMsMax;
        overdueReason = "the handler did not finish within " + BigDecimal.valueOf(processingMsMax, 3).stripTrailingZeros().toPlainString() + " s";
    }

    void watch(List<HandlerSlot> slots, long stopTimeoutMs, Listener listener) {
        this.slots = slots;
        this.listener = listener;
        hungMs = Math.max(stopTimeoutMs, HUNG_MS_MIN);
    }

    /** Returns the number of handlers that are overdue, or have been since the last report. */
    int overdue() {
        return overdueSinceReport;
    }

    void onReported() {
        overdueSinceReport = overdue;
    }

    void onHandlerEnd(HandlerSlot slot) {
        if (slot.isOverdue()) {
            overdue--;
            hung.remove(slot);
        }
        slot.jobs.forEach(work::onHandlerEnd);
        slot.jobs = List.of();
        slot.state = HandlerSlot.State.IDLE;
    }

    void sweep(long now) {
        long elapsedMs = Math.min(now - sweptAt, SWEEP_MS_MAX);
        sweptAt = now;
        for (HandlerSlot slot : slots) {
            if (slot.hasReturned) continue;
            if (slot.state == HandlerSlot.State.OVERDUE) {
                slot.overdueMs += elapsedMs;
                if (slot.overdueMs >= hungMs) onHung(slot);
            } else if (slot.state == HandlerSlot.State.RUNNING && now - slot.startedAt >= limitMs && !isExtended(slot, now)) {
                onOverdue(slot);
            }
        }
    }

    /** An extension begins the processing time again, and lasts longer if it asks for more. The broker counts alike. */
    private boolean isExtended(HandlerSlot slot, long now) {
        return slot.jobs.stream().anyMatch(job -> job.extendedAt > 0 && now - job.extendedAt < Math.max(limitMs, job.extendedMs));
    }

    /** Deals with the new jobs that would wait for a hung handler. */
    void onJobs() {
        for (HandlerSlot slot : hung) {
            for (Job job : work.waitingFor(slot.jobs)) {
                if (work.type == SubscriptionType.SUBSCRIPTION_TYPE_SHARED) work.settleWithoutRunning(job, STILL_HANGS);
                else fail("a hung handler blocks messages that no other worker takes");
            }
        }
    }

    private void onOverdue(HandlerSlot slot) {
        slot.state = HandlerSlot.State.OVERDUE;
        overdue++;
        overdueSinceReport++;
        Settle release = Verbs.failedAttempt(overdueReason);
        for (Job job : slot.jobs) work.settle(job, release, null);
        listener.onOverdue(slot);
    }

    private void onHung(HandlerSlot slot) {
        slot.state = HandlerSlot.State.HUNG;
        hung.add(slot);
        if (hung.size() == slots.size()) fail("all handlers hang");
        listener.onHung(slot);
    }

    private void fail(String cause) {
        String names = hung.stream().limit(10).map(HandlerSlot::name).collect(Collectors.joining("; "));
        listener.onFailure(new Indeterminate("the worker has ended because " + cause + " (" + names + "): restart the process", null));
    }
}
