package geminga

import (
	"context"
	"encoding/base64"
	"encoding/binary"
	"errors"
	"fmt"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/descriptorpb"

	pb "geminga.io/sdks/go/gemingav1"
)

// decoderKey is the id of a writer's schema with its message indexes; zero for values that name no schema.
type decoderKey struct {
	id      uint32
	indexes string
}

// Decode returns the value of a consumer's or a reader's message, and settles nothing.
//
// [ErrUndecodable] means that the value is at fault, and that another attempt would fail too: reject the message. Any other error is
// that of the registry, which has not given the schema within the client's open timeout. The value may be good, so try again later.
func (t *Typed[T]) Decode(ctx context.Context, m *Message) (value T, _ error) {
	if m.Value == nil {
		if t.nullable != nil {
			return value, nil
		}
		return value, undecodable("it is null (a tombstone)")
	}
	payload, err := t.registry.ValueOf(ctx, m)
	if err != nil {
		return value, ofRegistry(err)
	}
	decoder, err := t.decoderOf(ctx, payload)
	if err != nil {
		return value, ofRegistry(err)
	}
	data := m.Value
	if payload != nil {
		data = payload.Data
	}
	decoded, err := guarded(func() (T, error) { return decoder(data) })
	if err != nil {
		return value, undecodable(err.Error())
	}
	return decoded, nil
}

func undecodable(cause string) *Error {
	return failure(ErrUndecodable, "the value cannot be decoded: %s", cause)
}

// ofRegistry blames the value if it names a schema that does not exist, or names it wrongly.
func ofRegistry(err error) error {
	switch failed := asError(err); {
	case failed.Kind == ErrDamaged:
		return undecodable(failed.Message)
	case failed.Reason == ReasonSchemaNotFound || failed.Reason == ReasonSubjectNotFound:
		return undecodable(failed.words())
	}
	return err
}

// guarded makes an error of a library's panic, which would otherwise fail the whole batch.
func guarded[T any](call func() (T, error)) (result T, err error) {
	defer func() {
		if panicked := recover(); panicked != nil {
			err = fmt.Errorf("panic: %v", panicked)
		}
	}()
	return call()
}

// decoderOf fails with the registry's error. A nil payload names no schema.
func (t *Typed[T]) decoderOf(ctx context.Context, payload *Payload) (Decoder[T], error) {
	var key decoderKey
	if payload != nil {
		var indexes []byte
		for _, index := range payload.MessageIndexes {
			indexes = binary.AppendUvarint(indexes, uint64(index))
		}
		key = decoderKey{payload.Schema.GetId(), string(indexes)}
	}
	t.mu.RLock()
	decoder := t.decoders[key]
	t.mu.RUnlock()
	if decoder != nil {
		return decoder, nil
	}
	written, err := t.written(ctx, payload)
	if err != nil {
		return nil, err
	}
	decoder, refused := guarded(func() (Decoder[T], error) { return t.serde.Decoder(written) })
	if refused != nil {
		decoder = func([]byte) (none T, _ error) { return none, refused }
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	if len(t.decoders) >= schemasCachedMax {
		clear(t.decoders)
	}
	t.decoders[key] = decoder
	return decoder, nil
}

func (t *Typed[T]) written(ctx context.Context, payload *Payload) (written *WrittenSchema, err error) {
	if payload == nil {
		return nil, nil
	}
	written = &WrittenSchema{Schema: payload.Schema, MessageIndexes: payload.MessageIndexes}
	schema := payload.Schema.GetSchema()
	if t.definition.NeedsReferences {
		if written.References, err = t.registry.referencesOf(ctx, schema, map[uint32]bool{}); err != nil {
			return nil, err
		}
	}
	if t.definition.NeedsFile && schema.GetType() == pb.SchemaType_SCHEMA_TYPE_PROTOBUF {
		written.File, err = t.registry.fileOf(ctx, payload.Schema.GetId())
	}
	return written, err
}

// referencesOf leaves out the schemas with these ids, and adds the ids of those that it returns.
func (s *Schemas) referencesOf(ctx context.Context, schema *Schema, known map[uint32]bool) (all []*Schema, _ error) {
	for _, reference := range schema.GetReferences() {
		version, err := s.Version(ctx, reference.Subject, reference.Version)
		if err != nil {
			return nil, err
		}
		if found := version.GetRegistered(); !known[found.GetId()] {
			known[found.GetId()] = true
			indirect, err := s.referencesOf(ctx, found.GetSchema(), known)
			if err != nil {
				return nil, err
			}
			all = append(append(all, indirect...), found.GetSchema())
		}
	}
	return all, nil
}

// fileOf lets the registry compile a Protobuf schema.
func (s *Schemas) fileOf(ctx context.Context, id uint32) (*descriptorpb.FileDescriptorProto, error) {
	request := &pb.GetSchemaRequest{Namespace: s.namespace, Id: id, Form: pb.SchemaForm_SCHEMA_FORM_SERIALIZED}
	registered, err := callRegistry[pb.RegisteredSchema](ctx, s, pb.Schemas_Get_FullMethodName, request)
	if err != nil {
		return nil, err
	}
	file := new(descriptorpb.FileDescriptorProto)
	encoded, err := base64.StdEncoding.DecodeString(registered.GetSchema().GetText())
	if err = errors.Join(err, proto.Unmarshal(encoded, file)); err != nil {
		return nil, failure(ErrUnavailable, "the registry's descriptor of schema %d cannot be parsed: %v", id, err)
	}
	return file, nil
}
