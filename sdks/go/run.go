package geminga

import (
	"context"
	"errors"
	"fmt"
	"runtime/debug"
	"slices"
	"sync"
	"time"
)

// parkedPerWorker messages may wait for their key: so far Run looks ahead for keys that are free.
const parkedPerWorker = 64

// A Run logs at most failureLinesMax failures in failurePeriod: a message that always fails may come thousands of times a second.
const (
	failureLinesMax = 10
	failurePeriod   = 10 * time.Second
)

// errGoroutineEnded is the result of a handler that neither returns nor panics.
var errGoroutineEnded = errors.New("the handler has ended its goroutine")

// Handler processes a message. If it has not settled the message itself, nil accepts it, and an error or a panic releases it, is
// logged, and is the reason in its dead letter. ctx has the trace context and the baggage of the send, and ends
// with that of [Consumer.Run], or when the handler has outlasted its processing time: then its attempt has failed, whatever it returns.
// Later calls may share ctx, so give work that outlives the handler another context.
type Handler func(ctx context.Context, m *Received) error

// BatchHandler is a [Handler] for several messages. Its result settles all that it has not settled itself. ctx has a trace context
// only for a batch of one: use [Stored.Context].
type BatchHandler func(ctx context.Context, batch []*Received) error

// BatchOptions are the settings of [Consumer.RunBatches].
type BatchOptions struct {
	// StopTimeout is as in [RunOptions].
	StopTimeout time.Duration
}

// RunOptions are the settings of [Consumer.Run].
type RunOptions struct {
	// Concurrency is the most handlers at a time. Default 16.
	Concurrency int
	// StopTimeout is how long handlers have to return once their context has ended. Default 30 s.
	StopTimeout time.Duration
}

// Run hands messages to the handler until ctx ends or the consumer is closed, and returns nil; or until a segment fails, and returns why.
//
// It keeps the order that the subscription's type promises, after a failed attempt too: handlers run concurrently for different segments
// (exclusive, failover), different keys (key-shared), or any messages (shared). A message whose handler fails once ctx has ended is given
// back without using an attempt. Handlers that exceed the stop timeout are abandoned, and the error is [ErrIndeterminate].
//
// A handler that still runs a stop timeout after its processing time is hung. If Run cannot go on without it, the error is
// [ErrIndeterminate] too: restart the process.
//
// Accepts are not waited for: [Consumer.Close] does that. A consumer has one Run at a time, and must not call Receive meanwhile.
func (c *Consumer) Run(ctx context.Context, handler Handler, options *RunOptions) error {
	if handler == nil {
		return refusal(ReasonInvalidRequest, "Run needs a handler")
	}
	o := orZero(options)
	workers, kind := positiveOr(o.Concurrency, 16), c.Settings().Type
	c.feed.checkConcurrency(o.Concurrency)
	if !sharesWork(kind) && !c.feed.followsLayout {
		workers = max(min(workers, len(c.feed.sourcesNow())), 1)
	}
	r := &runner{
		consumer: c, handler: handler, workers: workers, parkedMax: workers * parkedPerWorker,
		byKey: kind == KeyShared, bySegment: !sharesWork(kind), busy: map[turn][]*Received{},
	}
	if c.feed.choose(false) != nil {
		return r.run(ctx, o.StopTimeout, r.nextJob)
	}
	return r.run(ctx, o.StopTimeout, r.nextTurn)
}

// RunBatches is Run with one handler, which gets batches as from [Consumer.ReceiveBatch]. An error uses an attempt of each message.
// Before their last attempt fails they come in smaller batches, so that only a message that fails alone becomes a dead letter. That does
// not hold with prefetch, or below feature level 17.
func (c *Consumer) RunBatches(ctx context.Context, messagesMax int, wait time.Duration, handler BatchHandler, options *BatchOptions) error {
	if handler == nil {
		return refusal(ReasonInvalidRequest, "RunBatches needs a handler")
	}
	if err := checkBatchSize(messagesMax); err != nil {
		return err
	}
	r := &runner{consumer: c, workers: 1}
	return r.run(ctx, orZero(options).StopTimeout, func(call *call) error {
		batch, err := c.feed.gather(r.ctx, messagesMax, wait, true)
		if err == nil {
			r.call(call, monotonic(), func(ctx context.Context) error { return handler(ctx, slices.Clone(batch)) }, batch...)
		}
		return err
	})
}

