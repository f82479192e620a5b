package io.geminga;

import static org.junit.jupiter.api.Assertions.assertArrayEquals;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import geminga.admin.v1.AdminGrpc;
import geminga.admin.v1.AdminOuterClass.SetPoliciesRequest;
import geminga.v1.Common.Policies;
import geminga.v1.Common.SchemaValidation;
import geminga.v1.DoneRequest;
import io.geminga.GemingaException.Refused;
import io.geminga.GemingaException.Undecodable;
import java.time.Duration;
import java.time.Instant;
import java.time.LocalDateTime;
import java.time.LocalTime;
import java.util.ArrayDeque;
import java.util.Date;
import java.util.Deque;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.Set;
import java.util.SortedMap;
import java.util.SortedSet;
import java.util.TreeSet;
import java.util.concurrent.LinkedBlockingQueue;
import org.apache.avro.SchemaBuilder;
import org.apache.avro.generic.GenericRecordBuilder;
import org.apache.avro.reflect.AvroAlias;
import org.apache.avro.reflect.AvroDefault;
import org.apache.avro.reflect.Nullable;
import org.apache.avro.reflect.Stringable;
import org.apache.avro.specific.SpecificRecordBase;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.function.Executable;
import shop.Order;

class TypedTest extends WithServer {
    private static final Order ORDER = new Order(1L << 60, "Zoë", List.of("tea", "milk"), 7.5);

    enum Size { S, L }

    record Line(Size size, int count) {}

    record Parcel(List<Line> lines, Set<String> tags, Map<String, Long> weights, Instant packedAt, @Nullable String note) {}

    @SuppressWarnings("ArrayRecordComponent") // It is never compared.
    record Blob(int number, byte[] bytes, String note, Instant time) {}

    @AvroAlias(alias = "Old", space = "")
    record Shirt(Size size, @AvroAlias(alias = "colour") String color, @AvroDefault("3") int count) {}

    record Visit(Optional<String> guest, Optional<String> host, LocalDateTime begins, LocalTime ends, SortedSet<String> rooms, Deque<Size> queue) {}

    record Dated(Date at) {}

    record Loose(List<Object> values) {}

    record Numbered(Map<Long, String> names) {}

    record Ranked(SortedMap<String, Long> scores) {}

    record Written(@Stringable Duration time) {}

    static final class Mutable {
        String name = "";
        Line[] lines = {};
    }

    /** As Avro's compiler writes it. */
    public static final class Generated extends SpecificRecordBase {
        private static final long serialVersionUID = 1;
        public static final org.apache.avro.Schema SCHEMA$ =
                SchemaBuilder.record("Generated").namespace("io.geminga.TypedTest").fields().requiredLong("id").endRecord();

        long id;

        public Generated() {}

        @Override
        public org.apache.avro.Schema getSchema() {
            return SCHEMA$;
        }

        @Override
        public Object get(int field) {
            return id;
        }

        @Override
        public void put(int field, Object value) {
            id = (Long) value;
        }
    }

    private <T> T copied(String suffix, ValueSerde<T> serde, T value) throws InterruptedException {
        Typed<T> typed = client.typed(topic + suffix, serde);
        return typed.decode(typed.encode(value));
    }

    private static void isUndecodable(String part, Executable decode) {
        String text = assertThrows(Undecodable.class, decode).getMessage();
        assertTrue(text.contains(part), text);
    }

    @Test
    void aValueReachesItsHandlerWithItsKeyAlsoFromATransaction() throws Exception {
        var orders = client.producer(topic, ValueSerde.json(Order.class));
        var handled = new LinkedBlockingQueue<List<Object>>();
        queue.run(ValueSerde.json(Order.class), (order, message) -> handled.add(List.of(order, message.keyText())));
        orders.send(ORDER, Message.builder().key("a").header("__value_schema_id", new byte[] {0, 0, 9, 9, 9}).build());
        assertEquals(List.of(ORDER, "a"), handled.take());
        try (var txn = client.transaction().begin()) {
            orders.sendIn(txn, ORDER, Message.builder().key("b").build());
            txn.commit();
        }
        assertEquals(List.of(ORDER, "b"), handled.take());
        assertEquals(1, client.schemas().version(topic + "-value").version());
    }

    @Test
    void jsonValuesMatchTheirGeneratedSchema() throws Exception {
        client.admin().createTopic(topic, 1);
        var validation = Policies.newBuilder().setSchemaValidation(SchemaValidation.SCHEMA_VALIDATION_PAYLOAD);
        Tasks.await(client.call(AdminGrpc.getSetPoliciesMethod(), SetPoliciesRequest.newBuilder().setScope("public/default/" + topic).setPolicies(validation).build()));
        var blobs = client.producer(topic, ValueSerde.json(Blob.class));
        Receipt receipt = blobs.send(new Blob(1, new byte[] {1, 2}, null, Instant.EPOCH));
        Stored stored = client.peek(topic, 0, TopicPosition.offset(receipt.offset().getAsLong()), 1).messages().getFirst();
        assertArrayEquals(new byte[] {1, 2}, client.typed(topic, ValueSerde.json(Blob.class)).decode(stored).bytes());
        var withoutNumber = Message.of(client.schemas().version(topic + "-value").registered().writer().frame("{}"));
        assertTrue(assertThrows(Refused.class, () -> blobs.untyped().send(withoutNumber)).is(Reason.SCHEMA_VIOLATION));
    }

