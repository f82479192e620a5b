package io.geminga;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertTrue;

import com.google.protobuf.ByteString;
import geminga.v1.Common.SubscriptionType;
import geminga.v1.Flow;
import geminga.v1.HeldJobs;
import geminga.v1.JobRun;
import geminga.v1.Jobs;
import geminga.v1.SettleOutcomes;
import geminga.v1.SubscriberOuterClass.Delivery;
import geminga.v1.SubscriberOuterClass.OffsetRange;
import geminga.v1.SubscriberOuterClass.Release;
import geminga.v1.SubscriberOuterClass.SettleRefused;
import geminga.v1.SubscriberOuterClass.Settled;
import java.util.ArrayList;
import java.util.HashSet;
import java.util.List;
import java.util.Random;
import java.util.Set;
import java.util.concurrent.CompletableFuture;
import java.util.stream.Stream;
import org.junit.jupiter.api.Test;

/** A job's offset is its number here. */
class HeldWorkTest {
    private HeldWork work = new HeldWork(true, Runnable::run);
    private long numbers;

    private static OffsetRange range(long first, long last) {
        return OffsetRange.newBuilder().setFirst(first).setLast(last).build();
    }

    private void arrive(JobRun.Builder run) {
        run.setFirstNumber(++numbers).addMessages(Message.of("").wire).getDeliveryBuilder().addDeliver(range(numbers, numbers));
        work.queue.onJobs(Jobs.newBuilder().addRuns(run).setWaitMs(300).build(), 0);
    }

    private void arriveAfter(long... earlier) {
        for (long number : earlier) arrive(JobRun.newBuilder().addAfter(number));
    }

    private List<Job> take(int max) {
        var batch = new ArrayList<Job>();
        work.gather(batch, max, 1);
        return batch;
    }

    private static List<Long> numbers(List<Job> jobs) {
        return jobs.stream().map(job -> job.number).toList();
    }

    private Flow flow() {
        return work.flows(Flow.getDefaultInstance()).get(0);
    }

    private void confirm(long token) {
        work.onOutcomes(SettleOutcomes.newBuilder().addSettled(Settled.newBuilder().setToken(token)).build(), 0);
    }

    @Test
    void aPoolPassesOverAFollowerUntilTheAccept() {
        arriveAfter(0, 1, 0);
        Job first = take(1).get(0);
        assertEquals(List.of(3L), numbers(take(1)));
        assertEquals(List.of(), take(1));
        work.settle(first, Verbs.ACCEPT_UNAWAITED, null);
        assertEquals(List.of(2L), numbers(take(1)));
    }

    @Test
    void fieldsThatAreLeftOutComeFromThePreviousDeliveryOfAnySegment() {
        var second = ByteString.copyFromUtf8("second");
        arrive(JobRun.newBuilder().setDelivery(Delivery.newBuilder().setHandle(ByteString.copyFromUtf8("first")).setProducerName("shop")));
        arrive(JobRun.newBuilder().setDelivery(Delivery.newBuilder().setHandle(second).setSameProducer(true)));
        arrive(JobRun.newBuilder().setSegment(1).setDelivery(Delivery.newBuilder().setSameHandle(true).setSameProducer(true)));
        Job last = take(3).getLast();
        assertEquals(new Job.Source(1, second), last.source);
        assertEquals("shop", last.delivery.getProducerName());
    }

    @Test
    void theHeartbeatsOfWorkersAreDueTogetherAndWithinASecond() {
        assertEquals(List.of(10_750L, 10_750L, 10_750L, 11_000L), Stream.of(10_000L, 10_100L, 10_249L, 10_250L).map(WorkStream::heartbeatAfter).toList());
    }

    @Test
    void aHandlerIsInWorkUntilItReturns() {
        arriveAfter(0);
        var batch = take(1);
        work.handOver(batch, 1);
        work.settle(batch.get(0), Verbs.ACCEPT, null);
        confirm(flow().getSettles(0).getSettle().getToken());
        assertTrue(work.hasJobsInWork());
        work.onHandlerEnd(batch.get(0));
        assertFalse(work.hasJobsInWork());
    }

    @Test
    void aHandlerKeepsItsKeyAfterItsAcceptAndOverABreak() {
        work.type = SubscriptionType.SUBSCRIPTION_TYPE_KEY_SHARED;
        var keyed = Message.builder().key("a").build().wire;
        arrive(JobRun.newBuilder().addMessages(keyed));
        var first = take(1);
        work.handOver(first, 1);
        work.settle(first.get(0), Verbs.ACCEPT, null);
        work.onBroken();
        arrive(JobRun.newBuilder().addMessages(keyed));
        arriveAfter(0);
        assertEquals(List.of(3L), numbers(take(1)));
        assertEquals(1, work.queue.blockedCount());
        work.onHandlerEnd(first.get(0));
        assertEquals(List.of(2L), numbers(take(1)));
    }

    @Test
    void aBatchEndsBeforeItsJobsExpireOrTimeOut() {
        arrive(JobRun.newBuilder().addExpiresAtMs(110));
        Job job = take(9).get(0);
        assertEquals(List.of(60L, 60L, 30L), Stream.of(0, 900, 40).map(limit -> job.batchEnd(10, limit)).toList());
    }

    @Test
    void aFailureReturnsFollowersAlsoThoseOnTheirWay() {
        arriveAfter(0, 1, 2);
        work.settle(take(1).get(0), Verbs.of(Verbs.failure("no")), null);
        assertEquals(List.of(range(2, 3)), flow().getReturnedList());
        confirm(1);
        arriveAfter(3, 4);
        assertEquals(List.of(), take(1));
        assertEquals(List.of(range(4, 5)), flow().getReturnedList());
    }

