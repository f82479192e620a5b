package io.geminga;

import static java.lang.System.Logger.Level.WARNING;

import geminga.v1.Flow;
import geminga.v1.OpenWork;
import geminga.v1.SubscriberOuterClass.Leave;
import geminga.v1.SubscriberOuterClass.Settle;
import geminga.v1.WorkFrame;
import geminga.v1.WorkReply;
import geminga.v1.WorkersGrpc;
import io.geminga.GemingaException.Closed;
import io.geminga.GemingaException.Indeterminate;
import io.geminga.GemingaException.Unavailable;
import io.grpc.CallOptions;
import java.util.ArrayList;
import java.util.List;
import java.util.concurrent.CompletableFuture;

/** Carries out {@link HeldWork} on a {@code Work} stream, which it reopens until it has left or is refused for good. Threads wait on its monitor for jobs. */
final class WorkStream implements Origin {
    private static final long TICK_MS = 100;
    private static final long HEARTBEAT_STEP_MS = 250;
    private static final int SILENT_TICKS = 30;
    private static final long POLL_MS = 5_000;
    /** The broker may still keep the place of a crashed predecessor. */
    private static final long EXISTING_CONSUMER_WAIT_MS = 2_000;

    final Client client;
    final OpenWork open;
    final CompletableFuture<Void> opened = new CompletableFuture<>();
    final CompletableFuture<Void> ended = new CompletableFuture<>();
    private final Metrics.Operation receiving;
    private final Metrics.Operation settling;
    private final boolean hasBatchHandler;
    private final HeldWork work;
    private final Watchdog watchdog;
    private final SettingWarnings warnings;
    private final long createdAt = Tasks.now();

    /** Null between attempts. */
    private Connection.Call<WorkFrame, WorkReply> call;
    /** Null if no attempt has failed since the last open. */
    private GemingaException lastError;
    private int failures;
    /** Ticks instead of time, so that a pause of this process is no silence. */
    private int silentTicks;
    private int silentTicksMax = SILENT_TICKS;
    /** For the first open, and for leaving. */
    private long deadline;
    private long writtenAt;
    private boolean isWriteDue;
    private boolean hasSentLeave;
    private boolean isLeaving;
    private boolean isEnded;
    /** Null while jobs may start. */
    private GemingaException stop;
    private int free;
    private int awaitedBatches;
    private long pollsUntil;

    WorkStream(Client client, OpenWork open, int handlers, boolean hasBatchHandler) {
        this.client = client;
        this.open = open;
        this.hasBatchHandler = hasBatchHandler;
        work = new HeldWork(open.getSerial(), Tasks.POOL);
        watchdog = new Watchdog(work, open.getProcessingMsMax());
        warnings = new SettingWarnings(open, handlers, this::warn);
        receiving = client.metrics().receive(open.getTopic(), open.getSubscription());
        settling = client.metrics().settle(open.getTopic(), open.getSubscription());
    }

    @Override
    public Client client() {
        return client;
    }

    @Override
    public String topic() {
        return open.getTopic();
    }

    @Override
    public String subscription() {
        return open.getSubscription();
    }

    void start() throws InterruptedException {
        synchronized (this) {
            deadline = Tasks.now() + client.openTimeoutMs;
            work.onBroken();
            connect();
            Isolation.STREAMS.add(this);
            tick();
        }
        try {
            Tasks.await(opened);
        } catch (InterruptedException interrupt) {
            leave();
            throw interrupt;
        }
    }

    /** The listener is called with this stream's lock. */
    synchronized void watch(List<HandlerSlot> slots, long stopTimeoutMs, Watchdog.Listener listener) {
        watchdog.watch(slots, stopTimeoutMs, listener);
    }

    String overdueReason() {
        return watchdog.overdueReason;
    }

