package geminga

import (
	"cmp"
	"hash/maphash"
	"math"
	"sync"
	"time"

	pb "geminga.io/sdks/go/gemingav1"
)

// pollLasts: a call that has ended without a message still asks for one job for this long, so that polling works.
const pollLasts = 5 * time.Second

var turnSeed = maphash.MakeSeed()

// waiter is a call of Receive, a batch that is being gathered, or an idle handler.
type waiter struct {
	isPool, isBatch bool
	// places is the number of messages that it still wants, and taken that of those it has.
	places, taken int
	// isCounted: its places are in the worker's. isComplete: no further message can join its batch.
	isCounted, isComplete bool
	// takenAt is the time of the last take, which saves a pool one reading of the clock for each message.
	takenAt instant
}

// worker is the state that the application's side shares with the goroutine of a Work stream (working.go).
type worker struct {
	feed *feed
	// wake is the goroutine's.
	wake signal

	// mu is also the lock of its sources, which only keep holds and settles.
	mu      sync.Mutex
	jobs    jobs
	sources map[uint32]*source
	active  map[uint32]bool
	kind    SubscriptionType
	// alone is reported as started, and waits for its isolation.
	alone *Received
	// watchdog is that of the last Run. overdue counts its overdue handlers, and overdueMax is the most since the last report.
	watchdog            *watchdog
	overdue, overdueMax int

	// places is the sum over the waiters, and batches counts those that gather one.
	places, batches int
	pollsUntil      instant
	// isUsed: the application has asked for a job. isPool and runsBatches describe its last call.
	isUsed, isPool, runsBatches bool
	endsBatch                   bool
	// lingers: the goroutine wakes soon by itself. starves: a waiter gets nothing until the next report.
	lingers, starves bool
	closing, ended   bool
	// failure is reported once.
	failure *Error
}

// runContent is a run's batch. It is decoded when its first job starts.
type runContent struct {
	delivery *pb.Delivery
	messages []Received
	damaged  map[*job]error
}

func (w *worker) sourceOf(segment uint32) *source {
	s := w.sources[segment]
	if s == nil {
		s = &source{segment: segment, feed: w.feed, worker: w, wake: w.wake, mu: &w.mu}
		s.settles.mayHold, s.settles.onDrop = true, w.jobs.onDrop
		w.sources[segment] = s
	}
	return s
}

// take starts a job for the waiter. Without one it counts the waiter, until that has no place left or calls leave.
func (w *worker) take(t *waiter) (*Received, *Error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.ended || w.closing {
		err := cmp.Or(w.failure, closedError("consumer"))
		w.failure = nil
		w.feed.ready.notify()
		return nil, err
	}
	w.isUsed, w.isPool, w.runsBatches = true, t.isPool, t.isPool && t.isBatch
	now, wasCounted := monotonic(), t.isCounted
	w.count(t, false)
	m := w.next(t, now)
	if m != nil {
		t.places, t.taken, t.takenAt, w.pollsUntil = t.places-1, t.taken+1, now, 0
		j := m.hold.job
		w.feed.consumed.add(j == &j.run.jobs[len(j.run.jobs)-1])
	} else {
		w.feed.consumed.record()
	}
	if w.places > 0 && (m != nil || t.isComplete) && w.jobs.next(now) != nil {
		w.feed.ready.notify()
	}
	if m == nil && !t.isPool && !t.isBatch && w.waitsForSettles() {
		w.feed.warnOfStalledReceive()
	}
	w.count(t, t.places > 0 && !t.isComplete)
	w.starves = w.starves || (m == nil && w.jobs.waiting == 0 && (!wasCounted || t.isBatch))
	w.changed()
	return m, nil
}

// waitsForSettles reports whether no job comes until the application settles a message that it has.
func (w *worker) waitsForSettles() (waits bool) {
	if !w.endsBatch || w.jobs.waiting > 0 || w.alone != nil {
		return false
	}
	for _, s := range w.sources {
		s.settles.byOffset.each(0, math.MaxUint64, func(h *hold) { waits = waits || (h.state == holdSeen && h.end == nil) })
	}
	return waits
}

func (w *worker) changed() {
	if w.starves || !w.lingers {
		w.wake.notify()
	}
}

func (w *worker) count(t *waiter, isCounted bool) {
	if t.isCounted == isCounted {
		return
	}
	by := -1
	if t.isCounted = isCounted; isCounted {
		by = 1
	}
	if w.places += by * t.places; t.isBatch {
		w.batches += by
	}
}

