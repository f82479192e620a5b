package geminga

import (
	"cmp"
	"context"
	"slices"
	"sync"

	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"
	"google.golang.org/protobuf/proto"

	pb "geminga.io/sdks/go/gemingav1"
)

// schemasCachedMax is the size at which the cache starts anew.
const schemasCachedMax = 1000

// rivalIDMax is the highest id that counts as a prefix beside a header. Many values begin with a higher one.
const rivalIDMax = 1<<17 - 1

const keyHeader, valueHeader = "__key_schema_id", "__value_schema_id"

// Schema is the text of a schema, its type, and the schemas that it refers to.
type Schema = pb.Schema

// SchemaReference names a registered schema that another one uses. Version 0 is the latest.
type SchemaReference = pb.SchemaReference

// AvroSchema returns an Avro schema.
func AvroSchema(text string, references ...*SchemaReference) *Schema {
	return &Schema{Type: pb.SchemaType_SCHEMA_TYPE_AVRO, Text: text, References: references}
}

// ProtobufSchema returns a Protobuf schema: the text of a .proto file, or its FileDescriptorProto in base64.
func ProtobufSchema(text string, references ...*SchemaReference) *Schema {
	return &Schema{Type: pb.SchemaType_SCHEMA_TYPE_PROTOBUF, Text: text, References: references}
}

// JSONSchema returns a JSON Schema.
func JSONSchema(text string, references ...*SchemaReference) *Schema {
	return &Schema{Type: pb.SchemaType_SCHEMA_TYPE_JSON, Text: text, References: references}
}

// Payload is a key or value for the application's decoder.
type Payload struct {
	// Schema is the one that it was written with. It is cached: do not change it.
	Schema *pb.RegisteredSchema
	// MessageIndexes are its message type for Protobuf, as in [NewSchemaWriter]; otherwise nil.
	MessageIndexes []uint32
	// Data is the encoded data, without a prefix.
	Data []byte
}

// Schemas is the schema registry of one namespace. The application encodes and decodes with a library of its choice; the SDK adds and
// removes the schema's id. A topic's subjects are TOPIC-key and TOPIC-value. Calls are retried until the client's open timeout.
type Schemas struct {
	client    *Client
	namespace string

	mu    sync.Mutex
	cache map[schemaName]*pb.RegisteredSchema
}

// Schemas returns the registry of tenant/namespace; "" is public/default. Keep the result, since it caches the schemas that it has read.
func (c *Client) Schemas(namespace string) *Schemas {
	return &Schemas{client: c, namespace: cmp.Or(namespace, "public/default"), cache: map[schemaName]*pb.RegisteredSchema{}}
}

func callRegistry[Reply any, P interface {
	*Reply
	proto.Message
}](ctx context.Context, s *Schemas, method string, request proto.Message) (*Reply, error) {
	reply := new(Reply)
	var headers metadata.MD
	if _, err := s.client.call(ctx, s.client.openTimeout, method, request, P(reply), grpc.Header(&headers)); err != nil {
		return nil, err
	}
	if version, ok := any(reply).(*pb.SchemaVersion); ok {
		s.client.pool.schemas.note(s.namespace, version, termOf(headers))
	}
	return reply, nil
}

// Writer registers a schema, and returns a writer that keeps its id. See [NewSchemaWriter] for message.
func (s *Schemas) Writer(ctx context.Context, subject string, schema *Schema, message ...uint32) (*SchemaWriter, error) {
	version, err := s.Register(ctx, subject, schema)
	if err != nil {
		return nil, err
	}
	return NewSchemaWriter(version.GetRegistered(), message...), nil
}

// Register adds a version to a subject, or returns the version that has this schema.
func (s *Schemas) Register(ctx context.Context, subject string, schema *Schema) (*pb.SchemaVersion, error) {
	request := &pb.RegisterSchemaRequest{Namespace: s.namespace, Subject: subject, Schema: schema}
	return callRegistry[pb.SchemaVersion](ctx, s, pb.Schemas_Register_FullMethodName, request)
}

// Find returns the version of a subject that has this schema. It registers nothing.
func (s *Schemas) Find(ctx context.Context, subject string, schema *Schema) (*pb.SchemaVersion, error) {
	request := &pb.FindSchemaRequest{Namespace: s.namespace, Subject: subject, Schema: schema}
	return callRegistry[pb.SchemaVersion](ctx, s, pb.Schemas_Find_FullMethodName, request)
}

