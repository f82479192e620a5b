package geminga

import (
	"context"
	"errors"
	"iter"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	pb "geminga.io/sdks/go/gemingav1"
)

// closeTimeout is how long a consumer that closes waits for its settles.
const closeTimeout = 30 * time.Second

// feed is the segments of a consumer or a reader as one sequence of messages.
type feed struct {
	topic    string
	isReader bool
	window   window
	// open is what the open frames of all segments have in common.
	open *pb.OpenConsume

	// followsLayout: it has all segments, also those that the topic gains.
	followsLayout bool
	// processingTimeMax is as in the options.
	processingTimeMax time.Duration
	// prefersWork: it tries a Work stream first. worker is set while it has one instead of sources.
	prefersWork bool
	worker      atomic.Pointer[worker]
	chosen      sync.Once

	life    *life
	watch   *layoutWatch
	streams sync.WaitGroup
	// ready wakes one receiver, which wakes the next.
	ready       signal
	closed      atomic.Bool
	unconfirmed atomic.Bool
	hasWarned   atomic.Bool
	warnings    warnings
	// settings are the stored ones, as of the last stream that was opened.
	settings atomic.Pointer[pb.SubscriptionSettings]

	consumed             tally
	processing, settling *operation

	// mu is held while a message is taken and decoded, never while one is waited for.
	mu   sync.Mutex
	turn int
	// retry wakes a receiver whose message was not admitted.
	retry *time.Timer
	// sources only ever get more.
	sources []*source
}

func (f *feed) sourcesNow() []*source {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.sources
}

// start opens the streams of these segments; without any, of all, and of those that the topic gains.
func (f *feed) start(ctx context.Context, c *Client, segments []uint32, createTopic bool) error {
	f.ready, f.consumed.operation = newSignal(), c.metrics.receive(f.topic, f.open.Subscription)
	f.processing, f.settling = c.metrics.process(f.topic, f.open.Subscription), c.metrics.settle(f.topic, f.open.Subscription)
	return c.open(ctx, func(ctx context.Context, l *life) error {
		watch, err := watchLayout(ctx, l, f.topic, "consume", f.open.Subscription, createTopic)
		if err != nil {
			return err
		}
		first, follows := watch.get(), len(segments) == 0
		all := first.segments
		if follows {
			segments, f.followsLayout = all, true
		}
		f.life, f.watch, l.stop, l.drain = l, watch, f.stop, f.drain
		if f.prefersWork {
			if err := f.startWorker(ctx); err == nil || !err.isTooOld() {
				return err.plain()
			}
		}
		for _, segment := range slices.Compact(slices.Sorted(slices.Values(segments))) {
			if !slices.Contains(all, segment) {
				return refusal(ReasonSegmentNotFound, "%s has no segment %d", f.topic, segment)
			}
			f.addSource(first, segment)
		}
		opened := make(chan *Error, len(f.sources))
		for _, s := range f.sources {
			f.streams.Go(newConsuming(ctx, s, watch, opened).run)
		}
		for range f.sources {
			if err := <-opened; err != nil { // each answers by the end of ctx
				return err
			}
		}
		if follows {
			l.helpers.Go(func() { f.followGrowth(watch, first) })
		}
		return nil
	})
}

func (f *feed) onSettings(stored *pb.SubscriptionSettings, warning string) {
	f.settings.Store(stored)
	if warning != "" && !f.hasWarned.Swap(true) {
		f.life.client.log.Warn("the subscription keeps its stored settings", "topic", f.topic, "warning", printable(warning))
	}
}

func (f *feed) logRejected(damage Damage) {
	f.life.client.log.Warn("messages that cannot be decoded are rejected", "topic", f.topic, "error", damage.asError())
}

func (f *feed) stop() {
	f.closed.Store(true)
	for _, s := range f.sourcesNow() {
		s.mu.Lock()
		s.closing = true
		s.mu.Unlock()
		s.wake.notify()
	}
	if w := f.worker.Load(); w != nil {
		w.returnWaiting()
	}
	f.consumed.record()
	f.ready.notify()
}

func (f *feed) drain() error {
	limit := time.AfterFunc(closeTimeout, f.life.cancel)
	defer limit.Stop()
	f.streams.Wait()
	if f.unconfirmed.Load() {
		return failure(ErrIndeterminate, "settles were not confirmed before the end")
	}
	return nil
}

// take returns a message or an error of the segments that are not skipped, a batch of each in turn; neither if none waits. Its lease
// is kept for so long. A caller that skips segments admits the message itself, when a handler is free for it.
func (f *feed) take(keep time.Duration, skip func(*source) bool) (*Received, *Error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	over := true
	for i := 0; i < len(f.sources) && !f.closed.Load(); i++ {
		s := f.sources[f.turn]
		if s.waitsForParent() || (skip != nil && skip(s)) {
			over = false
		} else if m, err := s.next(keep, skip == nil && !f.isReader); m != nil || err != nil {
			isLast := s.current == nil || s.current.next == len(s.current.holds)
			if isLast {
				f.turn = (f.turn + 1) % len(f.sources)
			}
			if m != nil {
				f.consumed.add(isLast)
			}
			return m, err
		} else if s.awaitsAdmission { // no other segment overtakes a message that the server may believe to be started
			if f.retry == nil {
				f.retry = time.AfterFunc(admitEvery, f.ready.notify)
			}
			f.retry.Reset(admitEvery)
			return nil, nil
		} else if over {
			s.mu.Lock()
			over = s.ended && s.failure == nil && s.firstQueued() == nil
			s.mu.Unlock()
		}
		f.turn = (f.turn + 1) % len(f.sources)
	}
	f.consumed.record()
	switch {
	case !over && !f.closed.Load():
		return nil, nil
	case f.isReader:
		return nil, closedError("reader")
	}
	return nil, closedError("consumer")
}

// await waits until take has something.
func (f *feed) await(ctx context.Context, take func() (*Received, *Error)) (*Received, error) {
	if err := ctx.Err(); err != nil {
		return nil, err
	}
	for {
		if m, err := take(); m != nil || err != nil {
			if f.worker.Load() == nil { // a worker knows whether there is more for another receiver
				f.ready.notify()
			}
			return m, err.plain()
		}
		select {
		case <-f.ready:
		case <-ctx.Done():
			return nil, ctx.Err()
		}
	}
}

// all makes an iterator of a receive.
func all[M any](ctx context.Context, receive func(context.Context) (*M, error)) iter.Seq2[*M, error] {
	return func(yield func(*M, error) bool) {
		for {
			m, err := receive(ctx)
			if errors.Is(err, ErrClosed) || !yield(m, err) || (err != nil && err == ctx.Err()) {
				return
			}
		}
	}
}