// leave ends a wait. A worker may be nil.
func (w *worker) leave(t *waiter) {
	if w == nil || !t.isCounted {
		return
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.count(t, false); t.taken == 0 && !t.isPool {
		w.pollsUntil = monotonic().add(pollLasts)
	}
	w.changed()
}

// demand is the number of jobs that the application could start now.
func (w *worker) demand(now instant) int {
	if w.places == 0 && now < w.pollsUntil {
		return 1
	}
	return w.places
}

func (w *worker) next(t *waiter, now instant) *Received {
	for {
		if m := w.alone; m != nil && (!m.hold.isHeld() || now >= m.hold.job.expiresAt) {
			w.giveBackAlone(now)
		}
		j := w.jobs.next(now)
		switch {
		case t.taken > 0 && (w.alone != nil || (j == nil && w.endsBatch) || (j != nil && j.hold.suspect != nil)):
			t.isComplete = true
			return nil
		case w.alone != nil:
			m := w.alone
			if !m.source.admit(m.hold) {
				return nil
			}
			w.alone = nil
			return m
		case j == nil || (j.hold.suspect == nil && !j.run.source.admit(&j.hold)):
			return nil
		}
		if m := w.start(j, t, now); m != nil && j.hold.suspect != nil {
			w.alone = m
		} else if m != nil {
			return m
		}
	}
}

// start returns nil if the job is blocked, or is settled without the application.
func (w *worker) start(j *job, t *waiter, now instant) *Received {
	h := &j.hold
	m, damage := j.message()
	if damage != nil {
		w.settleUnseen(j, rejection(damage.Error()), now)
		return nil
	}
	if t.isBatch || !t.isPool {
		w.jobs.start(j)
	} else if turn, hangs := w.handlerTurn(m); hangs {
		w.settleUnseen(j, askFailed(stillHangs), now)
		return nil
	} else if !w.jobs.startHandler(j, turn) {
		h.endWork()
		return nil
	}
	h.state = holdSeen
	return m
}

func (w *worker) settleUnseen(j *job, a ask, now instant) {
	w.jobs.start(j)
	j.hold.state = holdSeen
	j.run.source.request(&j.hold, a, now)
}

// handlerTurn is turnOf, but a message without an order waits for the handler of its earlier delivery. hangs: that handler is hung.
func (w *worker) handlerTurn(m *Received) (turn uint64, hangs bool) {
	turn = w.turnOf(m)
	isOrdered := turn != 0
	if !isOrdered {
		turn = w.jobs.earlierTurn(m.hold.job)
	}
	if w.overdue == 0 || turn == 0 {
		return turn, false
	}
	holder := w.watchdog.holderOf(turn)
	isHung := holder != nil && holder.isHung()
	if isOrdered && isHung { // the broker has no other worker for it
		w.watchdog.giveUp()
	}
	return turn, !isOrdered && isHung
}

// failOverdue releases the unsettled messages of an overdue handler, and returns the turn that it keeps until it returns.
func (w *worker) failOverdue(a ask, messages []*Received, now instant) uint64 {
	for _, m := range messages {
		if m.hold.end == nil {
			m.source.request(m.hold, a, now)
		}
	}
	j := messages[0].hold.job
	w.jobs.keepTurn(j)
	return j.turn
}

// onOverdue is called when the number of overdue handlers has changed.
func (w *worker) onOverdue(handlers int) {
	w.overdue, w.overdueMax = handlers, max(w.overdueMax, handlers)
	w.wake.notify()
}

func (w *worker) turnOf(m *Received) uint64 {
	switch {
	case !sharesWork(w.kind):
		return uint64(m.ID.Segment) + 1
	case w.kind == KeyShared && m.Key != nil:
		return maphash.Bytes(turnSeed, m.Key) | 1
	}
	return 0
}

func (j *job) message() (*Received, error) {
	content := j.run.content
	if content.messages == nil {
		content.decode(j.run)
	}
	return &content.messages[j.number-j.run.jobs[0].number], content.damaged[j]
}

func (c *runContent) decode(run *jobRun) {
	s := run.source
	u := unpack(c.delivery, s.segment)
	c.messages = make([]Received, len(run.jobs))
	for i := range run.jobs {
		m, j := &c.messages[i], &run.jobs[i]
		m.Attempt, m.source, m.hold = int(max(c.delivery.Attempt, 1)), s, &j.hold
		if why := u.read(j.hold.offset, &m.Stored); why != nil {
			if c.damaged == nil {
				c.damaged = map[*job]error{}
				s.feed.logRejected(Damage{s.segment, j.hold.offset, j.hold.offset, why.Error()})
			}
			c.damaged[j] = why
		}
	}
}

func (w *worker) giveBackAlone(now instant) {
	if m := w.alone; m != nil {
		w.alone = nil
		m.source.request(m.hold, askGiveBack(0), now)
		w.jobs.finish(m.hold.job, false)
	}
}

// finish settles the messages of a handler that has returned, unless it has done so itself.
func (w *worker) finish(a ask, messages ...*Received) {
	now := monotonic()
	w.mu.Lock()
	defer w.mu.Unlock()
	for _, m := range messages {
		h := m.hold
		if h.end == nil {
			m.source.request(h, a, now)
		}
		isAccepted := h.state == holdAccepted || (h.isHeld() && h.end != nil && h.end.accepts())
		w.jobs.finish(h.job, isAccepted || h.job.isCommitted)
	}
	w.changed()
}

// onTransactionEnd is called for each job that the transaction has accepted.
func (w *worker) onTransactionEnd(j *job, isCommitted bool) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if j.isCommitted = isCommitted; !isCommitted {
		w.jobs.fail(j)
		w.changed()
	}
}

// returnWaiting is called when a pool stops, and when the consumer closes.
func (w *worker) returnWaiting() {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.closing, w.pollsUntil = w.feed.closed.Load(), 0
	w.giveBackAlone(monotonic())
	w.jobs.returnLate(never)
	w.wake.notify()
}

func (w *worker) isActive(segment uint32) bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	isActive, isAssigned := w.active[segment]
	return !w.ended && (isActive || (!isAssigned && w.kind != Failover))
}

// retire ends an unused worker without leaving, so that Consume streams can take its place. It reports false if it has ended before.
func (w *worker) retire() bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	hasEnded := w.ended
	w.ended = true
	w.wake.notify()
	return !hasEnded
}
