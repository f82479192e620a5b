package geminga

import (
	"context"
	"slices"
	"strings"
	"sync"
	"sync/atomic"

	"google.golang.org/protobuf/proto"
)

// Typed sends and receives the values of one topic as T. Keep it, since it caches the id of its schema and its decoders.
type Typed[T any] struct {
	client         *Client
	topic, subject string
	serde          Serde[T]
	definition     SchemaDefinition
	// nullable is nil unless the serde is optional.
	nullable nullable[T]
	registry *Schemas

	writer atomic.Pointer[SchemaWriter]
	// registering has an item while a goroutine registers the schema.
	registering chan struct{}

	mu       sync.RWMutex
	decoders map[decoderKey]Decoder[T]
	// warnAt is the earliest time for the next warning that messages wait for the registry.
	warnAt instant
}

// Typed applies a serde to a topic. Its values have Confluent's prefix, and the first one that is encoded registers the schema under the
// subject TOPIC-value.
func (c *Client) Typed[T any](topic string, serde Serde[T]) (*Typed[T], error) {
	topic, err := fullTopic(topic)
	if err != nil {
		return nil, err
	}
	if serde == nil {
		return nil, refusal(ReasonInvalidRequest, "typed values need a serde, such as that of jsonserde.For")
	}
	definition, err := serde.Definition()
	if err != nil {
		return nil, refusal(ReasonInvalidRequest, "the serde has no schema: %v", err)
	}
	if definition.Schema == nil || slices.ContainsFunc(definition.Imports, func(i SchemaImport) bool { return i.Schema == nil }) {
		return nil, refusal(ReasonInvalidRequest, "the serde's definition has a nil schema")
	}
	namespace, name, _ := strings.CutLast(topic, "/")
	t := &Typed[T]{
		client: c, topic: topic, subject: name + "-value", serde: serde, definition: definition, registry: c.Schemas(namespace),
		registering: make(chan struct{}, 1), decoders: map[decoderKey]Decoder[T]{},
	}
	t.nullable, _ = serde.(nullable[T])
	return t, nil
}

// Encode returns a message with this value, for any call that takes one. It has the key, headers and all else of rest, which may be nil.
//
// It fails with [ReasonInvalidRequest] if the value does not fit its schema, or with the registry's error, such as
// [ReasonIncompatibleSchema].
func (t *Typed[T]) Encode(ctx context.Context, value T, rest *Message) (Message, error) {
	m := orZero(rest)
	m.Value = nil
	// A header that was copied from a received message would name the old value's schema, and readers prefer it to the prefix.
	if _, isNamed := m.Header(valueHeader); isNamed {
		m.Headers = slices.DeleteFunc(slices.Clone(m.Headers), func(h Header) bool { return h.Name == valueHeader })
	}
	if t.nullable != nil && t.nullable.isNull(value) {
		return m, nil
	}
	encoded, err := t.serde.Encode(value)
	if err != nil {
		return Message{}, refusal(ReasonInvalidRequest, "the value cannot be encoded: %v", err)
	}
	writer := t.writer.Load()
	if writer == nil {
		if writer, err = t.register(ctx); err != nil {
			return Message{}, err
		}
	}
	m.Value = writer.Frame(encoded)
	return m, nil
}

// register lets one goroutine at a time try. After a failure the next value tries again.
func (t *Typed[T]) register(ctx context.Context) (*SchemaWriter, error) {
	waiting, cancel := t.client.within(ctx, t.client.openTimeout)
	defer cancel()
	select {
	case t.registering <- struct{}{}:
		defer func() { <-t.registering }()
	case <-waiting.Done():
		return nil, t.client.blame(ctx, failure(ErrUnavailable, "the registry has not answered for the subject %s", t.subject))
	}
	if writer := t.writer.Load(); writer != nil {
		return writer, nil
	}
	versions := map[string]uint32{}
	for _, imported := range t.definition.Imports {
		registered, err := t.registry.Register(ctx, imported.Subject, pinned(imported.Schema, versions))
		if err != nil {
			return nil, err
		}
		versions[imported.Subject] = registered.Version
	}
	writer, err := t.registry.Writer(ctx, t.subject, pinned(t.definition.Schema, versions), t.definition.MessageIndexes...)
	t.writer.Store(writer)
	return writer, err
}

// pinned returns a schema whose references name these versions of their subjects.
func pinned(schema *Schema, versions map[string]uint32) *Schema {
	schema = proto.CloneOf(schema)
	for _, reference := range schema.References {
		if version, isImport := versions[reference.Subject]; isImport {
			reference.Version = version
		}
	}
	return schema
}
