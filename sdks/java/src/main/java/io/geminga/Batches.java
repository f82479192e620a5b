package io.geminga;

import com.google.protobuf.ByteString;
import com.google.protobuf.UnknownFieldSet;
import geminga.v1.Common;
import geminga.v1.SubscriberOuterClass.Delivery;
import geminga.v1.SubscriberOuterClass.OffsetRange;
import java.io.IOException;
import java.util.ArrayList;
import java.util.List;

/** Decodes the stored batches that a pull or a peek returns. For all other calls the broker does that. */
final class Batches {
    /** It has either a message, or the reason why that cannot be decoded. */
    record Entry(long offset, geminga.v1.Message message, String damage) {}

    private Batches() {}

    /** Returns an entry for each offset that the delivery names. */
    static List<Entry> entries(Delivery delivery) {
        List<ByteString> records = List.of();
        String damage = null;
        try {
            records = records(delivery);
        } catch (IOException error) {
            damage = "its batch cannot be decoded: " + error.getMessage();
        }
        var entries = new ArrayList<Entry>();
        for (OffsetRange range : delivery.getDeliverList()) {
            for (long offset = range.getFirst(); offset <= range.getLast(); offset++) {
                entries.add(damage == null ? entry(delivery, records, offset) : new Entry(offset, null, damage));
            }
        }
        return entries;
    }

    /** Leaves each record encoded, so that a malformed one harms no other. */
    private static List<ByteString> records(Delivery delivery) throws IOException {
        if (delivery.getFormat() != Common.PayloadFormat.PAYLOAD_FORMAT_NATIVE) throw new IOException("it has the format " + delivery.getFormat());
        ByteString plain = Codecs.inflate(delivery.getCodec(), delivery.getPayload(), delivery.getUncompressedSize());
        List<ByteString> records = UnknownFieldSet.parseFrom(plain).getField(Common.RecordBatch.RECORDS_FIELD_NUMBER).getLengthDelimitedList();
        if (records.size() != delivery.getCount()) throw new IOException("it has " + records.size() + " messages instead of " + delivery.getCount());
        return records;
    }

    private static Entry entry(Delivery delivery, List<ByteString> records, long offset) {
        int at = Math.toIntExact(offset - delivery.getBaseOffset());
        Common.Record stored;
        try {
            stored = Common.Record.parseFrom(records.get(at));
        } catch (IOException error) {
            return new Entry(offset, null, "it cannot be decoded: " + error.getMessage());
        }
        var message = geminga.v1.Message.newBuilder().putAllHeaders(stored.getHeadersMap()).addAllOtherHeaders(stored.getMoreHeadersList());
        if (stored.hasKey()) message.setKey(stored.getKey());
        if (stored.hasValue()) message.setValue(stored.getValue());
        if (stored.hasEventTimeMs()) message.setEventTimeMs(stored.getEventTimeMs());
        if (at < delivery.getPriorityCount() && delivery.getPriority(at) != 0) message.setPriority(delivery.getPriority(at));
        if (at < delivery.getTtlMsCount() && delivery.getTtlMs(at) >= 0) message.setTtlMs(delivery.getTtlMs(at));
        if (at < delivery.getDeliverAtMsCount() && delivery.getDeliverAtMs(at) != 0) message.setDeliverAtMs(delivery.getDeliverAtMs(at));
        return new Entry(offset, message.build(), null);
    }
}
