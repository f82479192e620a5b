// Package avroserde has typed values as Avro, by github.com/twmb/avro. A field's tag, such as `avro:"id"`, gives its name.
package avroserde

import (
	"errors"
	"fmt"

	"github.com/twmb/avro"

	geminga "geminga.io/sdks/go"
)

// For returns a serde with the schema of T, whose records are in this namespace; "" is none. The schema with which a value was written
// is resolved to this one.
func For[T any](namespace string) geminga.Serde[T] {
	schema, err := avro.SchemaFor[T](avro.WithNamespace(namespace))
	return serde[T]{schema, err}
}

// WithSchema is [For] with the text of a complete schema, such as that of an .avsc file. To be sent, T needs each of its fields.
func WithSchema[T any](text string) geminga.Serde[T] {
	schema, err := avro.Parse(text)
	return serde[T]{schema, err}
}

type serde[T any] struct {
	schema *avro.Schema
	err    error
}

func (s serde[T]) Definition() (geminga.SchemaDefinition, error) {
	if s.err != nil {
		return geminga.SchemaDefinition{}, s.err
	}
	return geminga.SchemaDefinition{Schema: geminga.AvroSchema(s.schema.String()), NeedsReferences: true}, nil
}

func (s serde[T]) Encode(value T) ([]byte, error) { return s.schema.Encode(&value) }

func (s serde[T]) Decoder(written *geminga.WrittenSchema) (geminga.Decoder[T], error) {
	writer, err := parse(written)
	if err != nil {
		return nil, err
	}
	resolved, err := avro.Resolve(writer, s.schema)
	if err != nil {
		return nil, err
	}
	return func(data []byte) (value T, _ error) {
		_, err := resolved.Decode(data, &value, avro.SkipUnknown())
		return value, err
	}, nil
}

func parse(written *geminga.WrittenSchema) (*avro.Schema, error) {
	if written == nil {
		return nil, errors.New("it names no schema, which Avro needs")
	}
	text, err := written.TextOf("AVRO")
	if err != nil {
		return nil, err
	}
	var named avro.SchemaCache
	for _, reference := range written.References {
		if _, err := named.Parse(reference.GetText()); err != nil {
			return nil, fmt.Errorf("a reference of its schema cannot be parsed: %w", err)
		}
	}
	schema, err := named.Parse(text)
	if err != nil {
		return nil, fmt.Errorf("its schema cannot be parsed: %w", err)
	}
	return schema, nil
}
