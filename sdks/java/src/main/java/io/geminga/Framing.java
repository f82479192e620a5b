package io.geminga;

import com.google.protobuf.ByteString;
import com.google.protobuf.CodedInputStream;
import com.google.protobuf.CodedOutputStream;
import geminga.v1.Common.Header;
import geminga.v1.GetSchemaRequest;
import io.geminga.GemingaException.Damaged;
import java.io.IOException;
import java.io.UncheckedIOException;
import java.nio.ByteBuffer;
import java.util.ArrayList;
import java.util.List;
import java.util.UUID;

/**
 * The bytes that tie a key or value to its schema, as Confluent's serializers write them.
 *
 * <pre>
 * prefix   key or value: 0, id (4 bytes, big-endian), [message indexes], payload
 * header   0, id or 1, GUID (16 bytes), then [message indexes]; the key or value is the payload alone
 * </pre>
 *
 * Only Protobuf has message indexes: their count, then each, as zigzag varints. A single 0 stands for the first message.
 */
final class Framing {
    static final String KEY_HEADER = "__key_schema_id";
    static final String VALUE_HEADER = "__value_schema_id";
    static final List<Integer> FIRST_MESSAGE = List.of(0);
    static final int GUID_HEADER_BYTES = 17;
    private static final int PREFIX_BYTES = 5;
    private static final int INDEXES_MAX = 100;

    /** A schema's id, or with an id of 0 its GUID. */
    record Name(int id, String guid) {
        static Name ofId(int id) {
            return new Name(id, "");
        }

        GetSchemaRequest.Builder request(String namespace) {
            return GetSchemaRequest.newBuilder().setNamespace(namespace).setId(id).setGuid(guid);
        }

        /** Returns the bytes behind this name. */
        ByteString rest(ByteString framed) {
            return framed.substring(id == 0 ? GUID_HEADER_BYTES : PREFIX_BYTES);
        }
    }

    record Indexed(List<Integer> indexes, ByteString rest) {}

    private Framing() {}

    /** Returns the last header of this name, or null. */
    static ByteString header(geminga.v1.Message message, String name) {
        for (Header other : message.getOtherHeadersList().reversed()) {
            if (other.getName().equals(name)) return other.getValue();
        }
        return message.containsHeaders(name) ? ByteString.copyFromUtf8(message.getHeadersOrThrow(name)) : null;
    }

    /** Returns the name at the front of the header, or without a header at that of the data; null if there is none. */
    static Name name(ByteString data, ByteString header) {
        ByteString framed = header == null ? data : header;
        if (framed.size() >= PREFIX_BYTES && framed.byteAt(0) == 0) {
            int id = framed.substring(1, PREFIX_BYTES).asReadOnlyByteBuffer().getInt();
            return id > 0 ? Name.ofId(id) : null;
        }
        if (header == null || header.size() < GUID_HEADER_BYTES || header.byteAt(0) != 1) return null;
        ByteBuffer guid = header.substring(1, GUID_HEADER_BYTES).asReadOnlyByteBuffer();
        return new Name(0, new UUID(guid.getLong(), guid.getLong()).toString());
    }

    static Indexed splitIndexes(ByteString data, int schemaId) {
        String malformed = "the message indexes of schema " + schemaId + " are malformed";
        CodedInputStream input = data.newCodedInput();
        try {
            int count = input.readSInt32();
            if (count < 0 || count > INDEXES_MAX) throw new Damaged(malformed, null);
            var indexes = new ArrayList<Integer>();
            for (int i = 0; i < count; i++) indexes.add(input.readSInt32());
            if (indexes.stream().anyMatch(index -> index < 0)) throw new Damaged(malformed, null);
            return new Indexed(count == 0 ? FIRST_MESSAGE : List.copyOf(indexes), data.substring(input.getTotalBytesRead()));
        } catch (IOException error) {
            throw new Damaged(malformed, error);
        }
    }

    static ByteString encodeIndexes(List<Integer> indexes) {
        var bytes = ByteString.newOutput();
        var output = CodedOutputStream.newInstance(bytes);
        try {
            List<Integer> written = indexes.equals(FIRST_MESSAGE) ? List.of() : indexes;
            output.writeSInt32NoTag(written.size());
            for (int index : written) output.writeSInt32NoTag(Arguments.within("a message index", index, 0, Integer.MAX_VALUE));
            output.flush();
        } catch (IOException impossible) {
            throw new UncheckedIOException(impossible);
        }
        return bytes.toByteString();
    }

    static byte[] frame(int id, ByteString indexes, byte[] encoded) {
        var framed = ByteBuffer.allocate(PREFIX_BYTES + indexes.size() + encoded.length).put((byte) 0).putInt(id);
        indexes.copyTo(framed);
        return framed.put(encoded).array();
    }
}
