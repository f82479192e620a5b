package main

import (
	"context"
	"errors"
	"log"

	"google.golang.org/protobuf/encoding/prototext"
	"google.golang.org/protobuf/reflect/protodesc"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/types/descriptorpb"
	"google.golang.org/protobuf/types/dynamicpb"

	geminga "geminga.io/sdks/go"
	"geminga.io/sdks/go/avroserde"
	"geminga.io/sdks/go/jsonserde"
	"geminga.io/sdks/go/protoserde"
)

// Order is the suite's typed value. Its name is that of the Avro record.
type Order struct {
	ID       int64    `json:"id" avro:"id"`
	Customer string   `json:"customer" avro:"customer"`
	Items    []string `json:"items" avro:"items"`
	Total    float64  `json:"total" avro:"total"`
}

const orderFile = `name: "shop/order.proto" package: "shop" syntax: "proto3" message_type {
	name: "Order"
	field {name: "id" number: 1 type: TYPE_INT64 label: LABEL_OPTIONAL}
	field {name: "customer" number: 2 type: TYPE_STRING label: LABEL_OPTIONAL}
	field {name: "items" number: 3 type: TYPE_STRING label: LABEL_REPEATED}
	field {name: "total" number: 4 type: TYPE_DOUBLE label: LABEL_OPTIONAL}
}`

func useTyped(client *geminga.Client, r *request) (object, error) {
	same := func(order Order) Order { return order }
	switch r.Format {
	case "json":
		return useSerde(client, r, jsonserde.For[Order](), r.Order, same)
	case "avro":
		return useSerde(client, r, avroserde.For[Order]("shop"), r.Order, same)
	case "protobuf":
		message := toProtobuf(r.Order)
		return useSerde(client, r, protoserde.Like(message), message, fromProtobuf)
	}
	panic(r.Format + " is no format")
}

func useSerde[T any](client *geminga.Client, r *request, serde geminga.Serde[T], toSend T, asOrder func(T) Order) (object, error) {
	typed, err := client.Typed(r.Topic, serde)
	if err != nil {
		return nil, err
	}
	if r.Op == "send_typed" {
		return sendTyped(typed, toSend, r)
	}
	options := &geminga.ConsumerOptions{Start: geminga.StartEarliest, Settings: geminga.Settings{Type: geminga.Shared}}
	consumer, err := client.Consumer(ctx, r.Topic, r.Subscription, options)
	if err != nil {
		return nil, err
	}
	running, stop := context.WithCancel(ctx)
	defer stop()
	orders := []Order{}
	err = consumer.Run(running, typed.Handler(func(_ context.Context, value T, _ *geminga.Received) error {
		order := asOrder(value)
		order.Items = append([]string{}, order.Items...) // shown as a list even if there are none
		if orders = append(orders, order); len(orders) >= r.Count {
			stop()
		}
		return nil
	}), &geminga.RunOptions{Concurrency: 1})
	return object{"orders": orders}, errors.Join(err, consumer.Close(ctx))
}

func sendTyped[T any](typed *geminga.Typed[T], value T, r *request) (object, error) {
	producer, err := typed.Producer(ctx, nil)
	if err != nil {
		return nil, err
	}
	var receipt object
	pending, err := producer.SendAsync(ctx, value, new(r.message()))
	if err == nil {
		receipt, err = showReceipt(pending)
	}
	return receipt, errors.Join(err, producer.Close(ctx))
}

func toProtobuf(order Order) *dynamicpb.Message {
	var described descriptorpb.FileDescriptorProto
	unparsed := prototext.Unmarshal([]byte(orderFile), &described)
	file, err := protodesc.NewFile(&described, nil)
	if err := errors.Join(unparsed, err); err != nil {
		log.Fatal(err)
	}
	m := dynamicpb.NewMessage(file.Messages().Get(0))
	field := m.Descriptor().Fields().ByName
	m.Set(field("id"), protoreflect.ValueOf(order.ID))
	m.Set(field("customer"), protoreflect.ValueOf(order.Customer))
	m.Set(field("total"), protoreflect.ValueOf(order.Total))
	for _, item := range order.Items {
		m.Mutable(field("items")).List().Append(protoreflect.ValueOf(item))
	}
	return m
}

func fromProtobuf(m *dynamicpb.Message) Order {
	field := m.Descriptor().Fields().ByName
	order := Order{ID: m.Get(field("id")).Int(), Customer: m.Get(field("customer")).String(), Total: m.Get(field("total")).Float()}
	items := m.Get(field("items")).List()
	for i := range items.Len() {
		order.Items = append(order.Items, items.Get(i).String())
	}
	return order
}