    @Test
    void valuesThatCannotBeDecodedAreRejectedAndTheRestOfTheirBatchIsHandled() throws Exception {
        Consumer letters = deadLetters();
        var orders = client.producer(topic, ValueSerde.json(Order.class));
        for (Message bad : List.of(Message.of("not JSON"), Message.builder().build(), Message.of(new byte[] {0, 0, 9, 9, 9}))) orders.untyped().sendAsync(bad);
        orders.send(ORDER);
        var handled = new LinkedBlockingQueue<Order>();
        queue.runBatches(ValueSerde.json(Order.class), 4, Duration.ofSeconds(10), batch -> batch.forEach(one -> handled.add(one.value())));
        assertEquals(ORDER, handled.take());
        String reasons = "";
        for (int i = 0; i < 3; i++) reasons += letters.receive().header("geminga-reason").orElseThrow();
        for (String part : List.of("cannot be decoded: Unrecognized token", "tombstone", "SCHEMA_NOT_FOUND")) assertTrue(reasons.contains(part), reasons);
        assertEquals(0, handled.size());
    }

    @Test
    void anOptionalTypeHasTombstonesAndJsonNeedsNoSchema() throws Exception {
        Typed<Optional<Line>> lines = client.typed(topic, ValueSerde.optional(ValueSerde.json(Line.class)));
        assertEquals(Optional.empty(), lines.decode(lines.encode(Optional.empty())));
        assertEquals(Optional.of(new Line(Size.L, 2)), lines.decode(Message.of("{\"size\":\"L\",\"count\":2,\"newer\":1}")));
    }

    @Test
    void avroTakesRecordsClassesGeneratedClassesAndGenericRecords() throws Exception {
        assertEquals(ORDER, copied("a", ValueSerde.avro(Order.class), ORDER));
        var parcel = new Parcel(List.of(new Line(Size.S, 1)), Set.of("x"), Map.of("net", 2L), Instant.ofEpochMilli(5), null);
        assertEquals(parcel, copied("b", ValueSerde.avro(Parcel.class), parcel));
        var mutable = new Mutable();
        mutable.name = "m";
        mutable.lines = new Line[] {new Line(Size.L, 2)};
        Mutable copy = copied("c", ValueSerde.avro(Mutable.class), mutable);
        assertEquals(List.of("m", new Line(Size.L, 2)), List.of(copy.name, copy.lines[0]));
        var generated = new Generated();
        generated.id = 7;
        assertEquals(7, copied("d", ValueSerde.avro(Generated.class), generated).id);
        var generic = new GenericRecordBuilder(Generated.SCHEMA$).set("id", 8L).build();
        assertEquals(generic, copied("e", AvroValueSerde.generic(Generated.SCHEMA$), generic));
    }

    @Test
    void avroReadsBackATypeOrRefusesItAtOnce() throws Exception {
        var visit = new Visit(Optional.of("Ada"), Optional.empty(), LocalDateTime.of(2030, 1, 2, 3, 4), LocalTime.NOON, new TreeSet<>(Set.of("b", "a")),
                new ArrayDeque<>(List.of(Size.L, Size.S)));
        assertEquals(visit.toString(), copied("", ValueSerde.avro(Visit.class), visit).toString());
        for (Class<?> type : List.of(Dated.class, Loose.class, Numbered.class, Ranked.class, Written.class)) {
            String text = assertThrows(IllegalArgumentException.class, () -> ValueSerde.avro(type)).getMessage();
            assertTrue(text.startsWith(type.getSimpleName() + "." + type.getRecordComponents()[0].getName() + ": Avro cannot read back"), text);
        }
    }

    @Test
    void avroResolvesAnOlderSchemaWithReferencesAndRefusesAnotherType() throws Exception {
        client.schemas().register(topic + "-size", SchemaSource.avro("""
                {"type": "enum", "name": "Size", "symbols": ["L", "S"]}"""));
        var writer = client.schemas().writer(topic + "-value", SchemaSource.avro("""
                {"type": "record", "name": "Old", "fields": [{"name": "size", "type": "Size"}, {"name": "colour", "type": "string"}]}""",
                new SchemaSource.Reference("Size", topic + "-size", 1)));
        var message = Message.of(writer.frame(new byte[] {0, 6, 'r', 'e', 'd'}));
        assertEquals(new Shirt(Size.L, "red", 3), client.typed(topic, ValueSerde.avro(Shirt.class)).decode(message));
        Typed<Order> orders = client.typed(topic, ValueSerde.avro(Order.class));
        isUndecodable("its type is Old, not Order", () -> orders.decode(message));
        isUndecodable("names no schema", () -> orders.decode(Message.of("plain")));
        isUndecodable("it is AVRO, not JSON", () -> client.typed(topic, ValueSerde.json(Order.class)).decode(message));
        assertTrue(assertThrows(Refused.class, () -> orders.encode(ORDER)).is(Reason.INCOMPATIBLE_SCHEMA));
        assertTrue(assertThrows(Refused.class, () -> orders.encode(new Order(1, null, null, 0))).is(Reason.INVALID_REQUEST));
    }

    @Test
    void protobufRegistersItsImportsAndRefusesAnotherType() throws Exception {
        var reject = DoneRequest.Reject.newBuilder().setId("a").build();
        Typed<DoneRequest.Reject> rejects = client.typed(topic, ValueSerde.protobuf(DoneRequest.Reject.class));
        Message message = rejects.encode(reject);
        assertEquals(reject, rejects.decode(message));
        assertEquals(reject, rejects.decode(Message.of(reject.toByteArray())));
        assertEquals(SchemaSource.Type.PROTOBUF, client.schemas().version("geminga/v1/common.proto").registered().schema().type());
        isUndecodable("its type is geminga.v1.DoneRequest.Reject, not", () -> client.typed(topic, ValueSerde.protobuf(DoneRequest.Release.class)).decode(message));
    }
}
