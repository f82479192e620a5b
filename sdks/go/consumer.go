package geminga

import (
	"context"
	"iter"
	"slices"
	"sync/atomic"
	"time"

	pb "geminga.io/sdks/go/gemingav1"
)

// SubscriptionType says which consumers get the messages of a subscription.
type SubscriptionType = pb.SubscriptionType

const (
	// Exclusive: one consumer of a segment, in order; a second one is refused.
	Exclusive = pb.SubscriptionType_SUBSCRIPTION_TYPE_EXCLUSIVE
	// Failover: one active consumer of a segment, in order; the others stand by.
	Failover = pb.SubscriptionType_SUBSCRIPTION_TYPE_FAILOVER
	// Shared: any consumer, in no order.
	Shared = pb.SubscriptionType_SUBSCRIPTION_TYPE_SHARED
	// KeyShared: as Shared, but each key in order, with one consumer at a time.
	KeyShared = pb.SubscriptionType_SUBSCRIPTION_TYPE_KEY_SHARED
)

// ParseSubscriptionType reads a type from a configuration: exclusive, failover, shared, or key_shared (also as key-shared).
func ParseSubscriptionType(text string) (SubscriptionType, error) {
	switch text {
	case "exclusive":
		return Exclusive, nil
	case "failover":
		return Failover, nil
	case "shared":
		return Shared, nil
	case "key_shared", "key-shared":
		return KeyShared, nil
	}
	return 0, refusal(ReasonInvalidRequest, "%.80q is no subscription type: use exclusive, failover, shared or key_shared", text)
}

// Start is where a new subscription begins.
type Start = pb.SubscriptionStart

const (
	// StartEarliest is with the oldest message kept.
	StartEarliest = pb.SubscriptionStart_SUBSCRIPTION_START_EARLIEST
	// StartLatest is with the first message published after it was created.
	StartLatest = pb.SubscriptionStart_SUBSCRIPTION_START_LATEST
)

// Settings are the attributes of a subscription, which the server keeps.
type Settings struct {
	// Type can change only while the subscription has no consumers. Default [Exclusive].
	Type SubscriptionType
	// Lease is how long a delivered message belongs to its consumer unless it is extended (shared types). Default 5 minutes.
	Lease time.Duration
	// AttemptsMax failed attempts make a message a dead letter. Default: no limit.
	AttemptsMax uint32
	// Backoff is the pause before the second attempt, doubled for each further one up to BackoffMax. By default it is 100 ms,
	// doubled up to 10 s; with a Backoff, the default of BackoffMax is 10 minutes.
	Backoff, BackoffMax time.Duration
	// DeadLetterTopic is a full name. Default TENANT/NAMESPACE/TOPIC~SUBSCRIPTION~dlq.
	DeadLetterTopic string
}

// frame is nil for the zero value, which asks for nothing.
func (s Settings) frame() *pb.SubscriptionSettings {
	if s == (Settings{}) {
		return nil
	}
	frame := &pb.SubscriptionSettings{Type: s.Type, LeaseMs: toMillis(s.Lease)}
	if s != (Settings{Type: s.Type, Lease: s.Lease}) {
		frame.Retry = &pb.RetryPolicy{
			AttemptsMax: s.AttemptsMax, BackoffMs: toMillis(s.Backoff), BackoffMsMax: toMillis(s.BackoffMax), DeadLetterTopic: s.DeadLetterTopic,
		}
	}
	return frame
}

// ConsumerOptions are the settings of a [Consumer].
type ConsumerOptions struct {
	// Name is one consumer: whoever attaches under it replaces the former one. Default: a random one.
	Name string
	// Start creates the subscription there if it is missing. Without it a missing subscription is an error.
	Start Start
	// Settings are those of a subscription that Start creates, and are refused without Start. An existing subscription keeps its own:
	// another type is refused, and other differences are logged (refused below feature level 17). Default: any will do.
	Settings Settings
	// Queue, like Settings, belongs to a subscription that Start creates. A broker that would ignore it is refused.
	Queue QueueSettings
	// CreateTopic creates a missing topic where its namespace allows that.
	CreateTopic bool
	// Segments are those to consume, with prefetch. Default: all, also those that the topic gains later.
	Segments []uint32
	// WindowMessages (at most 100,000) or WindowBytes (64 KiB to 1 GiB) makes the consumer prefetch that much of each segment; the other
	// is then up to 20,000 or 8 MiB. On the shared types, prefetched messages do not expire, yield to urgent ones, or go to idle
	// consumers. By default the broker sends messages as the application is ready for them.
	WindowMessages, WindowBytes int
	// ProcessingTimeMax is the time for which a message's lease is extended after it was handed out. Its attempt fails when that lease
	// has run out. Default 5 minutes; with [None] it has the lease and no more. On exclusive and failover subscriptions it
	// limits the handlers of Run and RunBatches, and only if it is set.
	ProcessingTimeMax time.Duration
}