    @Test
    void expiredAndOverdueJobsAreReturned() {
        arrive(JobRun.newBuilder().addExpiresAtMs(1));
        arriveAfter(1, 0, 0);
        assertEquals(List.of(3L), numbers(take(1)));
        work.tick(300);
        assertEquals(List.of(range(1, 2), range(4, 4)), flow().getReturnedList());
    }

    @Test
    void aBatchLosesWhatExpiredWhileItWasGatheredAndEndsBeforeASuspect() {
        arrive(JobRun.newBuilder().addExpiresAtMs(50));
        arriveAfter(1, 0);
        arrive(JobRun.newBuilder().setDelivery(Delivery.newBuilder().setIsolationMs(1)));
        arriveAfter(0);
        var batch = take(9);
        work.handOver(batch, 50);
        assertEquals(List.of(3L), numbers(batch));
        assertEquals(Release.newBuilder().addRanges(range(1, 2)).build(), flow().getSettles(0).getSettle().getRelease());
        assertEquals(List.of(4L), numbers(take(9)));
    }

    @Test
    void aNewStreamClaimsStartedJobsAndRepeatsUnansweredSettles() {
        arriveAfter(0, 0, 0, 2);
        var jobs = take(3);
        work.settle(jobs.get(0), Verbs.ACCEPT, null);
        var settles = flow().getSettlesList();
        work.onBroken();
        assertEquals(List.of(range(1, 3)), work.claims().get(0).getRangesList());
        assertEquals(Flow.newBuilder().addAllSettles(settles).build(), flow());
        assertEquals(List.of(), take(1));
        numbers = 0;
        arriveAfter(0, 0);
        work.settle(jobs.get(1), Verbs.GIVE_BACK, null);
        arriveAfter(2);
        assertEquals(3, take(9).size(), "an old number means nothing on the new stream");
    }

    @Test
    void aRevokedJobIsNeverSettledAndFailsItsTransaction() {
        arriveAfter(0, 0, 0, 0);
        var jobs = take(3);
        var results = Stream.generate(CompletableFuture<Void>::new).limit(3).toList();
        work.settle(jobs.get(0), Verbs.ACCEPT.toBuilder().setTxn("t").build(), results.get(0));
        flow();
        work.settle(jobs.get(1), Verbs.ACCEPT, results.get(1));
        work.onRevoked(HeldJobs.newBuilder().addRanges(range(1, 4)).build());
        work.settle(jobs.get(2), Verbs.ACCEPT, results.get(2));
        confirm(1);
        assertEquals(Flow.getDefaultInstance(), flow());
        assertTrue(results.stream().allMatch(CompletableFuture::isCompletedExceptionally));
        assertEquals(List.of(), take(1));
    }

    @Test
    void anAbortReturnsTheFollowersOfAReceiveLoop() {
        work = new HeldWork(false, Runnable::run);
        arriveAfter(0, 1);
        var jobs = take(1);
        work.settle(jobs.get(0), Verbs.ACCEPT.toBuilder().setTxn("t").build(), null);
        flow();
        confirm(1);
        work.onAborted(jobs);
        assertEquals(List.of(), take(1));
    }

    @Test
    void aSettleThatMayBeRetriedIsRepeatedAfterAPause() {
        arriveAfter(0);
        work.settle(take(1).get(0), Verbs.ACCEPT, null);
        var settles = flow().getSettlesList();
        work.onOutcomes(SettleOutcomes.newBuilder().addRefused(SettleRefused.newBuilder().setToken(1).setRetrySafe(true)).build(), 0);
        assertFalse(work.tick(99));
        assertTrue(work.tick(100));
        assertEquals(settles, flow().getSettlesList());
    }

    @Test
    void framesStaySmallAndNoSettleOvertakesItsStart() {
        arriveAfter(new long[5_000]);
        take(5_000).forEach(job -> work.settle(job, Verbs.reject(job.number + "é".repeat(200)), null));
        long started = 0;
        int settled = 0;
        for (Flow flow : work.flows(Flow.getDefaultInstance())) {
            for (var range : flow.getStartedList()) started = range.getLast();
            settled += flow.getSettlesCount();
            assertTrue(settled <= started && flow.getSerializedSize() < 512 << 10);
        }
        assertEquals(5_000, settled);
    }

    @Test
    void everyJobStartsAfterItsPredecessorsAcceptOrIsReturned() {
        for (int seed = 0; seed < 200; seed++) {
            var random = new Random(seed);
            work = new HeldWork(true, Runnable::run);
            numbers = 0;
            long[] lastOfKey = new long[5];
            var accepted = new HashSet<>(Set.of(0L));
            var running = new ArrayList<Job>();
            while (numbers < 60 || !running.isEmpty() || work.queue.peek(1) != null) {
                int key = random.nextInt(15);
                if (key < 5 && numbers < 60) {
                    arriveAfter(lastOfKey[key]);
                    lastOfKey[key] = numbers;
                } else if (key < 10 || running.isEmpty()) {
                    running.addAll(take(1));
                    assertTrue(running.stream().allMatch(job -> accepted.contains(job.after)), "seed " + seed);
                } else {
                    Job job = running.remove(random.nextInt(running.size()));
                    work.settle(job, random.nextInt(12) > 0 && accepted.add(job.number) ? Verbs.ACCEPT : Verbs.GIVE_BACK, null);
                }
            }
            assertEquals(60, work.queue.started.size() + work.queue.returned.size(), "seed " + seed);
        }
    }
}
