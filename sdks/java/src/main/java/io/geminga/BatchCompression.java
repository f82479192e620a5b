package io.geminga;

import com.google.protobuf.UnsafeByteOperations;
import geminga.v1.Common.Codec;
import geminga.v1.CompressedMessages;
import geminga.v1.MessageList;
import geminga.v1.SendRequest;

/** The compression of a producer's batches. Consumers need no setting for it. */
public enum BatchCompression {
    /** No compression. */
    NONE(Codec.CODEC_UNSPECIFIED),
    /** lz4, which uses little CPU. */
    LZ4(Codec.CODEC_LZ4),
    /** zstd at level 1, which compresses better and uses more CPU. */
    ZSTD(Codec.CODEC_ZSTD);

    private final Codec codec;

    BatchCompression(Codec codec) {
        this.codec = codec;
    }

    /** Fails in the caller's thread if the native library cannot be loaded. */
    void checkLibrary() {
        if (this != NONE) Codecs.compress(codec, new byte[1]);
    }

    /** Returns the call unchanged if compression gains nothing. */
    SendRequest applied(SendRequest plain) {
        if (this == NONE) return plain;
        byte[] list = MessageList.newBuilder().addAllMessages(plain.getMessagesList()).build().toByteArray();
        byte[] packed = Codecs.compress(codec, list);
        if (packed.length >= list.length) return plain;
        var compressed = CompressedMessages.newBuilder().setCodec(codec).setUncompressedSize(list.length).setCount(plain.getMessagesCount());
        return plain.toBuilder().clearMessages().setCompressed(compressed.setPayload(UnsafeByteOperations.unsafeWrap(packed))).build();
    }
}
