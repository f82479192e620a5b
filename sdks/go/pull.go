package geminga

import (
	"context"
	"errors"
	"time"

	pb "geminga.io/sdks/go/gemingav1"
)

// pullWaitMax is the longest that a pull waits at the server.
const pullWaitMax = 30 * time.Second

// PullOptions are the settings of [Client.Pull].
type PullOptions struct {
	// Name makes the calls that have it one consumer, as Explain shows it. Default: each call is a consumer of its own.
	Name string
	// Segment is the only one to take from. Default: the server chooses one that has messages.
	Segment *uint32
	// MessagesMax and BytesMax bound the answer; a single batch may exceed the bytes. Defaults 100 and 1 MiB.
	MessagesMax, BytesMax int
	// Wait is how long to wait for the first message, at most 30 s. Default: not at all.
	Wait time.Duration
	// Lease is how long the messages belong to the caller. Default: the subscription's.
	Lease time.Duration
}

// Pulled is a message that belongs to the caller until it is settled or its lease is over. Nothing extends the lease by itself. The
// verbs are those of [Received].
type Pulled struct {
	Stored
	// Attempt is the number of this delivery, from 1.
	Attempt int

	from   *pull
	offset uint64
}

// pull is where the messages of one delivery go back to.
type pull struct {
	client                      *Client
	topic, subscription, handle string
	segment                     uint32
}

// Pull takes some messages without a stream; none if none came in time. Those that cannot be decoded are rejected. What was leased to
// a call that failed comes again when its lease is over.
func (c *Client) Pull(ctx context.Context, topic, subscription string, options *PullOptions) (pulled []*Pulled, err error) {
	o := orZero(options)
	if topic, err = subscriptionOf(topic, subscription); err != nil {
		return nil, err
	}
	wait := min(max(o.Wait, 0), pullWaitMax)
	request := &pb.PullRequest{
		Topic: topic, Subscription: subscription, Segment: o.Segment,
		MessagesMax: toUint32(o.MessagesMax), BytesMax: uint64(max(o.BytesMax, 0)), WaitMs: toMillis(wait), LeaseMs: toMillis(o.Lease),
	}
	if o.Name != "" {
		if request.ConsumerName, err = consumerName(o.Name); err != nil {
			return nil, err
		}
	}
	var reply pb.PullResponse
	receiving := c.metrics.receive(topic, subscription)
	since := receiving.begin()
	_, err = c.call(ctx, c.openTimeout+wait, pb.Subscriber_Pull_FullMethodName, request, &reply)
	if receiving.end(since, asError(err).errorType()); err != nil {
		return nil, err
	}
	for _, delivery := range reply.Deliveries {
		messages, damaged, err := readAll(delivery, reply.Segment)
		if err != nil {
			return nil, err
		}
		from := &pull{c, topic, subscription, string(delivery.Handle), reply.Segment}
		for _, m := range messages {
			pulled = append(pulled, &Pulled{*m, int(max(delivery.Attempt, 1)), from, m.ID.Offset})
		}
		for _, damage := range damaged {
			failed := from.settle(ctx, rejection(damage.Why), damage.First, damage.Last) // then they come again, and are rejected again
			c.log.Warn("messages that cannot be decoded are rejected", "topic", topic, "error", damage.asError(), "reject", failed)
		}
	}
	receiving.count(len(pulled), "")
	return pulled, nil
}

func (p *pull) settle(ctx context.Context, a ask, first, last uint64) error {
	if err := a.check(); err != nil {
		return err
	}
	settle := a.frame(0, p.handle, []*pb.OffsetRange{{First: first, Last: last}})
	request := &pb.SettleRequest{Topic: p.topic, Segment: p.segment, Subscription: p.subscription, Settle: settle}
	unsure, err := p.client.call(ctx, p.client.openTimeout, pb.Subscriber_Settle_FullMethodName, request, new(pb.SettleResponse))
	var failed *Error
	switch {
	case !errors.As(err, &failed):
		return err
	case unsure:
		indeterminate := failure(ErrIndeterminate, "the settle was not confirmed: %s", failed.words())
		indeterminate.cause = failed.cause
		return indeterminate
	case failed.Reason == ReasonInvalidHandle:
		return notHeld()
	}
	return err
}

func (m *Pulled) ask(ctx context.Context, a ask) error {
	if m.from == nil { // made by hand
		return notHeld()
	}
	settling := m.from.client.metrics.settle(m.from.topic, m.from.subscription)
	since := settling.begin()
	err := m.from.settle(ctx, a, m.offset, m.offset)
	settling.end(since, asError(err).errorType())
	return err
}

// Accept acknowledges the message.
func (m *Pulled) Accept(ctx context.Context) error { return m.ask(ctx, ask{verb: verbAccept}) }

// Release says that the attempt has failed.
func (m *Pulled) Release(ctx context.Context) error { return m.ask(ctx, askRelease()) }

// ReleaseAfter is Release with a delay in place of the backoff.
func (m *Pulled) ReleaseAfter(ctx context.Context, delay time.Duration) error {
	return m.ask(ctx, askReleaseAfter(delay))
}

// ReleaseWith is Release with a reason for the dead letter, as [Received.ReleaseWith].
func (m *Pulled) ReleaseWith(ctx context.Context, reason string, delay time.Duration) error {
	return m.ask(ctx, askReleaseWith(reason, delay))
}

// GiveBack lets the message come again after the delay; the attempt does not count.
func (m *Pulled) GiveBack(ctx context.Context, delay time.Duration) error {
	return m.ask(ctx, askGiveBack(delay))
}

// Reject sends the message to the dead-letter topic.
func (m *Pulled) Reject(ctx context.Context, reason string) error {
	return m.ask(ctx, ask{verb: verbReject, reason: reason})
}

// Extend renews the lease for this duration from now; zero is the subscription's lease.
func (m *Pulled) Extend(ctx context.Context, lease time.Duration) error {
	return m.ask(ctx, ask{verb: verbExtend, time: lease})
}
