package geminga

import (
	"context"
	"fmt"
	"sync"
	"time"
)

// call is one handler of a Run, with the call that it is in. It is reused, so that a message costs no timer and no context.
type call struct {
	// ctx ends with the Run, or when the call is overdue. Then the next call gets a new one.
	ctx    context.Context
	cancel context.CancelCauseFunc
	// done is closed when its goroutine has ended.
	done chan struct{}

	// mu is taken under a worker's lock, never the reverse.
	mu sync.Mutex
	// messages is empty between two calls.
	messages []*Received
	// The processing time has begun at startedAt: with the call, or with an extend by extendedBy.
	startedAt  instant
	extendedBy time.Duration
	// transactions have accepted some of its messages.
	transactions []*Transaction
	// overdue is nil while it is in time.
	overdue *overdueCall
}

func newCall(ctx context.Context) *call {
	c := &call{done: make(chan struct{})}
	c.ctx, c.cancel = context.WithCancelCause(ctx)
	return c
}

func (c *call) begin(messages []*Received, now instant) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.startedAt, c.extendedBy = now, 0
	for _, m := range messages {
		c.messages = append(c.messages, m)
		m.call, m.hold.inCall = c, true
	}
}

// end is called when the handler has returned. ctx is that of the Run.
func (c *call) end(ctx context.Context) (overdue *overdueCall, transactions []*Transaction) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for i, m := range c.messages {
		m.hold.inCall, c.messages[i] = false, nil
	}
	c.messages = c.messages[:0]
	if transactions = c.transactions; transactions != nil {
		c.transactions = nil
	}
	if overdue = c.overdue; overdue != nil {
		c.overdue = nil
		c.ctx, c.cancel = context.WithCancelCause(ctx)
	}
	return overdue, transactions
}

// name describes the messages of a call that has begun. It needs the lock.
func (c *call) name() string {
	m := c.messages[0]
	name := fmt.Sprintf("message %d:%d of %s (attempt %d)", m.source.segment, m.hold.offset, m.source.feed.topic, m.Attempt)
	if others := len(c.messages) - 1; others > 0 {
		name += fmt.Sprintf(" and %d more of its batch", others)
	}
	return name
}

// whileHandled calls change under the lock of the message's call, unless it has none or its handler has returned.
func (m *Received) whileHandled(change func(*call)) {
	if m.call == nil {
		return
	}
	m.call.mu.Lock()
	defer m.call.mu.Unlock()
	if m.hold.inCall {
		change(m.call)
	}
}
