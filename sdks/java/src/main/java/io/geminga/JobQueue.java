package io.geminga;

import com.google.protobuf.ByteString;
import geminga.v1.JobRun;
import geminga.v1.Jobs;
import geminga.v1.SubscriberOuterClass.Delivery;
import geminga.v1.SubscriberOuterClass.OffsetRange;
import java.util.ArrayDeque;
import java.util.ArrayList;
import java.util.Comparator;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.PriorityQueue;
import java.util.Queue;
import java.util.function.Predicate;

/** Decides which of a stream's jobs start, and which are returned, as docs/clients/workers.md describes. It has no I/O, clock or lock. */
final class JobQueue {
    private static final long UNREPORTED = Long.MAX_VALUE;

    final long stream;
    /** These two are for the next Flow. */
    final List<Job> started = new ArrayList<>();
    final List<Job> returned = new ArrayList<>();
    /** No more jobs come until the worker settles. */
    boolean endsBatch;

    /** The jobs that are waiting or held, by number. */
    private final Map<Long, Job> known = new HashMap<>();
    /** The jobs that wait for no other. It may still have some that were returned. */
    private final Queue<Job> ready = new PriorityQueue<>(Comparator.comparingLong(job -> job.number));
    /** The numbers of failed jobs, each with the count of Flow frames after which the server knows. */
    private final Map<Long, Long> failed = new HashMap<>();
    /** By lane: the jobs that wait for a handler which goes on after its own job was settled or revoked. */
    private final Map<Object, List<Job>> blocked = new HashMap<>();
    private long flows;
    /** These two are of the stream's previous delivery, and the server does not send them again. */
    private ByteString handle = ByteString.EMPTY;
    private String producerName = "";

    JobQueue(long stream) {
        this.stream = stream;
    }

    void onJobs(Jobs frame, long now) {
        for (JobRun sent : frame.getRunsList()) {
            JobRun run = restore(sent);
            int index = 0;
            for (OffsetRange range : run.getDelivery().getDeliverList()) {
                for (long offset = range.getFirst(); offset <= range.getLast(); offset++) add(new Job(stream, run, index++, offset, now + frame.getWaitMs()));
            }
        }
        endsBatch = frame.getEndsBatch();
        failed.values().removeIf(count -> count <= frame.getFlowsApplied());
    }

    private JobRun restore(JobRun sent) {
        Delivery delivery = sent.getDelivery();
        if (!delivery.getSameHandle()) handle = delivery.getHandle();
        if (!delivery.getSameProducer()) producerName = delivery.getProducerName();
        if (!delivery.getSameHandle() && !delivery.getSameProducer()) return sent;
        return sent.toBuilder().setDelivery(delivery.toBuilder().setHandle(handle).setProducerName(producerName)).build();
    }

    private void add(Job job) {
        known.put(job.number, job);
        Job earlier = known.get(job.after);
        if (earlier != null) earlier.followers.add(job);
        if (failed.containsKey(job.after)) fail(job);
        else if (earlier == null || earlier.freesFollowers) ready.add(job);
    }

    /** Returns the next job that may start, or null. */
    Job peek(long now) {
        for (Job job = ready.peek(); job != null; job = ready.peek()) {
            if (job.state != Job.State.WAITING) ready.remove();
            else if (job.returnAt <= now) fail(job);
            else return job;
        }
        return null;
    }

    /** Passes over the job that {@link #peek} has returned. */
    void block(Object lane) {
        var jobs = blocked.computeIfAbsent(lane, absent -> new ArrayList<>());
        jobs.removeIf(job -> job.state != Job.State.WAITING);
        jobs.add(ready.remove());
    }

    void unblock(Object lane) {
        var jobs = blocked.remove(lane);
        if (jobs != null) ready.addAll(jobs);
    }

    int blockedCount() {
        return (int) blocked.values().stream().flatMap(List::stream).filter(job -> job.state == Job.State.WAITING).count();
    }

    void start(Job job) {
        job.state = job.runsAlone() ? Job.State.RESERVED : Job.State.STARTED;
        started.add(job);
    }

    void freeFollowers(Job job) {
        if (job.stream == stream && !job.freesFollowers) ready.addAll(job.followers);
        job.freesFollowers = true;
    }

    /** Returns the job if it waits, and the jobs that follow it, now or on their arrival. */
    void fail(Job first) {
        if (first.stream != stream) return;
        for (var rest = new ArrayDeque<>(List.of(first)); !rest.isEmpty(); ) {
            Job job = rest.remove();
            failed.put(job.number, UNREPORTED);
            rest.addAll(job.followers);
            job.followers.clear();
            if (job.state == Job.State.WAITING) {
                job.state = Job.State.FINISHED;
                known.remove(job.number);
                returned.add(job);
            }
        }
    }

    void returnIf(Predicate<Job> condition) {
        waiting(condition).forEach(this::fail);
    }

    List<Job> waiting(Predicate<Job> condition) {
        return known.values().stream().filter(job -> job.state == Job.State.WAITING && condition.test(job)).toList();
    }

    void forget(Job job) {
        known.remove(job.number, job);
        job.followers.clear();
    }

    /** Counts frames that have reported all changes so far. */
    void onFlowsSent(int count) {
        flows += count;
        failed.replaceAll((number, reportedBy) -> Math.min(reportedBy, flows));
    }
}