    /**
     * Returns up to {@code max} started jobs: none if the first has not come within the timeout. Further ones are awaited for {@code waitMs}. The slot is null
     * for a consumer.
     */
    List<Received> take(HandlerSlot slot, int max, long waitMs, long timeoutMs) throws InterruptedException {
        long until = Tasks.now() + timeoutMs;
        var batch = new ArrayList<Job>();
        try {
            do {
                gather(slot, batch, max, waitMs, until);
                if (!batch.isEmpty() && batch.getFirst().runsAlone()) isolate(slot, batch);
            } while (batch.isEmpty() && Tasks.now() < until);
        } catch (InterruptedException | GemingaException error) {
            settleAll(batch, Verbs.GIVE_BACK);
            throw error;
        }
        var messages = new ArrayList<Received>(batch.size());
        batch.forEach(job -> messages.add(new Received(this, job)));
        receiving.count(messages.size(), null);
        return messages;
    }

    private synchronized void gather(HandlerSlot slot, List<Job> batch, int max, long waitMs, long firstUntil) throws InterruptedException {
        long until = firstUntil;
        long now = Tasks.now();
        try {
            for (; ; now = Tasks.now()) {
                if (stop != null) throw stop;
                int before = batch.size();
                if (Isolation.isPausing ? before > 0 : work.gather(batch, max, now)) break;
                if (before == 0 && !batch.isEmpty()) until = now + waitMs;
                for (Job job : batch.subList(before, batch.size())) until = Math.min(until, job.batchEnd(now, open.getProcessingMsMax()));
                if (slot == null && max == 1 && work.waitsForSettles(now)) warnings.onReceiveStalled();
                if (now >= until) break;
                int places = max - batch.size();
                free += places;
                awaitedBatches += max > 1 ? 1 : 0;
                requestWrite(0);
                try {
                    wait(until - now);
                } finally {
                    free -= places;
                    awaitedBatches -= max > 1 ? 1 : 0;
                }
            }
            if (!batch.isEmpty() && !batch.getFirst().runsAlone()) handOver(slot, batch, now);
        } finally {
            pollsUntil = batch.isEmpty() && !open.getSerial() ? now + POLL_MS : 0;
            onChange();
        }
    }

    private void isolate(HandlerSlot slot, List<Job> batch) throws InterruptedException {
        try {
            Isolation.begin(this, batch.getFirst());
        } catch (GemingaException refused) {
            batch.clear();
        }
        synchronized (this) {
            if (stop != null) throw stop;
            handOver(slot, batch, Tasks.now());
            onChange();
        }
    }

    /** A single job's timer begins before its start is reported, so it ends before the broker's. */
    private void handOver(HandlerSlot slot, List<Job> batch, long now) {
        work.handOver(batch, now);
        if (slot != null && !batch.isEmpty()) slot.begin(batch, now);
    }

    @Override
    public synchronized CompletableFuture<Void> settle(Job job, Settle verb) {
        if (isLeaving || isEnded) return CompletableFuture.failedFuture(stop);
        var result = new CompletableFuture<Void>();
        settling.time(result);
        if (verb.hasAcceptUpTo()) work.acceptUpTo(job, result);
        else if (verb.hasExtend()) work.extend(job, verb.getExtend().getLeaseMs(), Tasks.now(), result);
        else work.settle(job, verb, result);
        requestWrite(0);
        onChange();
        return result;
    }

    synchronized void onHandlerEnd(HandlerSlot slot, Settle verb) {
        List<Job> jobs = slot.jobs;
        boolean isLate = false;
        for (Job job : jobs) isLate |= job.isRevoked && job.state != Job.State.FINISHED;
        watchdog.onHandlerEnd(slot);
        settleAll(jobs, verb);
        if (isLate && !isEnded) warn("a handler's message was revoked, as after processingTimeMax, and may come again");
    }

    /** Settles those that the application has not settled, without awaiting the answer. */
    synchronized void settleAll(List<Job> jobs, Settle verb) {
        if (isLeaving) return;
        jobs.forEach(job -> work.settle(job, verb, null));
        onChange();
    }

    @Override
    public synchronized void onAborted(List<Job> jobs) {
        work.onAborted(jobs);
        onChange();
    }

