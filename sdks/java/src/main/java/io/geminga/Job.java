package io.geminga;

import com.google.protobuf.ByteString;
import geminga.v1.JobRun;
import geminga.v1.SubscriberOuterClass.Delivery;
import geminga.v1.SubscriberOuterClass.OffsetRange;
import java.util.ArrayList;
import java.util.Collection;
import java.util.List;
import java.util.concurrent.CompletableFuture;
import java.util.function.ToLongFunction;

/** One delivery of a message. Its worker's lock guards it. */
final class Job {
    enum State {
        WAITING,
        /** Reported as started, and waiting to run alone. */
        RESERVED,
        STARTED,
        /** The application has settled it, or never gets it. */
        FINISHED
    }

    /** Jobs with the same source can share a settle. */
    record Source(int segment, ByteString handle) {}

    /** Equal for all deliveries of a message. */
    record Position(int segment, long offset) {}

    final long stream;
    final long number;
    final Source source;
    final long offset;
    final Delivery delivery;
    final geminga.v1.Message message;
    final long after;
    final long expiresAt;
    final long returnAt;
    final List<Job> followers = new ArrayList<>();
    /** For a job that runs alone, else null: completes when the worker no longer holds it. */
    final CompletableFuture<Void> gone;
    State state = State.WAITING;
    boolean freesFollowers;
    boolean isRevoked;
    /** The first one that has accepted it, or null. It is set without the lock. */
    volatile Transaction transaction;
    /** The lane that its handler occupies, or null. It is kept, because the subscription's type may change between streams. */
    Object lane;
    /** The time and the length of the last extension, or 0. */
    long extendedAt;
    long extendedMs;

    Job(long stream, JobRun run, int index, long offset, long waitsUntil) {
        this.stream = stream;
        this.offset = offset;
        number = run.getFirstNumber() + index;
        delivery = run.getDelivery();
        source = new Source(run.getSegment(), delivery.getHandle());
        message = run.getMessages(index);
        after = run.getAfterCount() == 0 ? 0 : run.getAfter(index);
        expiresAt = run.getExpiresAtMsCount() == 0 || run.getExpiresAtMs(index) <= 0 ? Long.MAX_VALUE : run.getExpiresAtMs(index);
        returnAt = Math.min(waitsUntil, expiresAt);
        gone = delivery.getIsolationMs() == 0 ? null : new CompletableFuture<>();
    }

    /** A batch's wait uses at most half of the time that the job has left at its start, to be processed or to live. */
    long batchEnd(long now, long processingMsMax) {
        return now + Math.min(expiresAt - now, processingMsMax == 0 ? Long.MAX_VALUE : processingMsMax) / 2;
    }

    Position position() {
        return new Position(source.segment(), offset);
    }

    boolean runsAlone() {
        return gone != null;
    }

    static List<OffsetRange> ranges(Collection<Job> jobs, ToLongFunction<Job> field) {
        long[] all = jobs.stream().mapToLong(field).sorted().toArray();
        var ranges = new ArrayList<OffsetRange>();
        for (int first = 0, last = 0; last < all.length; last++) {
            if (last + 1 == all.length || all[last + 1] > all[last] + 1) {
                ranges.add(OffsetRange.newBuilder().setFirst(all[first]).setLast(all[last]).build());
                first = last + 1;
            }
        }
        return ranges;
    }
}
