package geminga

import (
	"fmt"

	"google.golang.org/protobuf/types/descriptorpb"

	pb "geminga.io/sdks/go/gemingav1"
)

// Serde joins a type, its schema and the library that encodes it. The packages jsonserde, avroserde and protoserde have one each;
// implement it for another library. Several goroutines use it at once.
type Serde[T any] interface {
	// Definition returns the schema to register before the first value is sent. [Client.Typed] calls it, and fails with its error.
	Definition() (SchemaDefinition, error)
	// Encode returns the bytes of a value, without a prefix.
	Encode(value T) ([]byte, error)
	// Decoder returns a decoder for the values of this schema, or with nil for those that name none. An error means that no such value
	// can be read. Either result is kept for later values.
	Decoder(written *WrittenSchema) (Decoder[T], error)
}

// Decoder decodes the values of one writer's schema. It gets them without their prefix, and may be called by several goroutines at once.
type Decoder[T any] func(data []byte) (T, error)

// SchemaDefinition is the schema of a [Serde].
type SchemaDefinition struct {
	Schema *Schema
	// Imports are registered first, in this order. A reference to the subject of one gets its version.
	Imports []SchemaImport
	// MessageIndexes select a Protobuf message type, as in [NewSchemaWriter].
	MessageIndexes []uint32
	// NeedsReferences and NeedsFile ask for these fields of a [WrittenSchema].
	NeedsReferences, NeedsFile bool
}

// SchemaImport is a schema that another one refers to.
type SchemaImport struct {
	Subject string
	Schema  *Schema
}

// WrittenSchema is the schema with which a value was written. Do not change it.
type WrittenSchema struct {
	Schema *pb.RegisteredSchema
	// References are the schemas that it refers to, also indirectly, each once and after its own references.
	References []*Schema
	// File is the descriptor of a Protobuf schema, and MessageIndexes select the value's type in it.
	File           *descriptorpb.FileDescriptorProto
	MessageIndexes []uint32
}

// HasType reports whether the schema has this type, such as "AVRO". Pulsar's "PULSAR_PROTOBUF_NATIVE" is also "PROTOBUF".
func (w *WrittenSchema) HasType(typeName string) bool {
	own := w.Schema.GetTypeName()
	return own == typeName || (own == "PULSAR_PROTOBUF_NATIVE" && typeName == "PROTOBUF")
}

// TextOf returns the text of the schema, and fails unless it has this type, as [WrittenSchema.HasType] reports.
func (w *WrittenSchema) TextOf(typeName string) (string, error) {
	if !w.HasType(typeName) {
		return "", fmt.Errorf("it is %s, not %s", w.Schema.GetTypeName(), typeName)
	}
	return w.Schema.GetSchema().GetText(), nil
}

// Optional makes a nil pointer stand for a null value (a tombstone). Without it, a null value cannot be decoded.
func Optional[T any](serde Serde[*T]) Serde[*T] { return optional[T]{serde} }

type optional[T any] struct{ Serde[*T] }

func (optional[T]) isNull(value *T) bool { return value == nil }

// nullable is a serde whose type's zero value is a null value.
type nullable[T any] interface{ isNull(T) bool }
