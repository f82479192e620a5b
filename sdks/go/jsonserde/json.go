// Package jsonserde has typed values as JSON, by encoding/json, with a schema from github.com/google/jsonschema-go.
package jsonserde

import (
	"encoding/json"
	jsonv2 "encoding/json/v2"
	"errors"
	"fmt"
	"reflect"

	"github.com/google/jsonschema-go/jsonschema"

	geminga "geminga.io/sdks/go"
)

// writing is as encoding/json, except that a nil slice or map is an empty one: other languages take no null for a list.
var writing = jsonv2.JoinOptions(json.DefaultOptionsV1(), jsonv2.FormatNilSliceAsNull(false), jsonv2.FormatNilMapAsNull(false))

// For returns a serde with the JSON Schema of T, in which a field is required unless its tag has omitempty or omitzero. A nil slice or
// map is written as an empty one.
//
// It also reads values that name no schema. It ignores unknown fields, and refuses a value without a required field unless that may be
// null, as a pointer or a slice may.
func For[T any]() geminga.Serde[T] {
	of := reflect.TypeFor[T]()
	for of.Kind() == reflect.Pointer {
		of = of.Elem()
	}
	schema, written, err := schemasOf(of)
	if err != nil {
		return serde[T]{err: fmt.Errorf("%w; give its schema to jsonserde.WithSchema", err)}
	}
	text, err := json.Marshal(written)
	return serde[T]{text: string(text), schema: schema, err: err}
}

// WithSchema is [For] with the text of a JSON Schema. Use it for a recursive type, or one with a MarshalJSON of its own.
func WithSchema[T any](text string) geminga.Serde[T] {
	schema := new(jsonschema.Schema)
	err := json.Unmarshal([]byte(text), schema)
	return serde[T]{text: text, schema: schema, err: err}
}

type serde[T any] struct {
	text   string
	schema *jsonschema.Schema
	err    error
}

func (s serde[T]) Definition() (geminga.SchemaDefinition, error) {
	return geminga.SchemaDefinition{Schema: geminga.JSONSchema(s.text)}, s.err
}

func (s serde[T]) Encode(value T) ([]byte, error) {
	data, err := jsonv2.Marshal(&value, writing)
	if err == nil && string(data) == "null" && !allowsNull(s.schema) {
		return nil, errors.New("it is nil; for a tombstone, use geminga.Optional")
	}
	return data, err
}

func (s serde[T]) Decoder(written *geminga.WrittenSchema) (geminga.Decoder[T], error) {
	// Pulsar's JSON and string types are JSON too.
	if written != nil && (written.HasType("AVRO") || written.HasType("PROTOBUF")) {
		return nil, fmt.Errorf("it is %s, not JSON", written.Schema.GetTypeName())
	}
	return func(data []byte) (value T, _ error) {
		if err := json.Unmarshal(data, &value); err != nil {
			return value, err
		}
		return value, checkRequired(s.schema, data)
	}, nil
}
