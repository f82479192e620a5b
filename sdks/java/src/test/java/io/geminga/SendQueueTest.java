package io.geminga;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertInstanceOf;
import static org.junit.jupiter.api.Assertions.assertNull;
import static org.junit.jupiter.api.Assertions.assertTrue;

import geminga.v1.SendRequest;
import geminga.v1.SendResponse;
import geminga.v1.Sent;
import io.geminga.GemingaException.Indeterminate;
import io.geminga.GemingaException.NotSent;
import io.geminga.GemingaException.Refused;
import io.geminga.GemingaException.Unavailable;
import io.geminga.SendQueue.Send;
import java.util.ArrayList;
import java.util.Collections;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Random;
import java.util.stream.Stream;
import org.junit.jupiter.api.Test;

class SendQueueTest {
    private static final Sent STORED = Sent.getDefaultInstance();
    private static final Sent RESEND = Sent.newBuilder().setReason("LAYOUT_CHANGED").setResend(true).build();
    private static final Sent REPEAT = Sent.newBuilder().setReason("SEGMENT_FENCED").setRepeat(true).build();
    private static final Sent INVALID = Sent.newBuilder().setReason("SCHEMA_VIOLATION").build();
    private final GemingaException lost = new Indeterminate("lost", null);
    private final GemingaException down = new Unavailable("down", null);

    private SendQueue queue = named();

    private static SendQueue named() {
        return new SendQueue(SendRequest.newBuilder().setProducerName("p").setLayoutEpoch(1).build());
    }

    private Send add(String value, long deadline) {
        var send = new Send(Message.of(value).wire, deadline);
        queue.add(send);
        return send;
    }

    private void respond(long epoch, Sent... receipts) {
        queue.onResponse(SendResponse.newBuilder().setLayoutEpoch(epoch).addAllReceipts(List.of(receipts)).build());
    }

    private static List<String> values(SendRequest request) {
        return request.getMessagesList().stream().map(message -> message.getValue().toStringUtf8()).toList();
    }

    @Test
    void theSecondAttemptOutlastsTheServersHoldOfARefusal() {
        assertEquals(List.of(4_000L, 12_000L), List.of(Errors.attemptMs(0), Errors.attemptMs(1)));
    }

    @Test
    void onlyCallsWithoutKeysRotateOverNames() {
        var names = new ArrayList<String>();
        for (String key : new String[] {null, null, "k", null, "k"}) {
            queue.add(new Send(Message.builder().key(key).value(new byte[1 << 20]).build().wire, 9));
            names.add(queue.next(0).getProducerName());
            respond(1, STORED);
        }
        assertEquals(List.of("p-0", "p-1", "p-0", "p-2", "p-0"), names);
    }

    @Test
    void aCallIsRepeatedUnchangedAndThenItsRestLeadsTheNext() {
        var sends = Stream.of("a", "b", "c", "d").map(value -> add(value, 9)).toList();
        var first = queue.next(0);
        add("e", 9);
        respond(2, STORED, REPEAT, INVALID, RESEND);
        assertEquals(sends.subList(0, 1), queue.takeDecided());
        assertEquals(first, queue.next(0));
        respond(2, REPEAT, RESEND, INVALID, RESEND);
        assertTrue(sends.get(2).error.is(Reason.SCHEMA_VIOLATION));
        var second = queue.next(0);
        assertEquals(List.of(List.of("b", "d", "e"), 5L, 2L), List.of(values(second), second.getFirstSequence(), second.getLayoutEpoch()));
    }

    @Test
    void aTimeoutSaysWhetherTheMessageMayBeStoredAndSparesYoungerOnes() {
        var sends = List.of(add("a", 1), add("b", 2), add("c", 3));
        queue.next(0);
        queue.onError(down);
        var second = queue.next(1);
        assertInstanceOf(NotSent.class, sends.get(0).error);
        assertEquals(List.of("b", "c"), values(second));
        queue.onError(lost);
        assertEquals(second, queue.next(2));
        assertInstanceOf(Indeterminate.class, sends.get(1).error);
        queue.onError(new Refused(Reason.UNAUTHENTICATED, "expired"));
        assertInstanceOf(Indeterminate.class, sends.get(2).error);
    }