    synchronized boolean hasJobsInWork() {
        return work.hasJobsInWork();
    }

    synchronized boolean isStopping() {
        return stop != null;
    }

    synchronized void wakeAll() {
        notifyAll();
        requestWrite(0);
    }

    /** Starts no more jobs. */
    synchronized void stop() {
        if (stop == null) stop = new Closed(open.getSerial() ? "worker" : "consumer");
        work.queue.returnIf(job -> true);
        wakeAll();
    }

    /** Takes no more settles, and ends once the earlier ones are answered. */
    synchronized void leave() {
        if (isLeaving) return;
        isLeaving = true;
        deadline = Tasks.now() + client.openTimeoutMs;
        stop();
    }

    /** Each woken thread wakes the next. While jobs are ready, fast handlers share a frame for a millisecond. */
    private void onChange() {
        boolean hasJobs = work.queue.peek(Tasks.now()) != null;
        if (hasJobs) notify();
        requestWrite(hasJobs ? 1 : 0);
    }

    private void requestWrite(long delayMs) {
        if (!isWriteDue) Tasks.after(delayMs, this::write);
        isWriteDue = true;
    }

    private synchronized void write() {
        isWriteDue = false;
        if (call == null || hasSentLeave) return;
        writtenAt = Tasks.now();
        boolean isPaused = stop != null || Isolation.isPausing;
        // The broker believes that blocked jobs fill handlers.
        int places = free == 0 ? 0 : free + work.queue.blockedCount();
        var status = Flow.newBuilder().setClockMs(writtenAt).setStopping(stop != null).setFlush(isPaused).setBatch(hasBatchHandler || awaitedBatches > 0)
                .setFree(isPaused ? 0 : Math.max(places, writtenAt < pollsUntil ? 1 : 0)).setOverdueHandlers(watchdog.overdue());
        watchdog.onReported();
        for (Flow flow : work.flows(status.build())) call.send(WorkFrame.newBuilder().setFlow(flow).build());
        hasSentLeave = isLeaving && !work.hasUnansweredSettles();
        if (hasSentLeave) call.send(WorkFrame.newBuilder().setLeave(Leave.getDefaultInstance()).build());
    }

    private synchronized void connect() {
        if (isEnded) return;
        var frame = open.toBuilder().setStreamNumber(work.queue.stream).addAllHeld(work.claims()).setOverdueHandlers(watchdog.overdue());
        work.repeatExtensions(Tasks.now());
        if (opened.isDone()) frame.clearCreateAt().clearCreateTopic();
        var next = client.connection.new Call<>(WorkersGrpc.getWorkMethod(), CallOptions.DEFAULT, WorkFrame.newBuilder().setOpen(frame).build(), this::onReply);
        call = next;
        silentTicks = 0;
        hasSentLeave = false;
        write();
        next.ended.whenCompleteAsync((ok, error) -> onEnd(next, error), Tasks.POOL);
    }

    private synchronized void onReply(Connection.Call<WorkFrame, WorkReply> from, WorkReply reply) {
        if (from != call) return;
        silentTicks = 0;
        switch (reply.getReplyCase()) {
            case OPENED -> {
                if (!opened.isDone() && !reply.getOpened().getWarning().isEmpty()) warn(Errors.printable(reply.getOpened().getWarning()));
                if (!isLeaving) deadline = Long.MAX_VALUE;
                work.type = reply.getOpened().getSettings().getType();
                warnings.onOpened(reply.getOpened().getSettings());
                lastError = null;
                opened.complete(null);
            }
            case JOBS -> {
                failures = 0;
                silentTicksMax = SILENT_TICKS;
                work.queue.onJobs(reply.getJobs(), Tasks.now());
                if (stop != null) work.queue.returnIf(job -> true);
                watchdog.onJobs();
                warnings.onJobs(reply.getJobs(), System.currentTimeMillis());
                if (reply.getJobs().getEndsBatch()) notifyAll();
                else notify();
            }
            case OUTCOMES -> {
                work.onOutcomes(reply.getOutcomes(), Tasks.now());
                reply.getOutcomes().getRefusedList().stream().filter(refused -> !refused.getRetrySafe()).findFirst()
                        .ifPresent(refused -> warn("a settle was refused, so its messages may come again: " + Errors.printable(refused.getMessage())));
            }
            case REVOKED -> {
                work.onRevoked(reply.getRevoked());
                // If the broker's timer was first, the message must not come again before its handler counts as overdue.
                watchdog.sweep(Tasks.now());
            }
            case GO_AWAY -> reconnectElsewhere("the server has asked for a new stream");
            case PING -> failures = 0;
            default -> { }
        }
        if (isLeaving || work.hasNews()) requestWrite(0);
    }

