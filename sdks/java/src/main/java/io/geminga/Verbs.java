package io.geminga;

import geminga.v1.SubscriberOuterClass.Accept;
import geminga.v1.SubscriberOuterClass.AcceptUpTo;
import geminga.v1.SubscriberOuterClass.Extend;
import geminga.v1.SubscriberOuterClass.Reject;
import geminga.v1.SubscriberOuterClass.Release;
import geminga.v1.SubscriberOuterClass.Settle;
import geminga.v1.SubscriberOuterClass.Started;
import java.util.Comparator;
import java.util.List;

/** Settles without a token, a handle and offsets. */
final class Verbs {
    static final Settle ACCEPT = Settle.newBuilder().setAccept(Accept.getDefaultInstance()).build();
    static final Settle ACCEPT_UNAWAITED = ACCEPT.toBuilder().setUnawaited(true).build();
    static final Settle ACCEPT_UP_TO = Settle.newBuilder().setAcceptUpTo(AcceptUpTo.getDefaultInstance()).build();
    static final Settle GIVE_BACK = of(Release.newBuilder());
    private static final int REASON_BYTES_MAX = 256;

    private Verbs() {}

    static Settle of(Release.Builder release) {
        return Settle.newBuilder().setRelease(release).build();
    }

    static Release.Builder failure(String reason) {
        return Release.newBuilder().setCounts(true).setReason(Errors.shortened(reason, REASON_BYTES_MAX));
    }

    /** Returns the release after a handler's failure. */
    static Settle failedAttempt(String reason) {
        return of(failure(reason).setBacksOff(true));
    }

    static Settle reject(String reason) {
        return Settle.newBuilder().setReject(Reject.newBuilder().setReason(Errors.shortened(reason, REASON_BYTES_MAX))).build();
    }

    static Settle started(boolean isIsolated) {
        return Settle.newBuilder().setStarted(Started.newBuilder().setIsolated(isIsolated)).build();
    }

    static Settle extend(long leaseMs) {
        return Settle.newBuilder().setExtend(Extend.newBuilder().setLeaseMs(leaseMs)).build();
    }

    /** Returns whether the application no longer holds a message after this verb. */
    static boolean ends(Settle verb) {
        return !verb.hasStarted() && !verb.hasExtend();
    }

    /** The jobs have one source, or for a cumulative accept one segment. */
    static Settle applied(Settle verb, long token, List<Job> jobs) {
        var settle = verb.toBuilder().setToken(token);
        var handle = jobs.getFirst().source.handle();
        var ranges = Job.ranges(jobs, job -> job.offset);
        switch (verb.getVerbCase()) {
            case ACCEPT -> settle.getAcceptBuilder().setHandle(handle).addAllRanges(ranges);
            case RELEASE -> settle.getReleaseBuilder().setHandle(handle).addAllRanges(ranges);
            case REJECT -> settle.getRejectBuilder().setHandle(handle).addAllRanges(ranges);
            case STARTED -> settle.getStartedBuilder().setHandle(handle).addAllRanges(ranges);
            case EXTEND -> settle.getExtendBuilder().setHandle(handle).addAllRanges(ranges);
            case ACCEPT_UP_TO -> {
                Job last = jobs.stream().max(Comparator.comparingLong(job -> job.offset)).orElseThrow();
                settle.getAcceptUpToBuilder().setHandle(last.source.handle()).setOffset(last.offset);
            }
            default -> throw new AssertionError(verb);
        }
        return settle.build();
    }
}
