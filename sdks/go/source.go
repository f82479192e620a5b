package geminga

import (
	"math"
	"sync"
	"time"

	pb "geminga.io/sdks/go/gemingav1"
)

// delivery waits to be handed out. It is decompressed when its turn comes, so that what waits is bounded by the credit.
type delivery struct {
	frame *pb.Delivery
	holds []hold
	// next is the first of them that was not handed out.
	next int
	// messages belongs to the application's side.
	messages slab[Received]
}

// source is what the application's side shares with the goroutine of one segment.
type source struct {
	segment uint32
	feed    *feed
	// worker is nil on a Consume stream.
	worker *worker
	// wake is the goroutine's.
	wake signal

	// The application's side, under the feed's lock: the delivery that is being handed out.
	current  *delivery
	unpacked unpacked
	// awaitsAdmission: the next message was not admitted.
	awaitsAdmission bool
	// parent must be handed out up to parentCut before this one; nil once it is.
	parent    *source
	parentCut uint64

	mu      *sync.Mutex
	settles settles
	order   order
	queue   []*delivery
	// takenMessages and takenBytes were handed out of the present stream.
	takenMessages, takenBytes uint64
	// grantAt is the totals from which the goroutine has credit to grant.
	grantAt credit
	// position: everything below it is queued, handed out or omitted. 0 between two streams.
	position uint64
	// readTo is where a reader goes on; 0: nothing was handed out.
	readTo                 uint64
	opened                 *pb.ConsumeOpened
	active, closing, ended bool
	// failure is reported once, after the queued messages.
	failure *Error
}

