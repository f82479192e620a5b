package io.geminga;

import com.github.luben.zstd.Zstd;
import com.github.luben.zstd.ZstdInputStreamNoFinalizer;
import com.google.protobuf.ByteString;
import com.google.protobuf.UnsafeByteOperations;
import geminga.v1.Common.Codec;
import java.io.ByteArrayOutputStream;
import java.io.IOException;
import java.io.InputStream;
import java.io.UncheckedIOException;
import net.jpountz.lz4.LZ4FrameInputStream;
import net.jpountz.lz4.LZ4FrameOutputStream;

/** Writes and reads lz4 and zstd frames. */
final class Codecs {
    /** Far above the size of any batch. */
    private static final int INFLATED_BYTES_MAX = 64 << 20;

    private Codecs() {}

    static byte[] compress(Codec codec, byte[] plain) {
        if (codec == Codec.CODEC_ZSTD) return Zstd.compress(plain, 1);
        var packed = new ByteArrayOutputStream();
        try (var frame = new LZ4FrameOutputStream(packed, LZ4FrameOutputStream.BLOCKSIZE.SIZE_64KB)) {
            frame.write(plain);
        } catch (IOException impossible) {
            throw new UncheckedIOException(impossible);
        }
        return packed.toByteArray();
    }

    static ByteString inflate(Codec codec, ByteString packed, int size) throws IOException {
        if (codec == Codec.CODEC_UNSPECIFIED) return packed;
        if (codec == Codec.UNRECOGNIZED) throw new IOException("its codec is newer than this SDK");
        if (size < 0 || size > INFLATED_BYTES_MAX) throw new IOException("it claims " + Integer.toUnsignedString(size) + " bytes");
        try (InputStream frame = codec == Codec.CODEC_ZSTD ? new ZstdInputStreamNoFinalizer(packed.newInput()) : new LZ4FrameInputStream(packed.newInput())) {
            byte[] plain = frame.readNBytes(size + 1);
            if (plain.length != size) throw new IOException("it does not have the " + size + " bytes that it claims");
            return UnsafeByteOperations.unsafeWrap(plain);
        } catch (RuntimeException malformed) {
            throw new IOException(malformed.getMessage(), malformed);
        }
    }
}
