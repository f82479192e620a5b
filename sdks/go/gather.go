package geminga

import (
	"cmp"
	"context"
	"math"
	"slices"
	"time"
)

// ReceiveBatch waits for a message, and then at most wait for more, up to messagesMax in all. The wait uses at most half of a message's
// processing time or remaining TTL. Batches are smaller for a while after crashes, until a poison message is found.
//
// If ctx ends first it returns the messages that it has, or else ctx.Err(). Other errors are as for Receive.
func (c *Consumer) ReceiveBatch(ctx context.Context, messagesMax int, wait time.Duration) ([]*Received, error) {
	if err := checkBatchSize(messagesMax); err != nil {
		return nil, err
	}
	return c.feed.gather(ctx, messagesMax, wait, false)
}

func checkBatchSize(messagesMax int) error {
	if messagesMax < 1 {
		return refusal(ReasonInvalidRequest, "the size of a batch is %d: expected at least 1", messagesMax)
	}
	return nil
}

// receive waits for one message, from the worker unless that is nil.
func (f *feed) receive(ctx context.Context, w *worker, t *waiter) (*Received, error) {
	defer w.leave(t)
	return f.await(ctx, func() (*Received, *Error) { return f.takeFor(w, t) })
}

func (f *feed) takeFor(w *worker, t *waiter) (*Received, *Error) {
	if w != nil {
		return w.take(t)
	}
	return f.take(f.keepTime(), nil)
}

// gather returns at least one message, or an error.
func (f *feed) gather(ctx context.Context, messagesMax int, wait time.Duration, isPool bool) (batch []*Received, err error) {
	for len(batch) == 0 && err == nil {
		batch, err = f.fill(ctx, &waiter{isPool: isPool, isBatch: true, places: min(messagesMax, math.MaxInt32)}, wait)
		batch = f.withoutStale(batch)
	}
	return batch, err
}

func (f *feed) fill(ctx context.Context, t *waiter, wait time.Duration) ([]*Received, error) {
	w, size := f.choose(false), t.places
	defer w.leave(t)
	m, err := f.await(ctx, func() (*Received, *Error) { return f.takeFor(w, t) })
	if err != nil {
		return nil, err
	}
	defer f.ready.notify() // there may be more, for another receiver
	alarm := newAlarm()
	defer alarm.timer.Stop()
	until := monotonic().add(min(wait, cmp.Or(f.timeMax(t.isPool), longest)/2))
	for batch := make([]*Received, 0, min(size, 256)); ; {
		if m != nil {
			if batch = append(batch, m); len(batch) == size || (m.hold.suspect != nil && m.hold.suspect.isolation > 0) {
				return batch, nil
			}
			if at := m.hold.expiresAt(); at != never {
				until = min(until, (monotonic()+at)/2)
			}
		} else if now := monotonic(); t.isComplete || now >= until {
			return batch, nil
		} else {
			select {
			case <-f.ready:
			case <-alarm.by(until, now):
			case <-ctx.Done():
				return batch, nil
			}
		}
		var failed *Error
		if m, failed = f.takeFor(w, t); failed != nil {
			for _, m := range batch {
				m.GiveBackAsync(0)
			}
			return nil, failed
		}
	}
}

// withoutStale gives back the messages that were revoked or have expired, and on ordered subscriptions the later ones of their segments.
func (f *feed) withoutStale(batch []*Received) []*Received {
	now, isOrdered, spoiled := monotonic(), f.settings.Load().GetType() != Shared, map[*source]bool{}
	return slices.DeleteFunc(batch, func(m *Received) bool {
		s, h := m.source, m.hold
		s.mu.Lock()
		defer s.mu.Unlock()
		if h.isHeld() && now < h.expiresAt() && !spoiled[s] {
			return false
		}
		spoiled[s] = isOrdered
		s.request(h, askGiveBack(0), now)
		return true
	})
}