// run repeats next in each goroutine, until one of them fails.
func (r *runner) run(ctx context.Context, stopTimeout time.Duration, next func(*call) error) error {
	c := r.consumer
	if !c.running.CompareAndSwap(false, true) {
		return refusal(ReasonInvalidRequest, "the consumer is running already")
	}
	r.worker, stopTimeout = c.feed.choose(false), positiveOr(stopTimeout, 30*time.Second)
	r.ctx, r.stop = context.WithCancel(ctx)
	defer context.AfterFunc(c.feed.life.ctx, r.stop)()
	r.watchdog = newWatchdog(r, stopTimeout)
	for _, call := range r.watchdog.calls {
		go r.work(call, next)
	}
	r.watchdog.watch(r.ctx, nil)
	if r.worker != nil {
		r.worker.returnWaiting()
	}
	limit, cancel := context.WithTimeout(context.Background(), stopTimeout)
	defer cancel()
	late, hung := r.watchdog.drain(limit)
	r.mu.Lock()
	defer r.mu.Unlock()
	if hung != nil {
		return errors.Join(r.err, hung)
	}
	if late > 0 {
		return errors.Join(r.err, failure(ErrIndeterminate, "%d handlers have not returned, or their messages are not released", late))
	}
	return r.err
}

// turn is what has its messages handled one after the other.
type turn struct {
	source *source
	key    string
}

type runner struct {
	consumer *Consumer
	// worker is nil on Consume streams. Only then does the runner keep the order itself.
	worker           *worker
	handler          Handler
	bySegment, byKey bool
	parkedMax        int
	ctx              context.Context
	stop             context.CancelFunc
	watchdog         *watchdog

	mu sync.Mutex
	// busy are the turns that a worker has, with the messages that wait for it.
	busy    map[turn][]*Received
	parked  int
	workers int
	err     error
	// The failures that were logged in the period, and those left out since the last line.
	periodEnds     instant
	lines, leftOut int
}

func (r *runner) work(c *call, next func(*call) error) {
	defer close(c.done)
	err := errors.New("geminga: a handler has ended its goroutine")
	defer func() { r.quit(err) }()
	var failed error
	for failed == nil {
		failed = next(c)
	}
	if err = failed; failed == r.ctx.Err() || errors.Is(failed, ErrClosed) {
		err = nil
	}
}

// nextJob handles one message of a Work stream.
func (r *runner) nextJob(c *call) error {
	t := waiter{isPool: true, places: 1}
	m, err := r.consumer.feed.receive(r.ctx, r.worker, &t)
	if err == nil {
		r.call(c, t.takenAt, func(ctx context.Context) error { return r.handler(ctx, m) }, m)
	}
	return err
}

// nextTurn handles a message of a Consume stream, and those that are parked behind it.
func (r *runner) nextTurn(c *call) error {
	m, err := r.consumer.feed.await(r.ctx, r.take)
	if err != nil {
		return err
	}
	t, ordered := r.turnOf(m) // before the handler can change the key
	if !ordered {
		if !r.watchdog.passesOver(c, m) {
			defer r.watchdog.onHandled(m)
			r.handle(c, m)
		}
		return nil
	}
	for ; m != nil; m = r.follower(t) {
		r.handle(c, m)
	}
	return nil
}

func (r *runner) quit(err error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.stop()
	if r.err == nil {
		r.err = err
	}
	if r.workers--; r.workers == 0 {
		r.consumer.running.Store(false)
	}
}

func (r *runner) turnOf(m *Received) (t turn, ordered bool) {
	if r.byKey && m.Key != nil {
		return turn{m.source, string(m.Key)}, true
	}
	return turn{source: m.source}, r.bySegment
}

// take returns a message whose turn is free, and is the caller's from now on.
func (r *runner) take() (*Received, *Error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for r.parked < r.parkedMax {
		// Its processing time begins with its handler.
		m, err := r.consumer.feed.take(longest, r.isBusy)
		if m == nil {
			return nil, err
		}
		t, ordered := r.turnOf(m)
		waiting, busy := r.busy[t]
		if !busy {
			if ordered {
				r.busy[t] = nil
			}
			return m, nil
		}
		r.busy[t], r.parked = append(waiting, m), r.parked+1
	}
	return nil, nil
}

func (r *runner) isBusy(s *source) bool {
	_, busy := r.busy[turn{source: s}]
	return r.bySegment && busy
}

