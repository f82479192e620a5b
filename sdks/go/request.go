package geminga

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"regexp"
	"slices"
	"strings"
	"time"

	pb "geminga.io/sdks/go/gemingav1"
)

const (
	headerReplyTo       = "reply-to"
	headerCorrelationID = "correlation-id"
	requestTimeout      = 30 * time.Second
	requestTimeoutMax   = time.Hour
	// answerMargin: the broker ends a request at its timeout. If it is silent for this much longer, the client does.
	answerMargin = 2 * time.Second
)

// inboxAddress matches an optional namespace, and the name of an inbox behind any prefix.
var inboxAddress = regexp.MustCompile(`^([^/]+/[^/]+/)?[^/]*(inbox~[0-9a-f]{32}~[0-9a-f]{32})$`)

// Request publishes a message to an existing topic, and returns the first reply of a consumer ([Received.Reply]). The message expires
// after the timeout, which is at most an hour; zero is 30 s. An earlier deadline of ctx shortens it.
//
// It fails with [ReasonNoReply] after the timeout, and with [ErrIndeterminate] at once if ctx, the connection or the broker ends. After
// both, a consumer may have processed the request.
func (c *Client) Request(ctx context.Context, topic string, m Message, timeout time.Duration) (*Message, error) {
	return c.RequestWith(ctx, topic, m, &RequestOptions{Timeout: timeout})
}

// RequestOptions are the settings of [Client.RequestWith].
type RequestOptions struct {
	// Timeout is at most an hour. Default 30 s.
	Timeout time.Duration
	// NeedsSubscription fails the request at once with [ReasonSubscriptionNotFound] if the topic has no subscription. Leave it unset if
	// a reader replies. Brokers before feature level 17 ignore it.
	NeedsSubscription bool
}

// RequestWith is [Client.Request] with options.
func (c *Client) RequestWith(ctx context.Context, topic string, m Message, options *RequestOptions) (*Message, error) {
	o := orZero(options)
	timeout := o.Timeout
	topic, err := fullTopic(topic)
	if err != nil {
		return nil, err
	}
	if timeout < 0 || timeout > requestTimeoutMax {
		return nil, refusal(ReasonInvalidRequest, "the timeout is %v: expected 0 to %v", timeout, requestTimeoutMax)
	}
	timeout = cmp.Or(timeout, requestTimeout)
	call := &pb.RequestCall{Topic: topic, NeedsSubscription: o.NeedsSubscription}
	if call.Message, err = singleMessage(ctx, m); err != nil {
		return nil, err
	}
	retrying, stop := c.within(ctx, timeout)
	defer stop()
	calling, cancel := c.within(ctx, timeout+answerMargin)
	defer cancel()
	deadline, _ := retrying.Deadline()
	var reply pb.RequestReply
	var final *Error
	// It is repeated only while it was certainly not published.
	failed := retry(retrying, func() *Error {
		call.TimeoutMs = max(toMillis(time.Until(deadline)), 1)
		reached, err := c.pool.invoke(calling, pb.Messages_Request_FullMethodName, call, &reply)
		switch {
		case err == nil:
		case err.isUnknownCall:
			final = refusal(ReasonInvalidRequest, "the server does not support requests: upgrade it to feature level 14")
		case err.Reason == ReasonNoReply, err.Reason == ReasonSubscriptionNotFound:
			final = err
		case err.Details["not_sent"] != "":
			return failure(ErrNotSent, "%s", err.words())
		case err.Retry == RetryNever, err.Kind == ErrRefused && err.Retry == RetrySafe, err.Kind == ErrUnavailable && !reached:
			return err
		default:
			final = failure(ErrIndeterminate, "the request may have been published: %s", err.words())
		}
		return nil
	})
	if failed = cmp.Or(final, failed); failed != nil {
		return nil, c.blame(ctx, failed)
	}
	return fromSingleMessage(reply.GetMessage()), nil
}