// deliver takes a delivery of so many messages.
func (s *source) deliver(frame *pb.Delivery, count uint64, now instant) {
	d := &delivery{frame: frame, holds: make([]hold, 0, count)}
	d.messages.expected = int(count)
	requests := &slab[request]{expected: int(count)} // apart from the delivery, whose payload a hold must not keep alive
	handle, lease := string(frame.Handle), fromMillis(frame.LeaseMs)
	for _, r := range frame.Deliver {
		for offset := r.First; offset <= r.Last; offset++ {
			d.holds = append(d.holds, hold{offset: offset, handle: handle, lease: lease, state: holdQueued, requests: requests})
		}
	}
	for i, left := range frame.ExpiresInMs[:min(len(frame.ExpiresInMs), len(d.holds))] {
		if left > 0 {
			d.holds[i].ttlEnd = now.add(fromMillis(left))
		}
	}
	if frame.Suspect {
		for i := range d.holds {
			d.holds[i].suspect = &suspect{isolation: s.feed.isolationOf(frame)}
		}
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.closing {
		return // given back with the end of the stream
	}
	if !s.feed.isReader {
		for i := range d.holds {
			s.settles.delivered(&d.holds[i], now)
		}
	}
	s.queue, s.position = append(s.queue, d), d.holds[len(d.holds)-1].offset+1
	s.feed.ready.notify()
}

// cut forgets the present stream: what the application has not seen comes again. It is under the lock, so that what is claimed is
// exactly what was handed out.
func (s *source) cut() {
	// A server of the first release would count an attempt for what is not claimed.
	claimsAll := s.opened.GetFeatureLevel() < 2
	for _, d := range s.queue {
		for i := d.next; i < len(d.holds) && !s.feed.isReader; i++ {
			if h := &d.holds[i]; claimsAll && h.isHeld() {
				h.state = holdUnseen
			} else {
				s.settles.drop(h, holdLost)
			}
		}
	}
	s.queue, s.takenMessages, s.takenBytes, s.active = nil, 0, 0, false
	s.grantAt, s.position = credit{}, 0
	s.order.newStream()
	s.settles.broken()
}

// firstQueued is the next message that would be handed out, or nil.
func (s *source) firstQueued() *hold {
	for _, d := range s.queue {
		for i := d.next; i < len(d.holds); i++ {
			if d.holds[i].isHeld() {
				return &d.holds[i]
			}
		}
	}
	return nil
}

// next hands out a message, or an error; neither if none waits. With begins, the application gets it at once. The caller has the feed's lock.
func (s *source) next(keep time.Duration, begins bool) (*Received, *Error) {
	for {
		d, h, err := s.advance(keep, begins)
		if d == nil {
			if !s.awaitsAdmission {
				s.current, s.unpacked = nil, unpacked{}
			}
			return nil, err
		}
		if d != s.current {
			s.current, s.unpacked = d, unpack(d.frame, s.segment)
		}
		m := d.messages.next()
		m.Attempt, m.source, m.hold = int(max(d.frame.Attempt, 1)), s, h
		why := s.unpacked.read(h.offset, &m.Stored)
		if why == nil {
			return m, nil
		}
		damage := s.passBy(d, h, why.Error())
		if s.feed.isReader {
			return nil, damage.asError()
		}
		s.feed.logRejected(damage)
	}
}

// advance marks the next message as seen.
func (s *source) advance(keep time.Duration, begins bool) (*delivery, *hold, *Error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.awaitsAdmission = false
	for len(s.queue) > 0 && !s.order.stalled && !s.closing {
		if d := s.queue[0]; d.holds[d.next].isHeld() && !s.order.admits(d.holds[d.next].offset) {
			s.wake.notify()
			break
		} else if h := &d.holds[d.next]; h.ttlEnd != 0 && h.isHeld() && monotonic() >= h.ttlEnd {
			// The server removes it, so the later ones do not wait for it.
			s.step()
			s.settleOwn(h, askGiveBack(0))
			continue
		} else if begins && h.isHeld() && !s.admit(h) {
			s.awaitsAdmission = true
			return nil, nil, nil
		}
		if d, h := s.step(); h.isHeld() { // else it was revoked while it waited
			h.state = holdSeen
			if h.lease > 0 {
				h.keepUntil = monotonic().add(keep)
			}
			return d, h, nil
		}
	}
	err := s.failure
	s.failure = nil
	return nil, nil, err
}

// step takes the front of the queue. Behind a delivery's last message its credit can be granted again.
func (s *source) step() (*delivery, *hold) {
	d := s.queue[0]
	h := &d.holds[d.next]
	d.next++
	s.readTo = h.offset + 1
	if d.next == len(d.holds) {
		popFront(&s.queue)
		s.takenMessages, s.takenBytes = s.takenMessages+uint64(len(d.holds)), s.takenBytes+uint64(len(d.frame.Payload))
		if s.takenMessages >= s.grantAt.messages || s.takenBytes >= s.grantAt.bytes {
			s.wake.notify()
		}
	}
	return d, h
}

// passBy rejects a message that cannot be decoded, and its neighbours if it is their batch that cannot.
func (s *source) passBy(d *delivery, h *hold, why string) Damage {
	s.mu.Lock()
	defer s.mu.Unlock()
	damage, reject := Damage{Segment: s.segment, First: h.offset, Why: why}, rejection(why)
	for {
		damage.Last = h.offset
		s.settleOwn(h, reject)
		if s.unpacked.err == nil || len(s.queue) == 0 || s.queue[0] != d || d.holds[d.next].offset != h.offset+1 {
			return damage
		}
		_, h = s.step()
	}
}

// settleOwn settles a message that the application does not get.
func (s *source) settleOwn(h *hold, a ask) {
	h.endWork()
	if h.isHeld() && h.end == nil && !s.feed.isReader && !s.ended {
		h.state, h.keepUntil = holdSeen, never
		s.settles.enter(&request{ask: a, hold: h, deadline: never, own: true})
	}
	s.wake.notify()
}

// ask hands a request to the goroutine.
func (s *source) ask(h *hold, a ask) Settling {
	if err := a.check(); err != nil {
		return settlingFailed(err)
	}
	now := monotonic()
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.request(h, a, now)
}

// request is ask under the lock.
func (s *source) request(h *hold, a ask, now instant) Settling {
	returns := s.order.promised && a.verb == verbRelease
	if a.verb != verbExtend {
		h.endWork()
	}
	if s.ended {
		h.endIsolation()
		if returns {
			s.queue = nil
		}
		return settlingFailed(closedError("consumer"))
	}
	if s.worker != nil && a.accepts() {
		s.worker.changed()
	} else if len(s.settles.waiting) == 0 || !a.accepts() { // otherwise it was notified already, and has its timer
		s.wake.notify()
	}
	r := s.settles.ask(h, a, now)
	if returns && !r.answered {
		s.order.released(h)
	}
	if s.worker != nil && a.verb == verbRelease && !r.answered {
		s.worker.jobs.fail(h.job)
	}
	return Settling{s, r}
}

// end fails what has no answer. The application hears of failure, if there is one, behind what was delivered.
func (s *source) end(failure *Error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.ended {
		return
	}
	s.active, s.failure = false, failure
	if failure == nil {
		failure, s.queue = closedError("consumer"), nil
	}
	if len(s.order.returning) > 0 { // nothing can bring them in order any more
		s.queue = nil
	}
	s.failSettles(failure)
	s.feed.ready.notify()
}

// failSettles fails the unanswered settles and all later ones.
func (s *source) failSettles(failure *Error) {
	s.ended = true
	s.settles.fail(failure)
	s.settles.each(0, math.MaxUint64, (*hold).endIsolation)
}
