package io.geminga;

import geminga.v1.SendRequest;
import geminga.v1.SendResponse;
import geminga.v1.Sent;
import io.geminga.GemingaException.Indeterminate;
import io.geminga.GemingaException.NotSent;
import io.geminga.GemingaException.Refused;
import java.util.ArrayDeque;
import java.util.ArrayList;
import java.util.Deque;
import java.util.List;
import java.util.Objects;
import java.util.OptionalLong;
import java.util.concurrent.CompletableFuture;
import java.util.function.Function;

/** Decides a producer's calls, one at a time, as docs/clients/grpc.md describes. It has no I/O, clock or lock. */
final class SendQueue {
    private static final int CALL_MESSAGES_MAX = 1_000;
    private static final int CALL_BYTES_MAX = 2 << 20;
    /** A name's messages without a key go to one segment, so calls without keys rotate over several names. */
    private static final int KEYLESS_NAMES = 16;
    private static final int BYTES_PER_NAME = 1 << 20;
    /** Counted for each message, so that small ones rotate too. */
    private static final int OVERHEAD_BYTES = 256;

    /** A message on its way. It is decided once it has a receipt or an error. */
    static final class Send {
        final geminga.v1.Message message;
        final long deadline;
        final SendResult result = new SendResult();
        /** Follows the result, which the application may cancel or time out. */
        final CompletableFuture<Void> reported = new CompletableFuture<>();
        Receipt receipt;
        GemingaException error;

        Send(geminga.v1.Message message, long deadline) {
            this.message = message;
            this.deadline = deadline;
        }

        boolean isOpen() {
            return receipt == null && error == null;
        }
    }

    /** It has a producer name and an epoch, or else a transaction. */
    private final SendRequest template;
    private final boolean isNamed;
    /** The application has chosen the name, and the template has its first number. */
    private final boolean ownsName;
    private final Deque<Send> queued = new ArrayDeque<>();
    private final List<Send> call = new ArrayList<>();
    private List<Send> decided = new ArrayList<>();
    private SendRequest request;
    private long sequence;
    private long keylessBytes;
    private long epoch;
    /** An attempt of the call may have stored messages that have no receipt. */
    private boolean isInDoubt;
    /** The error that asks for a pause before the next attempt, or null. */
    GemingaException obstacle;
    /** Set once a newer producer has the name. */
    private GemingaException fenced;

    SendQueue(SendRequest template) {
        this.template = template;
        isNamed = template.getTxn().isEmpty();
        ownsName = template.getFirstSequence() != 0;
        sequence = ownsName ? template.getFirstSequence() : 1;
        epoch = template.getLayoutEpoch();
    }

    void add(Send send) {
        queued.add(send);
    }

    /** Returns the next attempt, or null. The last one must have ended. */
    SendRequest next(long now) {
        while (fenced != null && !queued.isEmpty()) fail(queued.remove(), fenced);
        if (isInDoubt) {
            for (Send send : call) {
                if (send.deadline <= now) fail(send, new Indeterminate("the send timed out, and may be stored: " + obstacle.getMessage(), obstacle));
            }
            if (call.stream().noneMatch(Send::isOpen)) endCall();
        } else if (deadline() <= now) {
            endCall();
        }
        while (!queued.isEmpty() && queued.peek().deadline <= now) {
            fail(queued.remove(), new NotSent("the send timed out" + (obstacle == null ? "" : ": " + obstacle.getMessage()), obstacle));
        }
        // The next send may come hours later.
        if (request == null && queued.isEmpty()) obstacle = null;
        if (request != null || queued.isEmpty()) return request;
        var next = template.toBuilder();
        int bytes = 0;
        while (!queued.isEmpty() && call.size() < CALL_MESSAGES_MAX) {
            bytes += queued.peek().message.getSerializedSize();
            if (bytes > CALL_BYTES_MAX && !call.isEmpty()) break;
            next.addMessages(queued.peek().message);
            call.add(queued.remove());
        }
        if (isNamed) next.setFirstSequence(sequence).setLayoutEpoch(epoch);
        if (isNamed && !ownsName) next.setProducerName(template.getProducerName() + "-" + nextTurn(bytes));
        sequence += call.size();
        request = next.build();
        return request;
    }

    private long nextTurn(int bytes) {
        if (call.stream().anyMatch(send -> send.message.hasKey())) return 0;
        long turn = keylessBytes / BYTES_PER_NAME % KEYLESS_NAMES;
        keylessBytes += Math.min(bytes + call.size() * OVERHEAD_BYTES, BYTES_PER_NAME);
        return turn;
    }

