// Package gemingatest helps to test an application: [Received] makes a message for a handler without a server, and [Standalone] starts
// a server. The module geminga.io/sdks/go/gemingatest/container starts one with Testcontainers.
package gemingatest

import (
	"context"
	"time"

	geminga "geminga.io/sdks/go"
	"geminga.io/sdks/go/internal/recording"
)

// Verdict is the way in which a message was settled.
type Verdict string

const (
	// Unsettled: not at all.
	Unsettled Verdict = ""
	// Accepted: by Accept or AcceptUpTo.
	Accepted = Verdict(recording.Accepted)
	// Released: by Release or one of its variants.
	Released = Verdict(recording.Released)
	// GivenBack: by GiveBack.
	GivenBack = Verdict(recording.GivenBack)
	// Rejected: by Reject.
	Rejected = Verdict(recording.Rejected)
)

// Outcome is the settle of a message. Outcomes can be compared with ==.
type Outcome struct {
	Verdict Verdict
	// Delay is the time until the redelivery. For a release, zero is the subscription's backoff, and [geminga.None] is no delay.
	Delay time.Duration
	// Reason is that of a reject or a release.
	Reason string
}

// Received returns a message as a consumer would receive it in its first attempt. Its fields, such as Attempt and ID, may be changed.
//
// Its settles and replies succeed, and are recorded: see [OutcomeOf] and [Replies]. It belongs to no client, so no transaction takes it.
func Received(message geminga.Message) *geminga.Received {
	m := &geminga.Received{Message: message, PublishTime: time.Now().Truncate(time.Millisecond), Attempt: 1}
	recording.Begin(m)
	return m
}

// Handle calls a handler with a message from [Received], settles the message by the result as [geminga.Consumer.Run] does, and returns
// its outcome. A panic reaches the test.
func Handle(ctx context.Context, handler geminga.Handler, m *geminga.Received) Outcome {
	logOf(m) // before a real message is handled
	recording.Finish(m, handler(m.Context(ctx), m))
	return OutcomeOf(m)
}

// OutcomeOf returns the first settle of a message from [Received], which is the one that a server would apply. It panics for any other
// message.
func OutcomeOf(m *geminga.Received) Outcome {
	log := logOf(m)
	log.Lock()
	defer log.Unlock()
	return Outcome{Verdict(log.Settle.Verdict), log.Settle.Delay, log.Settle.Reason}
}

// Replies returns the replies to a message from [Received], in their order. It panics for any other message.
func Replies(m *geminga.Received) (replies []geminga.Message) {
	log := logOf(m)
	log.Lock()
	defer log.Unlock()
	for _, reply := range log.Replies {
		replies = append(replies, reply.(geminga.Message))
	}
	return replies
}

func logOf(m *geminga.Received) *recording.Log {
	log := recording.Of(m)
	if log == nil {
		panic("gemingatest: only a message from gemingatest.Received is recorded")
	}
	return log
}
