package io.geminga;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertNull;
import static org.junit.jupiter.api.Assertions.assertTrue;

import com.google.protobuf.ByteString;
import geminga.v1.Common.Codec;
import geminga.v1.Common.PayloadFormat;
import geminga.v1.SubscriberOuterClass.Delivery;
import java.util.HexFormat;
import org.junit.jupiter.api.Test;

class BatchesTest {
    /** A truncated record, and one with the value "a". */
    private final Delivery.Builder delivery = Delivery.newBuilder().setFormat(PayloadFormat.PAYLOAD_FORMAT_NATIVE).setBaseOffset(5).setCount(2)
            .setPayload(ByteString.copyFrom(HexFormat.of().parseHex("0a0112" + "0a03120161")));

    BatchesTest() {
        delivery.addDeliverBuilder().setFirst(5).setLast(6);
    }

    @Test
    void aMalformedRecordHarmsNoOther() {
        var entries = Batches.entries(delivery.build());
        assertNull(entries.get(0).message());
        assertEquals("a", entries.get(1).message().getValue().toStringUtf8());
    }

    @Test
    void aFrameThatIsMalformedOrLargerThanItClaimsDamagesItsBatch() {
        byte[] plain = delivery.getPayload().toByteArray();
        for (Codec codec : new Codec[] {Codec.CODEC_LZ4, Codec.CODEC_ZSTD}) {
            for (byte[] payload : new byte[][] {plain, Codecs.compress(codec, plain)}) {
                var entries = Batches.entries(delivery.setCodec(codec).setUncompressedSize(3).setPayload(ByteString.copyFrom(payload)).build());
                assertTrue(entries.get(1).damage().startsWith("its batch cannot be decoded"), entries.toString());
            }
        }
    }
}
