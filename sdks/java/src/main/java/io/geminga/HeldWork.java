package io.geminga;

import geminga.v1.Common.SubscriptionType;
import geminga.v1.Flow;
import geminga.v1.HeldJobs;
import geminga.v1.SettleOutcomes;
import geminga.v1.SubscriberOuterClass.OffsetRange;
import geminga.v1.SubscriberOuterClass.Settle;
import io.geminga.GemingaException.NotHeld;
import io.geminga.GemingaException.Refused;
import java.util.ArrayDeque;
import java.util.ArrayList;
import java.util.Deque;
import java.util.HashMap;
import java.util.HashSet;
import java.util.LinkedHashMap;
import java.util.LinkedHashSet;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.TreeMap;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.Executor;
import java.util.function.Predicate;
import java.util.stream.Collectors;

/** A worker's started jobs and their settles, which outlive its streams. It has no I/O, clock or lock. */
final class HeldWork {
    private static final int SETTLE_JOBS_MAX = 1_000;
    private static final int FRAME_SETTLES_MAX = 500;
    /** For each of a frame's three lists. */
    private static final int FRAME_RANGES_MAX = 1_000;
    private static final int HELD_RANGES_MAX = 20_000;
    private static final long RETRY_MS = 100;

    /** The caller's result is null if nobody waits. */
    private record Part(Job job, CompletableFuture<Void> result) {}

    private record Pending(long token, Settle verb, List<Part> parts) {}

    private record Delayed(Pending pending, long until) {}

    JobQueue queue = new JobQueue(0);
    SubscriptionType type = SubscriptionType.SUBSCRIPTION_TYPE_SHARED;
    private final boolean isSerial;
    /** The lanes with a running handler. */
    private final Set<Object> busy = new HashSet<>();
    /** The messages of the running handlers. Each is also a lane, since it may come again meanwhile. */
    private final Set<Job.Position> running = new HashSet<>();
    /** The jobs of the running handlers, which can crash the process even after a settle or a revocation. */
    private int handled;
    /** Completes the callers' results. */
    private final Executor answers;
    /** Started, not revoked, and without the answer to a settle. */
    private final Set<Job> held = new LinkedHashSet<>();
    private final Map<Long, Pending> unanswered = new LinkedHashMap<>();
    private final Deque<Pending> unsent = new ArrayDeque<>();
    private final Deque<Delayed> delayed = new ArrayDeque<>();
    /** The newest unsent settles, which all have one verb. A job that joins one overtakes no other verb. */
    private final Map<Job.Source, Pending> growing = new HashMap<>();
    private long token;

    HeldWork(boolean isSerial, Executor answers) {
        this.isSerial = isSerial;
        this.answers = answers;
    }

    /** Starts jobs into a batch, and returns whether that must end. A serial worker gathers one batch at a time. */
    boolean gather(List<Job> batch, int max, long now) {
        while (batch.size() < max) {
            Job job = queue.peek(now);
            if (job == null) return queue.endsBatch && !batch.isEmpty();
            Object lane = busyLaneOf(job);
            if (lane != null) {
                queue.block(lane);
                continue;
            }
            if (job.runsAlone() && !batch.isEmpty()) break;
            queue.start(job);
            held.add(job);
            batch.add(job);
            if (job.runsAlone()) break;
            if (!isSerial || max > 1) queue.freeFollowers(job);
        }
        return true;
    }

    /** Removes the jobs that the application must no longer get from a gathered batch. */
    void handOver(List<Job> batch, long now) {
        var dropped = new HashSet<Long>();
        long firstDroppedStream = Long.MAX_VALUE;
        for (Job job : batch) {
            // A job cannot name one of an earlier stream that it follows.
            if (job.isRevoked || job.expiresAt <= now || dropped.contains(job.after) || job.stream > firstDroppedStream) {
                dropped.add(job.number);
                if (!job.isRevoked) firstDroppedStream = Math.min(firstDroppedStream, job.stream);
                settle(job, Verbs.GIVE_BACK, null);
            } else if (job.state == Job.State.RESERVED) {
                job.state = Job.State.STARTED;
                if (!isSerial) queue.freeFollowers(job);
            }
        }
        batch.removeIf(job -> job.state == Job.State.FINISHED);
        if (isSerial) handled += batch.size();
        for (Job job : batch) {
            job.lane = laneOf(job);
            if (job.lane != null) busy.add(job.lane);
            if (isSerial) running.add(job.position());
        }
    }

    void onHandlerEnd(Job job) {
        handled--;
        if (busy.remove(job.lane)) queue.unblock(job.lane);
        if (running.remove(job.position())) queue.unblock(job.position());
    }

    /** Returns the waiting jobs that cannot start before the overdue handler of these has returned. */
    List<Job> waitingFor(List<Job> jobs) {
        return queue.waiting(job -> jobs.stream().anyMatch(one -> one.position().equals(job.position()) || (one.lane != null && one.lane.equals(laneOf(job)))));
    }