    /** Returns the time at which the next message of the call times out. */
    long deadline() {
        return call.stream().filter(Send::isOpen).mapToLong(send -> send.deadline).findFirst().orElse(Long.MAX_VALUE);
    }

    void onResponse(SendResponse response) {
        if (response.getReceiptsCount() != call.size()) {
            onError(new Indeterminate("the response has the wrong number of receipts", null));
            return;
        }
        obstacle = null;
        for (int i = 0; i < call.size(); i++) {
            Sent sent = response.getReceipts(i);
            Send send = call.get(i);
            if (send.isOpen() && sent.getReason().isEmpty()) {
                send.receipt = new Receipt(sent.getSegment(), sent.hasOffset() ? OptionalLong.of(sent.getOffset()) : OptionalLong.empty(), sent.getDuplicate());
                decided.add(send);
            } else if (send.isOpen() && sent.getRepeat()) {
                if (obstacle == null) obstacle = refusal(sent);
                isInDoubt |= !sent.getRetrySafe();
            }
        }
        if (obstacle != null) return;
        if (ownsName && response.getReceiptsList().stream().anyMatch(sent -> sent.getReason().equals(Reason.SEQUENCE_CONFLICT.name()))) {
            onError(new Refused(Reason.SEQUENCE_CONFLICT, ""));
            return;
        }
        for (int i = 0; i < call.size(); i++) {
            Sent sent = response.getReceipts(i);
            if (!call.get(i).isOpen() || sent.getResend()) continue;
            if (!isNamed && sent.getRetrySafe()) obstacle = refusal(sent);
            else fail(call.get(i), refusal(sent));
        }
        // The same call again, to a broker that has not seen the new layout yet, needs a pause.
        if (epoch == response.getLayoutEpoch() && call.stream().allMatch(Send::isOpen)) obstacle = refusal(response.getReceipts(0));
        epoch = response.getLayoutEpoch();
        endCall();
    }

    void onError(GemingaException ofAttempt) {
        if (ownsName && ofAttempt.is(Reason.SEQUENCE_CONFLICT)) {
            fenced = new Refused(Reason.PRODUCER_FENCED, "a newer producer has the name " + template.getProducerName() + ": stop this one, or give each its own");
        }
        GemingaException error = fenced != null ? fenced : Errors.withLastRefusal(ofAttempt, obstacle);
        if (error.retry() == Retry.SAFE || (error.retry() == Retry.SAME_SEQUENCE && isNamed)) {
            obstacle = error;
            isInDoubt |= error.retry() != Retry.SAFE;
            return;
        }
        obstacle = null;
        String index = Errors.detail(error, "record");
        if (index.matches("\\d{1,3}") && Integer.parseInt(index) < call.size()) {
            fail(call.get(Integer.parseInt(index)), error);
        } else {
            var outcome = isInDoubt ? new Indeterminate("the message may be stored, and its repeat failed: " + error.getMessage(), error) : error;
            call.forEach(send -> fail(send, outcome));
        }
        endCall();
    }

    /** Fails the messages for which the function gives an error. The others get a new call, unless theirs may be stored. */
    void refuse(Function<geminga.v1.Message, GemingaException> refusal) {
        if (isInDoubt) call.stream().filter(Send::isOpen).map(send -> refusal.apply(send.message)).filter(Objects::nonNull).findFirst().ifPresent(this::onError);
        else endCall();
        for (Send send : queued) {
            GemingaException error = refusal.apply(send.message);
            if (error != null) fail(send, error);
        }
        queued.removeIf(send -> !send.isOpen());
    }

    List<Send> takeDecided() {
        List<Send> taken = decided;
        decided = new ArrayList<>();
        return taken;
    }

    /** The call's open messages lead the next one, with new numbers. */
    private void endCall() {
        for (Send send : call.reversed()) {
            if (send.isOpen()) queued.addFirst(send);
        }
        call.clear();
        request = null;
        isInDoubt = false;
    }

    private void fail(Send send, GemingaException error) {
        if (!send.isOpen()) return;
        send.error = error;
        decided.add(send);
    }

    static GemingaException refusal(Sent sent) {
        return Errors.refusal(sent.getReason(), sent.getMessage(), sent.getRetrySafe() ? Retry.SAFE : Retry.NEVER, sent.getDetailsMap(), sent.getRetryAfterMs());
    }
}
