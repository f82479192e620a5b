// Package protoserde has typed values as Protobuf, by google.golang.org/protobuf.
package protoserde

import (
	"encoding/base64"
	"errors"
	"fmt"
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protodesc"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/types/descriptorpb"
	"google.golang.org/protobuf/types/dynamicpb"

	geminga "geminga.io/sdks/go"
)

// builtIn are the beginnings of the imports that a registry has built in.
var builtIn = []string{"google/protobuf/", "google/type/", "confluent/meta.proto", "confluent/type/"}

// For returns a serde for a generated message type, as in For[*shoppb.Order](). The schema is the file of that type, and each of its
// imports gets the subject of its path. It also reads values that name no schema, and refuses those of another message type.
func For[T proto.Message]() geminga.Serde[T] {
	var none T
	return Like(none)
}

// Like is [For] with the type of a message, which may be a dynamic one.
func Like[T proto.Message](example T) geminga.Serde[T] { return serde[T]{example} }

type serde[T proto.Message] struct{ example T }

func (s serde[T]) Definition() (definition geminga.SchemaDefinition, err error) {
	if any(s.example) == nil {
		return definition, errors.New("an interface has no descriptor: name a generated type, or use protoserde.Like")
	}
	if dynamic, isDynamic := any(s.example).(*dynamicpb.Message); isDynamic && dynamic == nil {
		return definition, errors.New("a dynamic message needs protoserde.Like")
	}
	message := s.example.ProtoReflect().Descriptor()
	for at := protoreflect.Descriptor(message); at.Parent() != nil; at = at.Parent() {
		definition.MessageIndexes = slices.Insert(definition.MessageIndexes, 0, uint32(at.Index()))
	}
	definition.NeedsFile = true
	schema, err := schemaOf(message.ParentFile(), &definition.Imports)
	definition.Schema = schema
	return definition, err
}

// schemaOf adds the file's imports, each once and after its own.
func schemaOf(file protoreflect.FileDescriptor, imports *[]geminga.SchemaImport) (*geminga.Schema, error) {
	encoded, err := proto.MarshalOptions{Deterministic: true}.Marshal(protodesc.ToFileDescriptorProto(file))
	if err != nil {
		return nil, err
	}
	schema := geminga.ProtobufSchema(base64.StdEncoding.EncodeToString(encoded))
	for i := range file.Imports().Len() {
		imported := file.Imports().Get(i).FileDescriptor
		path := imported.Path()
		if slices.ContainsFunc(builtIn, func(start string) bool { return strings.HasPrefix(path, start) }) {
			continue
		}
		if imported.IsPlaceholder() {
			return nil, fmt.Errorf("%s imports %s, which no package of this program has under that path", file.Path(), path)
		}
		if !slices.ContainsFunc(*imports, func(known geminga.SchemaImport) bool { return known.Subject == path }) {
			own, err := schemaOf(imported, imports)
			if err != nil {
				return nil, err
			}
			*imports = append(*imports, geminga.SchemaImport{Subject: path, Schema: own})
		}
		schema.References = append(schema.References, &geminga.SchemaReference{Name: path, Subject: path})
	}
	return schema, nil
}

func (s serde[T]) Encode(value T) ([]byte, error) {
	if any(value) == nil || !value.ProtoReflect().IsValid() {
		return nil, errors.New("it is nil; for a tombstone, use geminga.Optional")
	}
	if err := s.checkName(string(proto.MessageName(value))); err != nil {
		return nil, err
	}
	return proto.Marshal(value)
}

func (s serde[T]) Decoder(written *geminga.WrittenSchema) (geminga.Decoder[T], error) {
	if written != nil {
		if _, err := written.TextOf("PROTOBUF"); err != nil {
			return nil, err
		}
		name, isFound := nameAt(written.File, written.MessageIndexes)
		if !isFound {
			return nil, fmt.Errorf("its schema has no message at the indexes %v", written.MessageIndexes)
		}
		if err := s.checkName(name); err != nil {
			return nil, err
		}
	}
	of := s.example.ProtoReflect().Type()
	return func(data []byte) (T, error) {
		value := of.New().Interface().(T)
		return value, proto.Unmarshal(data, value)
	}, nil
}

func (s serde[T]) checkName(name string) error {
	if wanted := string(proto.MessageName(s.example)); name != wanted {
		return fmt.Errorf("its type is %s, not %s", name, wanted)
	}
	return nil
}

// nameAt returns the full name of the message type at these indexes.
func nameAt(file *descriptorpb.FileDescriptorProto, indexes []uint32) (string, bool) {
	isEntry := func(message *descriptorpb.DescriptorProto) bool { return message.GetOptions().GetMapEntry() }
	name, messages := protoreflect.FullName(file.GetPackage()), file.GetMessageType()
	for _, index := range indexes {
		// The entry of a map is a nested message in a descriptor, but not for a serializer that counts the messages of a text.
		if uint64(index) < uint64(len(messages)) && isEntry(messages[index]) {
			messages = slices.DeleteFunc(slices.Clone(messages), isEntry)
		}
		if uint64(index) >= uint64(len(messages)) {
			return "", false
		}
		name, messages = name.Append(protoreflect.Name(messages[index].GetName())), messages[index].GetNestedType()
	}
	return string(name), true
}