    void settleWithoutRunning(Job waiting, Settle verb) {
        queue.start(waiting);
        held.add(waiting);
        settle(waiting, verb, null);
    }

    /** Returns the lane whose handler the job must wait for, or null. */
    private Object busyLaneOf(Job job) {
        Object lane = laneOf(job);
        if (busy.contains(lane)) return lane;
        return running.contains(job.position()) ? job.position() : null;
    }

    /** Equal for jobs whose handlers must not overlap; null: none. */
    private Object laneOf(Job job) {
        if (!isSerial || type == SubscriptionType.SUBSCRIPTION_TYPE_SHARED) return null;
        if (type != SubscriptionType.SUBSCRIPTION_TYPE_KEY_SHARED) return job.source.segment();
        return job.message.hasKey() ? job.message.getKey() : null;
    }

    /** A job's first settle wins. The result may be null. */
    void settle(Job job, Settle verb, CompletableFuture<Void> result) {
        boolean isHeld = job.state != Job.State.FINISHED && held.contains(job);
        if (Verbs.ends(verb)) job.state = Job.State.FINISHED;
        if (!isHeld) {
            if (result != null) result.completeExceptionally(new NotHeld());
            return;
        }
        if (verb.hasRelease() || (isSerial && (verb.hasReject() || !verb.getTxn().isEmpty()))) queue.fail(job);
        else if (verb.hasAccept()) queue.freeFollowers(job);
        if (!unsent.isEmpty() && !unsent.getLast().verb.equals(verb)) growing.clear();
        Pending pending = growing.get(job.source);
        if (pending == null || pending.parts.size() == SETTLE_JOBS_MAX) {
            pending = new Pending(++token, verb, new ArrayList<>());
            growing.put(job.source, pending);
            unanswered.put(token, pending);
            unsent.add(pending);
        }
        pending.parts.add(new Part(job, result));
    }

    /** Accepts a job together with the earlier ones of its segment that the application has not settled. */
    void acceptUpTo(Job last, CompletableFuture<Void> result) {
        if (type == SubscriptionType.SUBSCRIPTION_TYPE_SHARED || type == SubscriptionType.SUBSCRIPTION_TYPE_KEY_SHARED) {
            result.completeExceptionally(new Refused(Reason.INVALID_REQUEST, "acceptUpTo needs an exclusive or failover subscription: accept each message"));
        } else if (last.state == Job.State.FINISHED || !held.contains(last)) {
            result.completeExceptionally(new NotHeld());
        } else {
            var pending = new Pending(++token, Verbs.ACCEPT_UP_TO, new ArrayList<>());
            for (Job job : held) {
                if (job.state != Job.State.STARTED || job.source.segment() != last.source.segment() || job.offset > last.offset) continue;
                job.state = Job.State.FINISHED;
                queue.freeFollowers(job);
                pending.parts.add(new Part(job, job == last ? result : null));
            }
            growing.clear();
            unanswered.put(token, pending);
            unsent.add(pending);
        }
    }

    /** The result may be null. */
    void extend(Job job, long leaseMs, long now, CompletableFuture<Void> result) {
        job.extendedAt = now;
        job.extendedMs = leaseMs;
        settle(job, Verbs.extend(leaseMs), result);
    }

    /** A new stream gives its jobs only the usual processing time. */
    void repeatExtensions(long now) {
        for (Job job : held) {
            long leftMs = job.extendedAt + job.extendedMs - now;
            if (job.state == Job.State.STARTED && leftMs > 0) settle(job, Verbs.extend(leftMs), null);
        }
    }

    /** The transaction that accepted these jobs has not committed. */
    void onAborted(List<Job> jobs) {
        jobs.forEach(queue::fail);
        // A job whose accept is answered no longer knows its followers.
        queue.returnIf(job -> job.after != 0);
    }

    void onOutcomes(SettleOutcomes outcomes, long now) {
        for (var settled : outcomes.getSettledList()) {
            Pending pending = unanswered.remove(settled.getToken());
            if (pending != null) answer(pending.verb, pending.parts, null);
        }
        for (var refused : outcomes.getRefusedList()) {
            Pending pending = refused.getRetrySafe() ? unanswered.get(refused.getToken()) : unanswered.remove(refused.getToken());
            if (pending == null) continue;
            if (refused.getRetrySafe()) delayed.add(new Delayed(pending, now + RETRY_MS));
            else answer(pending.verb, pending.parts, Errors.refusal(refused.getReason(), refused.getMessage(), Retry.NEVER, Map.of(), 0));
        }
    }

    private void answer(Settle verb, List<Part> parts, GemingaException error) {
        var results = new ArrayList<Runnable>();
        for (Part part : parts) {
            // After a revocation the answer may be about a later delivery, whose output must not be committed too.
            var outcome = error == null && part.job.isRevoked && !verb.getTxn().isEmpty() ? new NotHeld() : error;
            // A refused extension changes nothing. If it has lost its job, that comes as a revocation.
            boolean fails = outcome != null && !verb.hasExtend();
            if (fails) queue.fail(part.job);
            if (fails || Verbs.ends(verb)) forget(part.job);
            if (part.result != null) results.add(outcome == null ? () -> part.result.complete(null) : () -> part.result.completeExceptionally(outcome));
        }
        if (!results.isEmpty()) answers.execute(() -> results.forEach(Runnable::run));
    }

