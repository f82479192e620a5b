package geminga

import (
	"cmp"
	"context"
	"log/slog"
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
// them again, with their ids, before it publishes in another term (SB8). Only a paired cluster names a term.
type heldSchemas struct {
	log *slog.Logger
	// versions maps a heldKey to its heldSchema.
	versions sync.Map
}

type heldKey struct {
	namespace, subject string
	id                 uint32
}

// heldSchema is a version's registration, and the last term that had it.
type heldSchema struct {
	request *pb.RegisterSchemaRequest
	term    string
}

func termOf(headers metadata.MD) string { return strings.Join(headers.Get("geminga-term"), "") }

func (h *heldSchemas) note(namespace string, version *pb.SchemaVersion, term string) {
	if term != "" && !version.Deleted {
		id, schema := version.Registered.GetId(), proto.CloneOf(version.Registered.GetSchema())
		h.put(&pb.RegisterSchemaRequest{Namespace: namespace, Subject: version.Subject, Schema: schema, Id: id}, term)
	}
}

func (h *heldSchemas) put(request *pb.RegisterSchemaRequest, term string) {
	h.versions.Store(heldKey{request.Namespace, request.Subject, request.Id}, heldSchema{request, term})
}

// unconfirmed returns those of the topic's namespace by id, so a schema follows those that it refers to.
func (h *heldSchemas) unconfirmed(topic, term string) (found []*pb.RegisterSchemaRequest) {
	for _, value := range h.versions.Range {
		if one := value.(heldSchema); one.term != term && strings.HasPrefix(topic, one.request.Namespace+"/") {
			found = append(found, one.request)
		}
	}
	slices.SortFunc(found, func(a, b *pb.RegisterSchemaRequest) int { return cmp.Compare(a.Id, b.Id) })
	return found
}

// confirmSchemas precedes every call, and acts if that publishes. The caller retries.
func (p *pool) confirmSchemas(ctx context.Context, request proto.Message) *Error {
	var topic string
	switch call := request.(type) {
	case *pb.PrepareHalfRequest:
		topic = call.Topic
	case *pb.RequestCall:
		topic = call.Topic
	case *pb.SendRequest:
		topic = call.Topic
	}
	if topic == "" || len(p.schemas.unconfirmed(topic, "")) == 0 {
		return nil
	}
	var headers metadata.MD
	if _, err := p.invoke(ctx, "/grpc.health.v1.Health/Check", new(emptypb.Empty), new(emptypb.Empty), grpc.Header(&headers)); err != nil {
		return err
	}
	return p.confirmSchemasIn(ctx, topic, termOf(headers))
}

func (p *pool) confirmSchemasIn(ctx context.Context, topic, term string) *Error {
	if term == "" {
		return nil
	}
	for _, request := range p.schemas.unconfirmed(topic, term) {
		var headers metadata.MD
		switch _, err := p.invoke(ctx, pb.Schemas_Register_FullMethodName, request, new(pb.SchemaVersion), grpc.Header(&headers)); {
		case err == nil && termOf(headers) == term:
		case err == nil:
			return failure(ErrUnavailable, "the cluster is changing sides")
		case err.Kind == ErrRefused && err.Retry == RetryNever && err.Reason != ReasonUnauthenticated:
			// The application may no longer use it, so its messages are not held back.
			p.schemas.log.Warn("this cluster refuses a schema's id: import it if messages use it", "subject", request.Subject, "id", request.Id, "error", err)
		default:
			return failure(ErrUnavailable, "schema %d is not confirmed: %s", request.Id, err.words())
		}
		p.schemas.put(request, term)
	}
	return nil
}
