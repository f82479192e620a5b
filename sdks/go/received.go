package geminga

import (
	"context"
	"time"

	"geminga.io/sdks/go/internal/recording"
)

// Received is a message that belongs to its consumer until it is settled, its lease expires, or the server revokes it; its methods
// then fail with [ErrNotHeld].
//
// Each method waits until its effect is durable, and has an Async form that does not. Both send at once, regardless of ctx.
type Received struct {
	Stored
	// Attempt is the number of this delivery, from 1.
	Attempt int

	source *source
	hold   *hold
	// call is nil unless a pool has given it to a handler.
	call *call
	// recorded is set for a message of gemingatest, which has no source.
	recorded *recording.Log
}

func (m *Received) ask(a ask) Settling {
	if m.recorded != nil {
		return recordSettle(m.recorded, a)
	}
	if m.source == nil { // made by hand
		return settlingFailed(notHeld())
	}
	return m.source.ask(m.hold, a)
}

// Accept acknowledges the message.
func (m *Received) Accept(ctx context.Context) error { return m.AcceptAsync().Wait(ctx) }

// AcceptAsync is Accept without the wait.
func (m *Received) AcceptAsync() Settling { return m.ask(ask{verb: verbAccept}) }

// AcceptUpTo acknowledges the message and all before it in its segment (exclusive and failover subscriptions).
func (m *Received) AcceptUpTo(ctx context.Context) error { return m.AcceptUpToAsync().Wait(ctx) }

// AcceptUpToAsync is AcceptUpTo without the wait.
func (m *Received) AcceptUpToAsync() Settling { return m.ask(ask{verb: verbAcceptUpTo}) }

// Release nacks the message, which uses an attempt: it is redelivered after the subscription's backoff, or dead-lettered.
func (m *Received) Release(ctx context.Context) error { return m.ReleaseAsync().Wait(ctx) }

// ReleaseAsync is Release without the wait.
func (m *Received) ReleaseAsync() Settling { return m.ask(askRelease()) }

// ReleaseAfter is Release with a delay in place of the backoff.
func (m *Received) ReleaseAfter(ctx context.Context, delay time.Duration) error {
	return m.ReleaseAfterAsync(delay).Wait(ctx)
}

// ReleaseAfterAsync is ReleaseAfter without the wait.
func (m *Received) ReleaseAfterAsync(delay time.Duration) Settling {
	return m.ask(askReleaseAfter(delay))
}

// ReleaseWith is Release with a reason, such as the text of an error: if this was the last attempt, the dead letter carries its first
// 256 bytes. A delay of zero is the subscription's backoff, and [None] is no delay.
func (m *Received) ReleaseWith(ctx context.Context, reason string, delay time.Duration) error {
	return m.ReleaseWithAsync(reason, delay).Wait(ctx)
}

// ReleaseWithAsync is ReleaseWith without the wait.
func (m *Received) ReleaseWithAsync(reason string, delay time.Duration) Settling {
	return m.ask(askReleaseWith(reason, delay))
}

// GiveBack returns the message without using an attempt: it is redelivered to any consumer after the delay.
func (m *Received) GiveBack(ctx context.Context, delay time.Duration) error {
	return m.GiveBackAsync(delay).Wait(ctx)
}

// GiveBackAsync is GiveBack without the wait.
func (m *Received) GiveBackAsync(delay time.Duration) Settling { return m.ask(askGiveBack(delay)) }

// Reject sends the message to the dead-letter topic now, with a reason of at most 256 bytes.
func (m *Received) Reject(ctx context.Context, reason string) error {
	return m.RejectAsync(reason).Wait(ctx)
}

// RejectAsync is Reject without the wait.
func (m *Received) RejectAsync(reason string) Settling {
	return m.ask(ask{verb: verbReject, reason: reason})
}

// Extend renews the lease for this duration from now (shared and key-shared subscriptions); zero is the subscription's lease. The
// processing time of its [Handler] begins again, on every type.
func (m *Received) Extend(ctx context.Context, lease time.Duration) error {
	return m.ExtendAsync(lease).Wait(ctx)
}

// ExtendAsync is Extend without the wait.
func (m *Received) ExtendAsync(lease time.Duration) Settling {
	m.whileHandled(func(c *call) { c.startedAt, c.extendedBy = monotonic(), lease })
	return m.ask(ask{verb: verbExtend, time: lease})
}