// Check says whether a schema could be registered, and if not, which change breaks which reader.
func (s *Schemas) Check(ctx context.Context, subject string, schema *Schema) (*pb.CheckSchemaResponse, error) {
	request := &pb.CheckSchemaRequest{Namespace: s.namespace, Subject: subject, Schema: schema}
	return callRegistry[pb.CheckSchemaResponse](ctx, s, pb.Schemas_Check_FullMethodName, request)
}

// Version returns a version of a subject, even a deleted one; 0 is the latest that is not deleted.
func (s *Schemas) Version(ctx context.Context, subject string, version uint32) (*pb.SchemaVersion, error) {
	request := &pb.GetSchemaVersionRequest{Namespace: s.namespace, Subject: subject, Version: version, IncludeDeleted: version != 0}
	return callRegistry[pb.SchemaVersion](ctx, s, pb.Schemas_GetVersion_FullMethodName, request)
}

// Get returns the schema with this id. It is cached: do not change it.
func (s *Schemas) Get(ctx context.Context, id uint32) (*pb.RegisteredSchema, error) {
	return s.named(ctx, schemaName{id: id})
}

// ValueOf returns a message's value with its schema, which its header or else its prefix names; nil if it is null or names no schema.
func (s *Schemas) ValueOf(ctx context.Context, m *Message) (*Payload, error) {
	return s.payload(ctx, m, m.Value, valueHeader)
}

// KeyOf is ValueOf for the key.
func (s *Schemas) KeyOf(ctx context.Context, m *Message) (*Payload, error) {
	return s.payload(ctx, m, m.Key, keyHeader)
}

// framedPart returns the bytes that may name the schema of a key or value: the last header of this name, or else the data.
func framedPart(m *Message, data []byte, headerName string) (framed []byte, isHeader bool) {
	for _, header := range slices.Backward(m.Headers) {
		if header.Name == headerName {
			return header.Value, true
		}
	}
	return data, false
}

func (s *Schemas) payload(ctx context.Context, m *Message, data []byte, headerName string) (*Payload, error) {
	framed, isHeader := framedPart(m, data, headerName)
	if isHeader && headerName == valueHeader {
		isStale, err := s.prefixHolds(ctx, m, framed)
		if err != nil {
			return nil, err
		}
		if isStale {
			framed, isHeader = data, false
		}
	}
	name, rest, ok := cutSchemaName(framed, isHeader)
	if data == nil || !ok {
		return nil, nil
	}
	schema, err := s.named(ctx, name)
	if err != nil {
		return nil, err
	}
	payload := &Payload{Schema: schema, Data: data}
	if len(defaultIndexes(schema)) > 0 {
		if isHeader && len(rest) == 0 {
			rest = []byte{0}
		}
		if payload.MessageIndexes, rest, ok = cutMessageIndexes(rest); !ok {
			return nil, failure(ErrDamaged, "the message indexes of schema %d are malformed", schema.GetId())
		}
	}
	if !isHeader {
		payload.Data = rest
	}
	return payload, nil
}

// prefixHolds asks the server whether a processor has copied the header of a Pulsar message to an output with a prefix of its own.
func (s *Schemas) prefixHolds(ctx context.Context, m *Message, header []byte) (bool, error) {
	name, _, ok := cutSchemaName(m.Value, false)
	if !ok || name.id > rivalIDMax || !slices.ContainsFunc(m.Headers, func(h Header) bool { return h.Name == "pulsar-schema-version" }) {
		return false, nil
	}
	record := &pb.Record{Value: m.Value, MoreHeaders: []*pb.Header{{Name: valueHeader, Value: header}}}
	request := &pb.DecodeRequest{Topic: s.namespace + "/any", Records: []*pb.Record{record}}
	reply, err := callRegistry[pb.DecodeResponse](ctx, s, pb.Schemas_Decode_FullMethodName, request)
	return len(reply.GetRecords()) > 0 && reply.GetRecords()[0].GetValue().GetSchemaId() == name.id, err
}

func (s *Schemas) named(ctx context.Context, name schemaName) (*pb.RegisteredSchema, error) {
	s.mu.Lock()
	schema := s.cache[name]
	s.mu.Unlock()
	if schema != nil {
		return schema, nil
	}
	request := &pb.GetSchemaRequest{Namespace: s.namespace, Id: name.id, Guid: name.guid}
	schema, err := callRegistry[pb.RegisteredSchema](ctx, s, pb.Schemas_Get_FullMethodName, request)
	if err != nil {
		return nil, err
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if len(s.cache) >= schemasCachedMax {
		clear(s.cache)
	}
	s.cache[name] = schema
	return schema, nil
}