// Reply sends the reply to a request ([Client.Request]). It returns false if nobody waits for it any more, and does not settle the message.
func (m *Received) Reply(ctx context.Context, reply Message) (bool, error) {
	if m.recorded != nil {
		return recordReply(ctx, m.recorded, reply)
	}
	if m.source == nil { // made by hand
		return false, notHeld()
	}
	return m.source.feed.life.client.reply(ctx, m.source.feed.topic, &m.Message, reply)
}

// Reply is as [Received.Reply].
func (m *Pulled) Reply(ctx context.Context, reply Message) (bool, error) {
	if m.from == nil { // made by hand
		return false, notHeld()
	}
	return m.from.client.reply(ctx, m.from.topic, &m.Message, reply)
}

// reply sends only to an inbox: otherwise a requester could use the replier's grants to publish to any topic.
func (c *Client) reply(ctx context.Context, topic string, request *Message, reply Message) (bool, error) {
	to, _ := request.Header(headerReplyTo)
	address := inboxAddress.FindStringSubmatch(string(to))
	if address == nil {
		return false, refusal(ReasonInvalidRequest, "the header reply-to has no address of an inbox: publish the reply to the queue it names")
	}
	if id, given := request.Header(headerCorrelationID); given {
		others := slices.DeleteFunc(slices.Clone(reply.Headers), func(h Header) bool { return h.Name == headerCorrelationID })
		reply.Headers = append(others, Header{headerCorrelationID, id})
	}
	message, err := singleMessage(ctx, reply)
	if err != nil {
		return false, err
	}
	namespace := cmp.Or(address[1], topic[:strings.LastIndexByte(topic, '/')+1])
	call := &pb.SendRequest{Topic: namespace + address[2], Messages: []*pb.Message{message}}
	_, err = c.call(ctx, c.openTimeout, pb.Messages_Send_FullMethodName, call, new(pb.SendResponse))
	if errors.Is(err, ReasonInboxGone) {
		return false, nil
	}
	return err == nil, err
}

// singleMessage is a message as the service Messages takes it.
func singleMessage(ctx context.Context, m Message) (*pb.Message, error) {
	putTrace(ctx, &m)
	if err := checkMessage(&m, recordLen(&m)); err != nil {
		return nil, err
	}
	message := &pb.Message{Key: m.Key, Value: m.Value, Headers: map[string]string{}}
	headerFields(m.Headers, func(h Header, inMap bool) {
		if inMap {
			message.Headers[h.Name] = string(h.Value)
		} else {
			message.OtherHeaders = append(message.OtherHeaders, &pb.Header{Name: h.Name, Value: h.Value})
		}
	})
	if !m.EventTime.IsZero() {
		message.EventTimeMs = new(epochMillis(m.EventTime))
	}
	if !m.DeliverAt.IsZero() {
		message.DeliverAtMs = new(epochMillis(m.DeliverAt))
	}
	if m.Priority > 0 {
		message.Priority = new(uint32(m.Priority))
	}
	if m.TTL != 0 {
		message.TtlMs = new(longMillis(m.TTL))
	}
	return message, nil
}

func fromSingleMessage(message *pb.Message) *Message {
	m := &Message{Key: message.GetKey(), Value: message.GetValue(), Priority: uint8(message.GetPriority())}
	for _, name := range slices.Sorted(maps.Keys(message.GetHeaders())) {
		m.Headers = append(m.Headers, Header{name, []byte(message.Headers[name])})
	}
	for _, h := range message.GetOtherHeaders() {
		m.Headers = append(m.Headers, Header{h.Name, h.Value})
	}
	if message != nil && message.EventTimeMs != nil {
		m.EventTime = fromEpochMillis(*message.EventTimeMs)
	}
	if at := message.GetDeliverAtMs(); at > 0 {
		m.DeliverAt = fromEpochMillis(at)
	}
	if message != nil && message.TtlMs != nil {
		m.TTL = ttlOf(*message.TtlMs)
	}
	return m
}