// follower is the next message of a turn; without one the turn is free.
func (r *runner) follower(t turn) *Received {
	r.mu.Lock()
	defer r.mu.Unlock()
	waiting := r.busy[t]
	m := popFront(&waiting)
	if m == nil {
		delete(r.busy, t)
		return nil
	}
	if r.parked == r.parkedMax {
		r.consumer.feed.ready.notify()
	}
	r.busy[t], r.parked = waiting, r.parked-1
	return m
}

func (r *runner) handle(c *call, m *Received) {
	s, h := m.source, m.hold
	held, admitted := s.begin(h, r.consumer.feed.keepTime())
	for held && !admitted && sleep(r.ctx, admitEvery) {
		held, admitted = s.begin(h, r.consumer.feed.keepTime())
	}
	if held { // else it was revoked while it waited, and comes again
		r.call(c, monotonic(), func(ctx context.Context) error { return r.handler(ctx, m) }, m)
	}
}

// call runs a handler, and settles its messages by its result.
func (r *runner) call(c *call, now instant, handler func(context.Context) error, messages ...*Received) {
	if r.ctx.Err() != nil {
		r.finish(askGiveBack(0), messages)
		return
	}
	isolation.inWork.Add(1) // the handler can crash the process even after its message is settled or revoked
	defer isolation.inWork.Add(-1)
	err := errGoroutineEnded
	c.begin(messages, now)
	processing := r.consumer.feed.processing
	since := processing.begin()
	defer func() {
		panicked := recover()
		overdue, transactions := c.end(r.ctx)
		result, failed := ask{verb: verbAccept}, ""
		switch {
		case overdue != nil:
			r.watchdog.onReturned(overdue)
			result, failed = askFailed(overdue.reason), string(ReasonDeadlineExceeded)
		case panicked != nil:
			reason := fmt.Sprintf("panic: %v", panicked)
			r.logFailure(messages[0], fmt.Errorf("%s\n%s", reason, debug.Stack()))
			result, failed = askFailed(reason), failedInHandler
		case err != nil && r.ctx.Err() != nil:
			result, failed = askGiveBack(0), string(ErrClosed)
		case err != nil:
			r.logFailure(messages[0], err)
			result, failed = askFailed(fmt.Sprint(err)), failedInHandler // survives a nil pointer in the interface
		}
		processing.end(since, failed)
		for _, t := range transactions {
			t.onHandlerEnd(result.reason)
		}
		r.finish(result, messages)
	}()
	ctx := c.ctx
	if len(messages) == 1 {
		ctx = messages[0].Context(ctx)
	}
	err = handler(ctx)
}

func (r *runner) finish(a ask, messages []*Received) {
	if r.worker != nil {
		r.worker.finish(a, messages...)
		return
	}
	for _, m := range messages {
		r.settle(m.source, m.hold, a)
	}
}

func (r *runner) logFailure(m *Received, err error) {
	r.mu.Lock()
	if now := monotonic(); now >= r.periodEnds {
		r.periodEnds, r.lines = now.add(failurePeriod), 0
	}
	if r.lines == failureLinesMax {
		r.leftOut++
		r.mu.Unlock()
		return
	}
	feed := r.consumer.feed
	facts := []any{"topic", feed.topic, "id", m.ID, "attempt", m.Attempt, "error", err}
	if r.leftOut > 0 {
		facts = append(facts, "not_logged", r.leftOut)
	}
	r.lines, r.leftOut = r.lines+1, 0
	r.mu.Unlock()
	feed.life.client.log.Warn("a handler failed", facts...)
}

// settle keeps the turn until the server knows of a release: by then it has taken back the later messages of the key, which may be
// parked here.
func (r *runner) settle(s *source, h *hold, a ask) {
	end := s.endOf(h)
	if end == nil {
		end = s.ask(h, a).request
	}
	if end.verb == verbRelease && (r.byKey || r.bySegment) {
		for waited := (*request)(nil); end != nil && end != waited; waited, end = end, s.endOf(h) { // a late one has a successor
			<-Settling{s, end}.Done()
		}
	}
}

func (s *source) endOf(h *hold) *request {
	s.mu.Lock()
	defer s.mu.Unlock()
	return h.end
}

// begin starts the processing time of a message, and reports whether that is still held, and whether a handler may get it now.
func (s *source) begin(h *hold, keep time.Duration) (held, admitted bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if h.lease > 0 {
		h.keepUntil = monotonic().add(keep)
	}
	return h.isHeld(), h.isHeld() && s.admit(h)
}
