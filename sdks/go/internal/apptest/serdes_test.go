package apptest

import (
	"encoding/json"
	"strings"
	"testing"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/descriptorpb"
	"google.golang.org/protobuf/types/dynamicpb"

	geminga "geminga.io/sdks/go"
	"geminga.io/sdks/go/adminv1"
	"geminga.io/sdks/go/avroserde"
	"geminga.io/sdks/go/gemingav1"
	"geminga.io/sdks/go/jsonserde"
	"geminga.io/sdks/go/protoserde"
)

func TestJSONMatchesItsSchemaAndNeedsTheRequiredFields(t *testing.T) {
	ctx, client := served(t)
	type Cart struct {
		Orders []Order         `json:"orders"`
		Note   string          `json:"note,omitempty"`
		Photo  []byte          `json:"photo"`
		Extra  json.RawMessage `json:"extra"`
		Counts map[string]int  `json:"counts"`
	}
	carts := must(client.Typed("t", jsonserde.For[Cart]()))
	producer := must(carts.Producer(ctx, nil))
	full := &gemingav1.Policies{SchemaValidation: gemingav1.SchemaValidation_SCHEMA_VALIDATION_PAYLOAD.Enum()}
	must(client.Admin().SetPolicies(ctx, producer.Untyped().Topic(), full))
	must(must(carts.Producer(ctx, nil)).Send(ctx, Cart{Photo: []byte{1, 2}, Extra: []byte(`{"a":1}`)}, nil))

	decode := func(text string) (Cart, error) { return carts.Decode(ctx, &geminga.Message{Value: []byte(text)}) }
	want(t, must(decode(`{"new": [{}], "counts": {}, "Orders": [{"ID": 1, "customer": "c"}]}`)).Orders, []Order{{ID: 1, Customer: "c"}})
	for text, cause := range map[string]string{
		`null`: "it is null", `{}`: `"counts" is missing`, `{"counts": {}} 1`: "invalid character", ``: "unexpected end",
		`{"counts": {}, "orders": [{"id": null, "customer": "c"}]}`: `"id" is missing`,
	} {
		wantError(t, errorOf(decode(text)), geminga.ErrUndecodable, cause)
	}
	avro := must(must(client.Typed("other", avroserde.For[Order](""))).Encode(ctx, Order{}, nil))
	wantError(t, errorOf(carts.Decode(ctx, &avro)), geminga.ErrUndecodable, "it is AVRO, not JSON")

	type Tree struct{ Children []Tree }
	wantError(t, errorOf(client.Typed("trees", jsonserde.For[Tree]())), geminga.ReasonInvalidRequest, "jsonserde.WithSchema")
	trees := must(client.Typed("trees", jsonserde.WithSchema[Tree](`{"type": "object"}`)))
	want(t, len(must(trees.Decode(ctx, new(must(trees.Encode(ctx, Tree{make([]Tree, 2)}, nil))))).Children), 2)
}

func TestAJSONSchemaAllowsNullOnlyWhereItIsWritten(t *testing.T) {
	type Shelf struct {
		Rows   [][]string
		Spare  *[]string
		Photo  []byte
		hidden []chan int
	}
	serde := jsonserde.For[Shelf]()
	want(t, string(must(serde.Encode(Shelf{Rows: [][]string{nil}, hidden: nil}))), `{"Rows":[[]],"Spare":null,"Photo":""}`)
	text := must(serde.Definition()).Schema.GetText()
	want(t, strings.Count(text, `"null"`), 1)
	want(t, strings.Contains(text, `"Spare":{"type":["null","array"]`), true)
}

