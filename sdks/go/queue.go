package geminga

import (
	"time"

	pb "geminga.io/sdks/go/gemingav1"
)

const (
	// queuesSince is the feature level from which brokers know filters, priorities, TTLs and length limits.
	queuesSince = 14
	// levelAgeMax: a stream that reported too low a feature level this long ago is replaced.
	levelAgeMax = 10 * time.Second
	// scheduledMessagesMax bounds a batch with priorities or TTLs, so that its index fits an entry's header.
	scheduledMessagesMax = 32_768

	noTTL        = -1
	hundredYears = 36_525 * 24 * time.Hour
)

// QueueSettings are a subscription's filter, priorities, expiry and length limits. The zero value has none of them.
type QueueSettings struct {
	// Filter is a condition such as "subject MATCHES 'order.*.eu' AND amount > 100". Other messages are settled, and never delivered.
	Filter string
	// PriorityMax above 0 makes a shared subscription deliver higher priorities first. One above it counts as it.
	PriorityMax uint8
	// TTL applies to every message, unless its own is shorter. Zero: none; see [ZeroTTL].
	TTL time.Duration
	// DeadLetterExpired sends messages that expire, or that a length limit removes, to the dead-letter topic.
	DeadLetterExpired bool
	// BacklogMaxMessages and BacklogMaxBytes limit what waits for a consumer in each segment. Zero: no limit; negative: a limit of 0.
	BacklogMaxMessages, BacklogMaxBytes int64
	// RejectWhenFull refuses producers at a length limit. By default the oldest messages are removed.
	RejectWhenFull bool
	// Expires deletes the subscription after this long without a consumer or a pull. Zero: never.
	Expires time.Duration
	// KeepsActive makes the longest connected consumer of a failover or shared subscription the active one, on every segment.
	KeepsActive bool
}

func (q QueueSettings) frame() *pb.QueueSettings {
	frame := &pb.QueueSettings{
		Filter: q.Filter, PriorityMax: uint32(q.PriorityMax), ExpiresMs: longMillis(q.Expires), KeepsActive: q.KeepsActive,
		BacklogMaxMessages: lengthLimit(q.BacklogMaxMessages), BacklogMaxBytes: lengthLimit(q.BacklogMaxBytes),
	}
	if q.TTL != 0 {
		ttl := longMillis(q.TTL)
		frame.TtlMs = &ttl
	}
	if q.DeadLetterExpired {
		frame.Expired = pb.ExpiredAction_EXPIRED_ACTION_DEAD_LETTER
	}
	if q.RejectWhenFull {
		frame.Overflow = pb.Overflow_OVERFLOW_REJECT
	}
	return frame
}

func lengthLimit(limit int64) *uint64 {
	if limit == 0 {
		return nil
	}
	value := uint64(max(limit, 0))
	return &value
}

// longMillis is toMillis for times that no local timer holds.
func longMillis(d time.Duration) uint64 {
	return uint64((min(max(d, 0), hundredYears) + time.Millisecond - 1) / time.Millisecond)
}

func needsUpgrade(feature string) *Error {
	return refusal(ReasonInvalidRequest, "%s needs feature level %d: upgrade every broker and bookie, and check with `geminga cluster status`",
		feature, queuesSince)
}

// checkApplied detects a broker that ignores queue settings: one that knows them repeats them.
func checkApplied(asked, answered *pb.QueueSettings) *Error {
	if asked == nil || answered != nil {
		return nil
	}
	hasLimit := asked.TtlMs != nil || asked.BacklogMaxMessages != nil || asked.BacklogMaxBytes != nil
	if hasLimit || asked.Filter != "" || asked.PriorityMax > 0 || asked.ExpiresMs > 0 || asked.KeepsActive {
		return needsUpgrade("the broker ignored the queue settings, so the subscription exists without them. Setting them")
	}
	return nil
}
