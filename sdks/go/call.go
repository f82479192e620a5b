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
	// number changes with each start and end. messages is empty between two calls.
	number   uint64
	messages []*Received
	// The processing time has begun at startedAt: with the call, or with an extend by extendedBy.
	startedAt  instant
	extendedBy time.Duration
	// transactions have accepted some of its messages.
	transactions []*Transaction
	// overdue is nil while it is in time.
	overdue *overdueCall
}

// callRef is the call that has got a message. The zero value is none.
type callRef struct {
	call   *call
	number uint64
}

func newCall(ctx context.Context) *call {
	c := &call{done: make(chan struct{})}
	c.ctx, c.cancel = context.WithCancelCause(ctx)
	return c
}

func (c *call) begin(messages []*Received, now instant) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.number++
	c.messages, c.startedAt, c.extendedBy = append(c.messages, messages...), now, 0
	for _, m := range messages {
		m.call = callRef{c, c.number}
	}
}

// end is called when the handler has returned. ctx is that of the Run.
func (c *call) end(ctx context.Context) (overdue *overdueCall, transactions []*Transaction) {
	c.mu.Lock()
	defer c.mu.Unlock()
	overdue, transactions = c.overdue, c.transactions
	clear(c.messages)
	c.number, c.messages, c.overdue, c.transactions = c.number+1, c.messages[:0], nil, nil
	if overdue != nil {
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

// whileRunning calls change under the lock, unless the handler has returned.
func (r callRef) whileRunning(change func(*call)) {
	if r.call == nil {
		return
	}
	r.call.mu.Lock()
	defer r.call.mu.Unlock()
	if r.call.number == r.number {
		change(r.call)
	}
}
