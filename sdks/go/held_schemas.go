package geminga

import (
	"cmp"
	"context"
	"slices"
	"strings"
	"sync"

	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/emptypb"

	pb "geminga.io/sdks/go/gemingav1"
)

// heldSchemas are the versions whose ids an application may put into messages. A forced promotion can lose them, so a client registers
// them again, with their ids, before it publishes in another term (SB8). Only a paired cluster names a term. If the cluster lacks one
// and refuses it, the messages that name it fail.
type heldSchemas struct {
	// versions maps a heldKey to its heldSchema.
	versions sync.Map
	// lost maps a lostKey to its lostSchema.
	lost sync.Map
}

type lostKey struct {
	namespace string
	name      schemaName
}

type lostSchema struct {
	held heldSchema
	why  string
}

// askAgain is the term of no cluster.
const askAgain = "?"

type heldKey struct {
	namespace, subject string
	id                 uint32
}

// heldSchema is a version's registration, and the last term that has answered for it.
type heldSchema struct {
	request *pb.RegisterSchemaRequest
	names   []schemaName
	term    string
}

func termOf(headers metadata.MD) string { return strings.Join(headers.Get("geminga-term"), "") }

func (h *heldSchemas) note(namespace string, version *pb.SchemaVersion, term string) {
	id := version.Registered.GetId()
	names := []schemaName{{id: id}, {guid: version.Registered.GetGuid()}}
	for _, name := range names {
		h.lost.Delete(lostKey{namespace, name})
	}
	if term != "" && !version.Deleted {
		schema := proto.CloneOf(version.Registered.GetSchema())
		request := &pb.RegisterSchemaRequest{Namespace: namespace, Subject: version.Subject, Schema: schema, Id: id}
		h.put(heldSchema{request: request, names: names}, term)
	}
}

func (h *heldSchemas) put(one heldSchema, term string) {
	one.term = term
	h.versions.Store(heldKey{one.request.Namespace, one.request.Subject, one.request.Id}, one)
}

// unconfirmed returns those of the topic's namespace by id, so a schema follows those that it refers to.
func (h *heldSchemas) unconfirmed(topic, term string) (found []heldSchema) {
	for _, value := range h.versions.Range {
		if one := value.(heldSchema); one.term != term && strings.HasPrefix(topic, one.request.Namespace+"/") {
			found = append(found, one)
		}
	}
	slices.SortFunc(found, func(a, b heldSchema) int {
		return cmp.Or(cmp.Compare(a.request.Id, b.request.Id), cmp.Compare(a.request.Subject, b.request.Subject))
	})
	return found
}

func (h *heldSchemas) hasLost() bool {
	for range h.lost.Range {
		return true
	}
	return false
}

// refuse returns the error of a message that names a lost schema. The next call or stream then asks the cluster again.
func (h *heldSchemas) refuse(topic string, m *Message) *Error {
	namespace := topic[:max(strings.LastIndexByte(topic, '/'), 0)]
	for header, data := range map[string][]byte{keyHeader: m.Key, valueHeader: m.Value} {
		name, _, isNamed := cutSchemaName(framedPart(m, data, header))
		if found, isLost := h.lost.Load(lostKey{namespace, name}); isLost && isNamed && data != nil {
			for _, other := range h.lost.Range { // all of them, since it may refer to the others
				h.put(other.(lostSchema).held, askAgain)
			}
			one := found.(lostSchema)
			return refusal(ReasonSchemaNotFound, "the message names schema %d of the subject %s, which this cluster lacks and refuses (%s): "+
				"remove that cause or import the schema, then get a new writer", one.held.request.Id, one.held.request.Subject, one.why)
		}
	}
	return nil
}

// confirmSchemas precedes every call, and acts if that publishes. The caller retries.
func (p *pool) confirmSchemas(ctx context.Context, request proto.Message) *Error {
	var topic string
	var message *pb.Message
	switch call := request.(type) {
	case *pb.PrepareHalfRequest:
		topic, message = call.Topic, call.Message
	case *pb.RequestCall:
		topic, message = call.Topic, call.Message
	case *pb.SendRequest:
		topic, message = call.Topic, call.Messages[0] // a reply
	}
	if topic == "" || len(p.schemas.unconfirmed(topic, "")) == 0 {
		return nil
	}
	var headers metadata.MD
	if _, err := p.invoke(ctx, "/grpc.health.v1.Health/Check", new(emptypb.Empty), new(emptypb.Empty), grpc.Header(&headers)); err != nil {
		return err
	}
	if err := p.confirmSchemasIn(ctx, topic, termOf(headers)); err != nil || !p.schemas.hasLost() {
		return err
	}
	return p.schemas.refuse(topic, fromSingleMessage(message))
}

func (p *pool) confirmSchemasIn(ctx context.Context, topic, term string) *Error {
	if term == "" {
		return nil
	}
	for _, one := range p.schemas.unconfirmed(topic, term) {
		refused, err := p.refusalIn(ctx, one.request.Id, term, pb.Schemas_Register_FullMethodName, one.request)
		if err != nil {
			return err
		}
		for _, name := range one.names {
			var missing *Error
			if refused != nil { // the cluster may have a schema that this client may not register
				get := &pb.GetSchemaRequest{Namespace: one.request.Namespace, Id: name.id, Guid: name.guid}
				if missing, err = p.refusalIn(ctx, one.request.Id, term, pb.Schemas_Get_FullMethodName, get); err != nil {
					return err
				}
			}
			if key := (lostKey{one.request.Namespace, name}); missing != nil {
				p.schemas.lost.Store(key, lostSchema{one, refused.words()})
			} else {
				p.schemas.lost.Delete(key)
			}
		}
		p.schemas.put(one, term)
	}
	return nil
}

// refusalIn returns the registry's final refusal, or nil if it agrees. It fails if the call is to be repeated.
func (p *pool) refusalIn(ctx context.Context, id uint32, term, method string, request proto.Message) (refused, failed *Error) {
	var headers metadata.MD
	switch _, err := p.invoke(ctx, method, request, new(emptypb.Empty), grpc.Header(&headers)); {
	case err == nil && termOf(headers) == term:
		return nil, nil
	case err == nil:
		return nil, failure(ErrUnavailable, "the cluster is changing sides")
	case err.Kind == ErrRefused && err.Retry == RetryNever && err.Reason != ReasonUnauthenticated:
		return err, nil
	default:
		return nil, failure(ErrUnavailable, "schema %d is not confirmed: %s", id, err.words())
	}
}
