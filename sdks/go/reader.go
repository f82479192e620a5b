package geminga

import (
	"cmp"
	"context"
	"iter"
	"time"

	pb "geminga.io/sdks/go/gemingav1"
)

// Position is a place in each segment of a topic. The zero value is [Earliest].
type Position struct {
	kind   positionKind
	number uint64
}

type positionKind int

const (
	atEarliest positionKind = iota
	atLatest
	atOffset
	atTime
)

// Earliest is the oldest message kept.
func Earliest() Position { return Position{} }

// Latest is the first message published from now on.
func Latest() Position { return Position{kind: atLatest} }

// AtOffset is this offset, or the oldest retained offset after it.
func AtOffset(offset uint64) Position { return Position{atOffset, offset} }

// AtTime is the first message published at or after this time.
func AtTime(t time.Time) Position { return Position{atTime, epochMillis(t)} }

func (p Position) frame() *pb.ReadFrom {
	switch p.kind {
	case atLatest:
		return &pb.ReadFrom{From: &pb.ReadFrom_At{At: StartLatest}}
	case atOffset:
		return &pb.ReadFrom{From: &pb.ReadFrom_Offset{Offset: p.number}}
	case atTime:
		return &pb.ReadFrom{From: &pb.ReadFrom_TimeMs{TimeMs: p.number}}
	}
	return &pb.ReadFrom{From: &pb.ReadFrom_At{At: StartEarliest}}
}

// ReaderOptions are the settings of a [Reader].
type ReaderOptions struct {
	// Start is where reading begins. Default: with the oldest message kept. A segment that the topic gains later is read from its
	// first message.
	Start Position
	// From is the older name of Start. Set only one of them.
	From Position
	// Compacted reads, below a segment's compaction horizon, only the latest message of each key.
	Compacted bool
	// Filter is a condition, as in [QueueSettings]: only the messages for which it is true are read.
	Filter string
	// Segments, WindowMessages and WindowBytes are as in [ConsumerOptions].
	Segments                    []uint32
	WindowMessages, WindowBytes int
}

// Reader reads a topic without a subscription: each message once and in the order of its segment, also across reconnects. After a
// split, the new segment's messages come after those that its parent had at the split, so each key stays in order.
type Reader struct{ feed *feed }

// Reader opens a reader and the streams of its segments. ctx limits only the opening.
func (c *Client) Reader(ctx context.Context, topic string, options *ReaderOptions) (*Reader, error) {
	o := orZero(options)
	topic, err := fullTopic(topic)
	if err != nil {
		return nil, err
	}
	start := cmp.Or(o.Start, o.From)
	if o.From != (Position{}) && o.From != start {
		return nil, refusal(ReasonInvalidRequest, "the reader's Start and From differ: set only Start")
	}
	name, _ := consumerName("") // a random one is valid
	open := &pb.OpenConsume{ConsumerName: name, Reader: start.frame(), Compacted: o.Compacted, Filter: o.Filter}
	f := &feed{topic: topic, isReader: true, window: newWindow(o.WindowMessages, o.WindowBytes), open: open}
	if err := f.start(ctx, c, o.Segments, false); err != nil {
		return nil, err
	}
	return &Reader{f}, nil
}

// Receive waits for the next message, as [Consumer.Receive] does. Messages that cannot be decoded come as an [ErrDamaged] with
// [Error.Damage], and reading continues after them.
func (r *Reader) Receive(ctx context.Context) (*Stored, error) {
	m, err := r.feed.await(ctx, func() (*Received, *Error) { return r.feed.take(0, nil) })
	if err != nil {
		return nil, err
	}
	return &m.Stored, nil
}

// Messages yields what Receive returns. It ends after the error of ctx, and without an error when the reader has ended.
func (r *Reader) Messages(ctx context.Context) iter.Seq2[*Stored, error] { return all(ctx, r.Receive) }

// Topic is the full name of its topic.
func (r *Reader) Topic() string { return r.feed.topic }

// Close ends its streams.
func (r *Reader) Close(ctx context.Context) error { return r.feed.life.close(ctx) }