    private synchronized void onEnd(Connection.Call<WorkFrame, WorkReply> from, Throwable error) {
        if (from != call) return;
        if (error == null && hasSentLeave) end(null);
        else reconnect(error == null ? new Unavailable("the server has ended the stream", null) : Tasks.cause(error));
    }

    private synchronized void tick() {
        if (Tasks.now() >= deadline) {
            end(isLeaving && !work.hasUnansweredSettles() ? null : lastError == null ? new Unavailable("the server does not answer", null) : lastError);
        }
        if (isEnded) return;
        Tasks.after(TICK_MS, this::tick);
        if (!isLeaving) watchdog.sweep(Tasks.now());
        if (call != null && ++silentTicks >= silentTicksMax) {
            // On a slow link one large frame may take longer.
            silentTicksMax = Math.min(2 * silentTicksMax, 8 * SILENT_TICKS);
            reconnectElsewhere("the server does not answer");
        }
        if (work.tick(Tasks.now())) write();
        long heartbeatInMs = heartbeatAfter(writtenAt) - Tasks.now();
        if (heartbeatInMs < TICK_MS) Tasks.after(heartbeatInMs, this::write);
    }

    /** Heartbeats are due at multiples of the step, so that those of a process's workers share a write. */
    static long heartbeatAfter(long frameAt) {
        return frameAt - frameAt % HEARTBEAT_STEP_MS + 3 * HEARTBEAT_STEP_MS;
    }

    private void reconnectElsewhere(String why) {
        call.leaveServer();
        reconnect(new Unavailable(why, null));
    }

    private void reconnect(GemingaException error) {
        call.cancel();
        call = null;
        lastError = Errors.withLastRefusal(error, lastError);
        work.onBroken();
        boolean awaitsPlace = error.is(Reason.CONSUMER_EXISTS) && Tasks.now() < createdAt + EXISTING_CONSUMER_WAIT_MS;
        if (isLeaving && failures >= 3 && !work.hasUnansweredSettles() && !work.hasJobsInWork()) {
            end(null);
        } else if (opened.isDone() ? error.retry() != Retry.NEVER || Errors.isTooOld(error) : awaitsPlace || Errors.isTransient(error)) {
            receiving.onRetry(error);
            if (failures == 5) warn("reconnecting: " + error.getMessage());
            Tasks.after(failures++ == 0 ? 0 : Math.min(1_000, Errors.pauseMs(failures, error)), this::connect);
        } else {
            end(error);
        }
    }

    /** The error is null after leaving. */
    private void end(GemingaException error) {
        if (isEnded) return;
        isEnded = true;
        if (stop == null) stop = error;
        if (call != null) call.cancel();
        call = null;
        if (error != null && opened.isDone()) warn("ended, and unsettled messages are redelivered: " + error.getMessage());
        work.end(new Indeterminate("the consumer ended before the settle was answered", error));
        Isolation.STREAMS.remove(this);
        notifyAll();
        opened.completeExceptionally(stop);
        Tasks.POOL.execute(error == null ? () -> ended.complete(null) : () -> ended.completeExceptionally(error));
    }

    void warn(String text) {
        Tasks.LOG.log(WARNING, this + ": " + text);
    }

    @Override
    public String toString() {
        return "subscription " + open.getSubscription() + " of " + open.getTopic();
    }
}