// Consumer consumes a subscription.
type Consumer struct {
	feed    *feed
	running atomic.Bool
}

// Consumer opens a consumer and its streams. ctx limits only the opening.
func (c *Client) Consumer(ctx context.Context, topic, subscription string, options *ConsumerOptions) (*Consumer, error) {
	o := orZero(options)
	topic, err := subscriptionOf(topic, subscription)
	if err != nil {
		return nil, err
	}
	open := &pb.OpenConsume{Subscription: subscription, Settings: o.Settings.frame(), ReportsStarts: true, ShortDeliveries: true}
	if open.ConsumerName, err = consumerName(o.Name); err != nil {
		return nil, err
	}
	if o.Queue != (QueueSettings{}) {
		open.Queue = o.Queue.frame()
	}
	if o.Start != 0 {
		open.CreateAt = &o.Start
	} else if open.Settings != nil || open.Queue != nil {
		return nil, refusal(ReasonInvalidRequest, "Settings count only with a Start: give StartEarliest or StartLatest, which moves no subscription that exists")
	}
	f := &feed{topic: topic, window: newWindow(o.WindowMessages, o.WindowBytes), open: open, processingTimeMax: o.ProcessingTimeMax}
	f.prefersWork = len(o.Segments) == 0 && o.WindowMessages <= 0 && o.WindowBytes <= 0
	if err := f.start(ctx, c, o.Segments, o.CreateTopic); err != nil {
		return nil, err
	}
	return &Consumer{feed: f}, nil
}

// Receive waits for the next message. If ctx ends first it returns ctx.Err(), and no message is lost. A permanent error is
// returned once, or with prefetch once per segment after its messages. After that, and after Close, the error is [ErrClosed].
func (c *Consumer) Receive(ctx context.Context) (*Received, error) {
	return c.feed.receive(ctx, c.feed.choose(true), &waiter{places: 1})
}

// Messages yields what Receive returns. It ends after the error of ctx, and without an error when the consumer has ended.
func (c *Consumer) Messages(ctx context.Context) iter.Seq2[*Received, error] {
	return all(ctx, c.Receive)
}

// Topic is the full name of its topic.
func (c *Consumer) Topic() string { return c.feed.topic }

// Settings returns the subscription's settings as of the last time that a stream was opened.
func (c *Consumer) Settings() Settings {
	frame := c.feed.settings.Load()
	retry := frame.GetRetry()
	return Settings{
		Type: frame.GetType(), Lease: fromMillis(frame.GetLeaseMs()), AttemptsMax: retry.GetAttemptsMax(),
		Backoff: fromMillis(retry.GetBackoffMs()), BackoffMax: fromMillis(retry.GetBackoffMsMax()), DeadLetterTopic: retry.GetDeadLetterTopic(),
	}
}

// ActiveSegments returns the segments that deliver to this consumer now. On a failover subscription they change as consumers come and go.
func (c *Consumer) ActiveSegments() (segments []uint32) {
	if w := c.feed.worker.Load(); w != nil {
		all := slices.Sorted(slices.Values(c.feed.watch.get().segments))
		return slices.DeleteFunc(all, func(segment uint32) bool { return !w.isActive(segment) })
	}
	for _, s := range c.feed.sourcesNow() {
		s.mu.Lock()
		if s.active {
			segments = append(segments, s.segment)
		}
		s.mu.Unlock()
	}
	return segments
}

// Close stops delivery, waits up to 30 s until every settle is answered, and disconnects. Unsettled messages return to the broker at
// once, without using an attempt. If ctx ends first, closing continues, and Close may be called again.
func (c *Consumer) Close(ctx context.Context) error { return c.feed.life.close(ctx) }