    @Test
    void aTimeoutCarriesTheLastRefusalAndNotThatOfAnEarlierOutage() {
        Send send = add("a", 1);
        for (var error : List.of(new Refused(Reason.NOT_ENOUGH_BOOKIES, "the disk is full"), lost, down, lost)) {
            queue.next(0);
            queue.onError(error);
        }
        queue.next(1);
        assertInstanceOf(Indeterminate.class, send.error);
        assertTrue(send.error.getMessage().contains("NOT_ENOUGH_BOOKIES: the disk is full"), send.error.getMessage());
        Send later = add("b", 3);
        queue.next(2);
        queue.onError(lost);
        queue.next(3);
        assertEquals(lost, later.error.getCause());
    }

    @Test
    void anErrorThatNamesARecordFailsOnlyThatOne() {
        add("a", 9);
        add("b", 9);
        queue.next(0);
        queue.onError(Errors.refusal("MESSAGE_TOO_LARGE", "", Retry.NEVER, Map.of("record", "0"), 0));
        assertEquals(List.of("b"), values(queue.next(0)));
    }

    @Test
    void aFencedProducerSaysWhetherAMessageMayBeStoredAndSendsNoMore() {
        queue = new SendQueue(SendRequest.newBuilder().setProducerName("p").setLayoutEpoch(1).setFirstSequence(1L << 61).build());
        Send inDoubt = add("a", 9);
        var first = queue.next(0);
        assertEquals(List.of("p", 1L << 61), List.of(first.getProducerName(), first.getFirstSequence()));
        queue.onError(lost);
        Send later = add("b", 9);
        queue.next(0);
        respond(1, Sent.newBuilder().setReason("SEQUENCE_CONFLICT").build());
        assertNull(queue.next(0));
        assertInstanceOf(Indeterminate.class, inDoubt.error);
        assertTrue(later.error.is(Reason.PRODUCER_FENCED));
    }

    @Test
    void aMessageWithALostSchemaLeavesItsCallUnlessThatMayBeStored() {
        var refusal = new Refused(Reason.SCHEMA_NOT_FOUND, "lost");
        var sends = List.of(add("a", 9), add("b", 9));
        queue.next(0);
        queue.refuse(message -> message.getValue().toStringUtf8().equals("a") ? refusal : null);
        assertEquals(refusal, sends.get(0).error);
        assertEquals(List.of("b"), values(queue.next(0)));
        queue.onError(lost);
        queue.refuse(message -> refusal);
        assertInstanceOf(Indeterminate.class, sends.get(1).error);
    }

    @Test
    void aTransactionRepeatsOnlyWhatWasNotStored() {
        queue = new SendQueue(SendRequest.newBuilder().setTxn("t").build());
        Send send = add("a", 9);
        var first = queue.next(0);
        queue.onError(down);
        assertEquals(first, queue.next(0));
        queue.onError(lost);
        assertNull(queue.next(0));
        assertEquals(lost, send.error);
    }

    @Test
    void lostResponsesAndSplitsStoreEachMessageOnceAndInOrder() {
        for (int seed = 0; seed < 200; seed++) {
            var random = new Random(seed);
            queue = named();
            var sent = new ArrayList<String>();
            var stored = new ArrayList<String>();
            // Each layout has another segment, with its own memory of sequences.
            var highest = new HashMap<Long, Long>();
            long epoch = 1;
            for (int step = 0; step < 50 || queue.next(0) != null; step++) {
                if (step < 50) sent.add(add("m" + step, 9).message.getValue().toStringUtf8());
                var request = queue.next(0);
                if (random.nextInt(4) == 0) epoch++;
                boolean isRepeat = request.getFirstSequence() <= highest.getOrDefault(request.getLayoutEpoch(), 0L);
                boolean isNew = !isRepeat && request.getLayoutEpoch() == epoch;
                if (isNew) {
                    stored.addAll(values(request));
                    highest.put(epoch, request.getFirstSequence() + request.getMessagesCount() - 1);
                }
                if (random.nextBoolean()) queue.onError(lost);
                else respond(epoch, Collections.nCopies(request.getMessagesCount(), isNew || isRepeat ? STORED : RESEND).toArray(Sent[]::new));
            }
            assertEquals(sent, stored, "seed " + seed);
        }
    }
}