    void onRevoked(HeldJobs revoked) {
        var source = new Job.Source(revoked.getSegment(), revoked.getHandle());
        var ranges = new TreeMap<Long, Long>(Map.of(-1L, -1L));
        revoked.getRangesList().forEach(range -> ranges.put(range.getFirst(), range.getLast()));
        Predicate<Job> isNamed = job -> job.source.equals(source) && job.offset <= ranges.floorEntry(job.offset).getValue();
        held.stream().filter(isNamed).toList().forEach(this::revoke);
        queue.returnIf(isNamed);
        queue.returned.removeIf(isNamed);
    }

    private void revoke(Job job) {
        job.isRevoked = true;
        queue.fail(job);
        forget(job);
    }

    private void forget(Job job) {
        held.remove(job);
        queue.forget(job);
        if (job.runsAlone()) answers.execute(() -> job.gone.complete(null));
    }

    /** Drops the waiting jobs, and prepares the next stream. */
    void onBroken() {
        queue = new JobQueue(queue.stream + 1);
        growing.clear();
        delayed.clear();
        unsent.clear();
        unsent.addAll(unanswered.values());
    }

    /** Returns the jobs to keep on a new stream. Those that its first frame cannot name are revoked. */
    List<HeldJobs> claims() {
        var claims = new ArrayList<HeldJobs>();
        int count = 0;
        for (var jobs : held.stream().collect(Collectors.groupingBy(job -> job.source)).values()) {
            var ranges = Job.ranges(jobs, job -> job.offset);
            var source = jobs.getFirst().source;
            count += ranges.size();
            if (count > HELD_RANGES_MAX) jobs.forEach(this::revoke);
            else claims.add(HeldJobs.newBuilder().setSegment(source.segment()).setHandle(source.handle()).addAllRanges(ranges).build());
        }
        return claims;
    }

    /** Applies the timers, and returns whether there is something to report. */
    boolean tick(long now) {
        queue.returnIf(job -> job.returnAt <= now);
        while (!delayed.isEmpty() && delayed.peek().until <= now) {
            growing.clear();
            unsent.add(delayed.remove().pending);
        }
        return hasNews();
    }

    boolean hasNews() {
        return !queue.started.isEmpty() || !queue.returned.isEmpty() || !unsent.isEmpty();
    }

    /** Returns at least one frame with this status, and all changes. */
    List<Flow> flows(Flow status) {
        var frames = new ArrayList<Flow>();
        growing.clear();
        do {
            var flow = status.toBuilder().addAllStarted(takeNumbers(queue.started)).addAllReturned(takeNumbers(queue.returned));
            int jobs = 0;
            while (queue.started.isEmpty() && !unsent.isEmpty() && jobs < FRAME_RANGES_MAX && flow.getSettlesCount() < FRAME_SETTLES_MAX) {
                jobs += write(unsent.remove(), flow);
            }
            frames.add(flow.build());
        } while (hasNews());
        queue.onFlowsSent(frames.size());
        return frames;
    }

    /** Leaves out revoked jobs, since their messages may have come again with the same handle. */
    private int write(Pending pending, Flow.Builder flow) {
        var revoked = pending.parts.stream().filter(part -> part.job.isRevoked).toList();
        if (pending.parts.removeIf(part -> part.job.isRevoked)) answer(pending.verb, revoked, new NotHeld());
        var jobs = pending.parts.stream().map(Part::job).toList();
        if (jobs.isEmpty()) unanswered.remove(pending.token);
        else flow.addSettlesBuilder().setSegment(jobs.getFirst().source.segment()).setSettle(Verbs.applied(pending.verb, pending.token, jobs));
        return jobs.size();
    }

    private static List<OffsetRange> takeNumbers(List<Job> jobs) {
        var taken = jobs.subList(0, Math.min(jobs.size(), FRAME_RANGES_MAX));
        var ranges = Job.ranges(taken, job -> job.number);
        taken.clear();
        return ranges;
    }

    boolean hasUnansweredSettles() {
        return !unanswered.isEmpty();
    }

    /** Returns whether no job comes until the application settles a message that it has. */
    boolean waitsForSettles(long now) {
        return queue.endsBatch && queue.peek(now) == null && held.stream().anyMatch(job -> job.state == Job.State.STARTED);
    }

    boolean hasJobsInWork() {
        return handled > 0 || held.stream().anyMatch(job -> job.state != Job.State.RESERVED);
    }

    /** Fails the unanswered settles, and gives up all jobs. */
    void end(GemingaException error) {
        unanswered.values().forEach(pending -> answer(pending.verb, pending.parts, error));
        unanswered.clear();
        List.copyOf(held).forEach(this::revoke);
        onBroken();
    }
}
