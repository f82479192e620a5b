package driver;

import static driver.Answers.map;

import com.google.gson.Gson;
import com.google.protobuf.DescriptorProtos.FileDescriptorProto;
import com.google.protobuf.Descriptors.Descriptor;
import com.google.protobuf.Descriptors.FileDescriptor;
import com.google.protobuf.DynamicMessage;
import com.google.protobuf.TextFormat;
import io.geminga.Client;
import io.geminga.ProtobufValueSerde;
import io.geminga.Subscription;
import io.geminga.ValueSerde;
import java.util.ArrayList;
import java.util.List;
import java.util.concurrent.LinkedBlockingQueue;
import java.util.function.Function;
import shop.Order;

/** The operations on typed values. */
final class TypedOperations {
    private static final String PROTO = """
            name: "shop/order.proto" package: "shop" syntax: "proto3"
            message_type {
              name: "Order"
              field { name: "id" number: 1 label: LABEL_OPTIONAL type: TYPE_INT64 }
              field { name: "customer" number: 2 label: LABEL_OPTIONAL type: TYPE_STRING }
              field { name: "items" number: 3 label: LABEL_REPEATED type: TYPE_STRING }
              field { name: "total" number: 4 label: LABEL_OPTIONAL type: TYPE_DOUBLE }
            }
            """;

    private TypedOperations() {}

    static Object run(Client client, Request request) throws Exception {
        return switch (request.required("format")) {
            case "json" -> run(client, request, ValueSerde.json(Order.class), order -> order, order -> order);
            case "avro" -> run(client, request, ValueSerde.avro(Order.class), order -> order, order -> order);
            default -> {
                Descriptor type = FileDescriptor.buildFrom(TextFormat.parse(PROTO, FileDescriptorProto.class), new FileDescriptor[0]).findMessageTypeByName("Order");
                yield run(client, request, ProtobufValueSerde.like(DynamicMessage.getDefaultInstance(type)), order -> dynamic(type, order), TypedOperations::order);
            }
        };
    }

    private static <T> Object run(Client client, Request request, ValueSerde<T> serde, Function<Order, T> toValue, Function<T, Order> toOrder) throws Exception {
        if (request.required("op").equals("send_typed")) {
            try (var producer = client.producer(request.required("topic"), serde)) {
                return Answers.receipt(producer.send(toValue.apply(new Gson().fromJson(request.part("order").fields(), Order.class)), request.message()));
            }
        }
        var handled = new LinkedBlockingQueue<Order>();
        var orders = new ArrayList<Order>();
        try (var _ = client.subscription(request.required("topic"), request.required("subscription")).type(Subscription.Type.SHARED).start(Subscription.Start.EARLIEST)
                .concurrency(1).run(serde, (value, message) -> handled.add(toOrder.apply(value)))) {
            while (orders.size() < request.number("count").orElseThrow()) orders.add(handled.take());
        }
        return map("orders", orders);
    }

    private static DynamicMessage dynamic(Descriptor type, Order order) {
        List<Object> values = List.of(order.id(), order.customer(), order.items(), order.total());
        var message = DynamicMessage.newBuilder(type);
        type.getFields().forEach(field -> message.setField(field, values.get(field.getIndex())));
        return message.build();
    }

    private static Order order(DynamicMessage message) {
        List<Object> values = message.getDescriptorForType().getFields().stream().map(message::getField).toList();
        return new Order((Long) values.get(0), (String) values.get(1), ((List<?>) values.get(2)).stream().map(String.class::cast).toList(), (Double) values.get(3));
    }
}
