package io.geminga;

import geminga.v1.SubscriberGrpc;
import geminga.v1.SubscriberOuterClass.Delivery;
import geminga.v1.SubscriberOuterClass.PeekRequest;
import geminga.v1.SubscriberOuterClass.PeekResponse;
import java.util.ArrayList;
import java.util.List;

/**
 * The result of a {@linkplain Client#peek peek}.
 *
 * @param messages those that were found, in their order
 * @param damaged the offsets that cannot be decoded
 * @param firstOffset the segment's oldest retained offset
 * @param nextOffset the offset that its next message gets
 * @param stableOffset the first offset of the oldest open transaction, else {@code nextOffset}. Nothing from there on is returned
 */
public record Peeked(List<Stored> messages, List<Long> damaged, long firstOffset, long nextOffset, long stableOffset) {
    static Peeked fetch(Client client, String topic, int segment, TopicPosition start, int messagesMax) throws InterruptedException {
        var request = PeekRequest.newBuilder().setTopic(topic).setSegment(segment).setFrom(start.wire).setMessagesMax(messagesMax);
        // A long run of aborted messages takes several calls.
        for (long skippedTo = 0; ; request.setFrom(TopicPosition.offset(skippedTo).wire)) {
            PeekResponse found = Tasks.await(client.call(SubscriberGrpc.getPeekMethod(), request.build()));
            long resumeAt = found.getResumeOffset();
            if (found.getDeliveriesCount() > 0 || resumeAt <= skippedTo || resumeAt >= found.getStableOffset()) return of(segment, found);
            skippedTo = resumeAt;
        }
    }

    private static Peeked of(int segment, PeekResponse found) {
        var messages = new ArrayList<Stored>();
        var damaged = new ArrayList<Long>();
        for (Delivery delivery : found.getDeliveriesList()) {
            for (Batches.Entry entry : Batches.entries(delivery)) {
                if (entry.message() == null) damaged.add(entry.offset());
                else messages.add(new Stored(entry.message(), segment, entry.offset(), delivery.getPublishTimeMs(), delivery.getTraceparent()));
            }
        }
        long stableOffset = found.hasStableOffset() ? found.getStableOffset() : found.getNextOffset();
        return new Peeked(List.copyOf(messages), List.copyOf(damaged), found.getFirstOffset(), found.getNextOffset(), stableOffset);
    }
}