func TestAvroResolvesTheWritersSchemaWithItsReferences(t *testing.T) {
	ctx, client := served(t)
	orders := must(client.Typed("t", geminga.Optional(avroserde.For[*Order]("shop"))))
	order := &Order{ID: 1 << 60, Customer: "c", Items: []string{"tea"}}
	m := must(orders.Encode(ctx, order, nil))
	want(t, must(orders.Decode(ctx, &m)), order)
	wantError(t, errorOf(orders.Decode(ctx, &geminga.Message{Value: m.Value[:len(m.Value)-2]})), geminga.ErrUndecodable, "")
	wantError(t, errorOf(orders.Decode(ctx, &geminga.Message{Value: m.Value[5:]})), geminga.ErrUndecodable, "names no schema")
	wantError(t, errorOf(must(client.Typed("t", avroserde.For[*Order]("shop"))).Encode(ctx, nil, nil)), geminga.ReasonInvalidRequest, "")

	registry := client.Schemas("")
	must(registry.Register(ctx, "city", geminga.AvroSchema(`{"type": "enum", "name": "shop.City", "symbols": ["OSLO", "ROME"]}`)))
	must(registry.Register(ctx, "address", geminga.AvroSchema(`{"type": "record", "name": "shop.Address", "fields": [{"name": "city", "type": "shop.City"}]}`,
		&geminga.SchemaReference{Name: "shop.City", Subject: "city"})))
	old := must(registry.Writer(ctx, "old", geminga.AvroSchema(`{"type": "record", "name": "shop.Parcel", "fields": [
		{"name": "to", "type": "shop.Address"}, {"name": "number", "type": "int"}, {"name": "from", "type": "shop.City"}]}`,
		&geminga.SchemaReference{Name: "shop.Address", Subject: "address"}, &geminga.SchemaReference{Name: "shop.City", Subject: "city"})))
	type Parcel struct {
		ID      int64  `avro:"id,alias=number"`
		Carrier string `avro:"carrier,default=post"`
	}
	parcels, data := must(client.Typed("t", avroserde.For[Parcel]("shop"))), []byte{2, 14, 0}
	want(t, must(parcels.Decode(ctx, &geminga.Message{Value: old.Frame(data)})), Parcel{7, "post"})
	inHeader := geminga.Message{Value: data, Headers: []geminga.Header{{Name: "__value_schema_id", Value: must(registry.Get(ctx, old.ID())).Header}}}
	want(t, must(parcels.Decode(ctx, &inHeader)), Parcel{7, "post"})
	wantError(t, errorOf(parcels.Decode(ctx, &m)), geminga.ErrUndecodable, "Order")
	wantError(t, errorOf(client.Typed("t", avroserde.WithSchema[Parcel](`{"type": "nothing"}`))), geminga.ReasonInvalidRequest, "nothing")
}

func TestProtobufRegistersImportsAndRefusesAnotherMessageType(t *testing.T) {
	ctx, client := served(t)
	registry, tenants := client.Schemas(""), must(client.Typed("t", protoserde.For[*adminv1.Tenant]()))
	m := must(tenants.Encode(ctx, &adminv1.Tenant{Name: "shop"}, nil))
	want(t, must(tenants.Decode(ctx, &m)).Name, "shop")
	want(t, must(registry.Version(ctx, "geminga/v1/common.proto", 0)).Version, 1)
	want(t, must(tenants.Decode(ctx, encoded(ctx, client, protoserde.For[*adminv1.Tenant](), new(adminv1.Tenant)))).Name, "")
	want(t, must(tenants.Decode(ctx, &geminga.Message{Value: must(proto.Marshal(&adminv1.Tenant{Name: "bare"}))})).Name, "bare")
	other := encoded(ctx, client, protoserde.For[*adminv1.Namespace](), &adminv1.Namespace{Name: "shop"})
	wantError(t, errorOf(tenants.Decode(ctx, other)), geminga.ErrUndecodable, "its type is geminga.admin.v1.Namespace, not geminga.admin.v1.Tenant")
	wantError(t, errorOf(tenants.Encode(ctx, nil, nil)), geminga.ReasonInvalidRequest, "geminga.Optional")

	// A serializer that reads the text does not count the map's entry.
	text := geminga.ProtobufSchema(`syntax = "proto3"; package google.protobuf;
		message First {} message DescriptorProto { map<string, string> m = 1; message ReservedRange { int32 start = 1; } }`)
	nested := must(client.Typed("t", protoserde.For[*descriptorpb.DescriptorProto_ReservedRange]()))
	at := func(indexes ...uint32) *geminga.Message {
		return &geminga.Message{Value: must(registry.Writer(ctx, "text", text, indexes...)).Frame([]byte{8, 5})}
	}
	want(t, must(nested.Decode(ctx, at(1, 0))).GetStart(), 5)
	wantError(t, errorOf(nested.Decode(ctx, at(0))), geminga.ErrUndecodable, "its type is google.protobuf.First")
	wantError(t, errorOf(nested.Decode(ctx, at(1, 9))), geminga.ErrUndecodable, "no message at the indexes [1 9]")
	want(t, must(protoserde.For[*descriptorpb.DescriptorProto_ReservedRange]().Definition()).MessageIndexes, []uint32{2, 1})

	wantError(t, errorOf(client.Typed("t", protoserde.For[proto.Message]())), geminga.ReasonInvalidRequest, "protoserde.Like")
	wantError(t, errorOf(client.Typed("t", protoserde.For[*dynamicpb.Message]())), geminga.ReasonInvalidRequest, "protoserde.Like")
}
