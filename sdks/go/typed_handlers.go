package geminga

import (
	"context"
	"errors"
	"sync"
	"time"
)

const (
	// askAgainAfter is the time after which a message comes again if the registry has not given its schema.
	askAgainAfter = time.Second
	// extendEvery: the wait for the registry is no part of a handler's processing time, which begins again this often.
	extendEvery = 500 * time.Millisecond
	// warnEvery: each waiting message comes again every second, so a line for each would flood the log.
	warnEvery = 10 * time.Second
)

// Decoded is a message with its value.
type Decoded[T any] struct {
	Value   T
	Message *Received
}

// Handler returns a handler for [Consumer.Run], which calls handle with the value and its message; nil for nil.
//
// A message whose value cannot be decoded is rejected instead, and its dead letter names the cause. If the registry does not give its
// schema, it is given back, which uses no attempt, and comes again after a second.
func (t *Typed[T]) Handler(handle func(ctx context.Context, value T, m *Received) error) Handler {
	if handle == nil {
		return nil
	}
	return func(ctx context.Context, m *Received) error {
		decoded, err := t.decoded(ctx, []*Received{m})
		if len(decoded) == 0 {
			return err
		}
		return handle(ctx, decoded[0].Value, m)
	}
}

// BatchHandler is [Typed.Handler] for [Consumer.RunBatches]. Handle gets the rest of a batch with rejected messages, and is never
// called with none.
func (t *Typed[T]) BatchHandler(handle func(ctx context.Context, batch []Decoded[T]) error) BatchHandler {
	if handle == nil {
		return nil
	}
	return func(ctx context.Context, batch []*Received) error {
		decoded, err := t.decoded(ctx, batch)
		if len(decoded) == 0 {
			return err
		}
		return handle(ctx, decoded)
	}
}

// decoded settles the messages that it leaves out. If that fails it returns none and the error, so that the pool accepts none.
func (t *Typed[T]) decoded(ctx context.Context, messages []*Received) ([]Decoded[T], error) {
	stop := keepExtending(messages)
	defer stop()
	decoded, rejects, err := t.decodeAll(ctx, messages)
	var settles []Settling
	switch {
	case err == nil:
		for _, r := range rejects {
			t.client.log.Warn("a message is rejected", "topic", t.topic, "id", r.message.ID, "reason", r.reason)
			settles = append(settles, r.message.RejectAsync(shortened(r.reason)))
		}
	case ctx.Err() != nil:
		return nil, err // a pool that stops gives them back
	default:
		if t.isWarningDue() {
			t.client.log.Warn("the registry gives no schema; messages wait for it", "topic", t.topic, "error", err)
		}
		for _, m := range messages { // all of them, so that none overtakes another
			settles = append(settles, m.GiveBackAsync(askAgainAfter))
		}
	}
	for _, settle := range settles {
		if err := settle.Wait(ctx); err != nil && !errors.Is(err, ErrNotHeld) {
			return nil, err
		}
	}
	return decoded, nil
}

func (t *Typed[T]) isWarningDue() bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	now := monotonic()
	if now < t.warnAt {
		return false
	}
	t.warnAt = now.add(warnEvery)
	return true
}

// reject is a message whose value is at fault.
type reject struct {
	message *Received
	reason  string
}

// decodeAll fails with the registry's error.
func (t *Typed[T]) decodeAll(ctx context.Context, messages []*Received) (decoded []Decoded[T], rejects []reject, _ error) {
	decoded = make([]Decoded[T], 0, len(messages))
	for _, m := range messages {
		switch value, err := t.Decode(ctx, &m.Message); {
		case err == nil:
			decoded = append(decoded, Decoded[T]{value, m})
		case errors.Is(err, ErrUndecodable):
			rejects = append(rejects, reject{m, asError(err).Message})
		default:
			return nil, nil, err
		}
	}
	return decoded, rejects, nil
}

// keepExtending renews the messages until stop has returned.
func keepExtending(messages []*Received) (stop func()) {
	var state struct {
		sync.Mutex
		timer     *time.Timer
		isStopped bool
	}
	state.Lock()
	defer state.Unlock()
	state.timer = time.AfterFunc(extendEvery, func() {
		state.Lock()
		defer state.Unlock()
		if !state.isStopped {
			for _, m := range messages {
				m.ExtendAsync(0)
			}
			state.timer.Reset(extendEvery)
		}
	})
	return func() {
		state.Lock()
		defer state.Unlock()
		state.isStopped = true
		state.timer.Stop()
	}
}
