package io.geminga;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertTrue;

import geminga.v1.Common.SubscriptionType;
import geminga.v1.Flow;
import geminga.v1.HeldJobs;
import geminga.v1.JobRun;
import geminga.v1.Jobs;
import java.util.ArrayList;
import java.util.List;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.Test;

/** Two handlers, which are overdue after 1 s and hung 2 s later. */
class WatchdogTest implements Watchdog.Listener {
    private final HeldWork work = new HeldWork(true, Runnable::run);
    private final Watchdog watchdog = new Watchdog(work, 1_000);
    private final List<HandlerSlot> slots = List.of(new HandlerSlot(), new HandlerSlot());
    private String failure = "";
    private long numbers;
    private long now;

    @BeforeEach
    void watch() {
        watchdog.watch(slots, 2_000, this);
    }

    @Override
    public void onOverdue(HandlerSlot slot) {}

    @Override
    public void onHung(HandlerSlot slot) {}

    @Override
    public void onFailure(GemingaException error) {
        failure = error.getMessage();
    }

    /** Returns whether the job starts. */
    private boolean arrive(long offset, String key) {
        var run = JobRun.newBuilder().setFirstNumber(++numbers).addMessages(Message.builder().key(key).build().wire);
        run.getDeliveryBuilder().addDeliverBuilder().setFirst(offset).setLast(offset);
        work.queue.onJobs(Jobs.newBuilder().addRuns(run).setWaitMs(300).build(), now);
        watchdog.onJobs();
        return startNext();
    }

    private boolean startNext() {
        var batch = new ArrayList<Job>();
        if (!work.gather(batch, 1, now)) return false;
        work.handOver(batch, now);
        slots.stream().filter(slot -> slot.state == HandlerSlot.State.IDLE).findFirst().orElseThrow().begin(batch, now);
        return true;
    }

    private void pass(long ms) {
        for (long end = now + ms; now < end; watchdog.sweep(now)) now += 100;
    }

    private List<String> reasons() {
        return work.flows(Flow.getDefaultInstance()).get(0).getSettlesList().stream().map(one -> one.getSettle().getRelease().getReason()).toList();
    }

    @Test
    void anOverdueMessageIsReleasedAndStartsAgainOnlyAfterItsHandlerHasReturned() {
        arrive(7, "k");
        pass(1_000);
        assertEquals(List.of("the handler did not finish within 1 s"), reasons());
        assertFalse(arrive(7, "k"));
        watchdog.onHandlerEnd(slots.get(0));
        assertEquals(1, watchdog.overdue());
        watchdog.onReported();
        assertEquals(0, watchdog.overdue());
        assertTrue(startNext());
    }

    @Test
    void aRevokedMessageDoesNotStartBesideItsRunningHandlerAndStartsWhenThatReturns() {
        arrive(7, "k");
        work.onRevoked(HeldJobs.newBuilder().addAllRanges(Job.ranges(slots.get(0).jobs, job -> job.offset)).build());
        assertFalse(arrive(7, "k"));
        assertEquals(1, work.queue.blockedCount());
        watchdog.onHandlerEnd(slots.get(0));
        assertTrue(startNext());
        assertEquals(List.of(), reasons());
    }

    @Test
    void aSlowAbortAfterTheHandlerHasReturnedDoesNotMakeItHung() {
        arrive(7, "k");
        pass(1_000);
        slots.get(0).hasReturned = true;
        pass(10_000);
        assertEquals(HandlerSlot.State.OVERDUE, slots.get(0).state);
    }

    @Test
    void aReceiveStallsOnlyIfTheBrokerWaitsForAMessageThatIsNotSettled() {
        arrive(7, "k");
        assertFalse(work.waitsForSettles(now));
        work.queue.onJobs(Jobs.newBuilder().setEndsBatch(true).build(), now);
        assertTrue(work.waitsForSettles(now));
        work.settle(slots.get(0).jobs.get(0), Verbs.ACCEPT_UNAWAITED, null);
        assertFalse(work.waitsForSettles(now));
    }

    @Test
    void anExtensionRestartsTheTimeOrAppliesItsOwnAndIsRepeatedOnANewStream() {
        arrive(7, "k");
        Job job = slots.get(0).jobs.get(0);
        pass(900);
        work.extend(job, 0, now, null);
        pass(900);
        work.extend(job, 5_000, now, null);
        pass(4_900);
        assertEquals(HandlerSlot.State.RUNNING, slots.get(0).state);
        work.onBroken();
        work.repeatExtensions(now);
        assertEquals(100, work.flows(Flow.getDefaultInstance()).get(0).getSettlesList().getLast().getSettle().getExtend().getLeaseMs());
        pass(100);
        assertEquals(HandlerSlot.State.OVERDUE, slots.get(0).state);
    }

    @Test
    void aPauseOfTheProcessMakesNoHandlerHung() {
        arrive(7, "k");
        watchdog.sweep(60_000);
        watchdog.sweep(120_000);
        assertEquals(HandlerSlot.State.OVERDUE, slots.get(0).state);
    }

    @Test
    void aSharedMessageThatHangsFailsWithoutRunningAndThePoolEndsWithItsLastHandler() {
        arrive(7, "k");
        pass(3_000);
        assertFalse(arrive(7, "k"));
        assertEquals("the handler of an earlier attempt still hangs", reasons().get(1));
        assertTrue(arrive(8, "k") && failure.isEmpty());
        pass(3_000);
        assertTrue(failure.matches(".*offset 7.*offset 8.*restart.*"), failure);
    }

    @Test
    void anOrderedPoolEndsWhenAJobMustWaitForAHungHandler() {
        work.type = SubscriptionType.SUBSCRIPTION_TYPE_KEY_SHARED;
        arrive(7, "k");
        pass(3_000);
        assertTrue(arrive(8, "other") && failure.isEmpty());
        assertFalse(arrive(9, "k"));
        assertTrue(failure.matches(".*offset 7.*restart.*"), failure);
    }
}
