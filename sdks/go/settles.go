package geminga

import (
	"cmp"
	"math"
	"slices"
	"time"

	pb "geminga.io/sdks/go/gemingav1"
)

// settleTimeout ends the wait for a confirmation, not the settle.
const settleTimeout = time.Minute

// unawaitedSince is the feature level since which servers know unawaited accepts and flushes.
const unawaitedSince = 11

// settles are the requests of one segment that have no answer, and what is held there.
//
//	ask -> waiting -> in a frame -> settled
//	          ^           |-> refused for now: waits again
//	          |           `-> one of several is not held: its halves wait again; alone: not held
//	          `-- a break: under the handle that the next stream grants
//
// settles_frames.go makes the frames, and takes their answers.
type settles struct {
	holds
	waiting []*request
	flights map[uint64]*flight
	token   uint64
	// mark is the first offset that is not settled, as last reported.
	mark uint64
	// awaited counts requests that somebody may wait for; differing the releases, rejects and acks in transactions.
	awaited, differing int
	// mayHold: the server can hold the record of an accept that nobody waits for. urgent: somebody has begun to wait for a request
	// that the server has not been asked to write at once.
	mayHold, urgent bool
	// unflushed is the token of the last frame if that was unawaited, and no flush has followed it. lastAwaited is that of the last
	// frame of requests that is answered at once.
	unflushed, lastAwaited uint64
}

// ask takes a request; it may be answered at once.
func (s *settles) ask(h *hold, a ask, now instant) *request {
	switch {
	case a.verb == verbAcceptUpTo:
		return s.askUpTo(h, now)
	case !h.isHeld():
		return s.answerWithout(h, a)
	case a.verb == verbExtend || h.end == nil:
		r := h.requests.next()
		r.ask, r.hold, r.deadline = a, h, now.add(settleTimeout)
		return s.enter(r)
	case h.end.ask == a:
		h.end.deadline = min(h.end.deadline, now.add(settleTimeout))
		return h.end
	}
	return &request{answered: true, err: notHeld()} // it is being settled in another way
}

// answerWithout is for a message that is not held: only an accept of what is known to be settled succeeds.
func (s *settles) answerWithout(h *hold, a ask) *request {
	if a.accepts() && h.state == holdAccepted && h.era == s.era {
		return &request{answered: true}
	}
	return &request{answered: true, err: notHeld()}
}

// askUpTo presents the highest message that is held up to h.
func (s *settles) askUpTo(h *hold, now instant) *request {
	if answer := s.answerWithout(h, ask{verb: verbAccept}); !h.isHeld() && answer.err != nil {
		return answer
	}
	top, overtakes := h, false
	var open []*hold
	if !h.isHeld() || s.differing > 0 {
		s.each(0, h.offset, func(below *hold) {
			if below.end != nil && !below.end.accepts() {
				overtakes = true
			} else if below.state == holdSeen {
				open = append(open, below)
			}
		})
		if h.isHeld() && h.end != nil && !h.end.accepts() {
			return &request{answered: true, err: notHeld()}
		}
		if len(open) == 0 {
			return &request{answered: true}
		}
		slices.SortFunc(open, byOffset)
		top = open[len(open)-1]
	}
	if !overtakes {
		return s.enter(&request{verb: verbAcceptUpTo, hold: top, deadline: now.add(settleTimeout)})
	}
	// To accept everything would overtake a release or a reject, so each is accepted by itself. Frames are answered in order.
	for _, below := range open {
		s.ask(below, ask{verb: verbAccept}, now)
	}
	return top.end
}

func (s *settles) enter(r *request) *request {
	switch r.verb {
	case verbExtend:
		r.hold.extending++
	case verbAccept, verbRelease, verbReject:
		r.hold.end = r
	}
	s.count(r, 1)
	s.urgent = s.urgent || !r.accepts() || r.hold.suspect != nil // an isolation lasts until the answer
	s.waiting = append(s.waiting, r)
	return r
}

func (s *settles) count(r *request, by int) {
	if !r.own {
		s.awaited += by
	}
	if r.verb >= verbRelease || r.txn != "" {
		s.differing += by
	}
}

func (s *settles) answer(r *request, err *Error) {
	if r.answered {
		return
	}
	r.answered, r.err = true, err
	s.count(r, -1)
	if r.verb == verbExtend {
		r.hold.extending--
	}
	if err != nil && r.hold.end == r && r.hold.isHeld() {
		r.hold.end = nil // it may be asked again
	}
	if r.done != nil {
		close(r.done)
	}
}

// delivered notes a message that has come.
func (s *settles) delivered(h *hold, now instant) {
	if h.offset < s.mark { // the subscription was moved back
		s.mark = h.offset
		s.era++
	}
	before := s.put(h, now)
	if before == nil || before.end == nil {
		return
	}
	switch r := before.end; {
	case r.verb == verbRelease && r.sent: // it has had its effect, though its answer comes later
		s.answer(r, nil)
	case r.verb == verbAccept && !r.sent: // a settled message does not come again
		r.uncertain = false
	}
}

func (s *settles) marked(mark uint64) {
	if mark < s.mark {
		s.era++
	}
	s.mark = mark
	s.settledBelow(mark)
}

// broken makes all requests wait for the next stream.
func (s *settles) broken() {
	for _, f := range s.flights {
		for _, r := range f.requests {
			r.sent, r.uncertain = false, true
			s.waiting = append(s.waiting, r)
		}
	}
	clear(s.flights)
}

// opened reports whether only what was claimed is granted.
func (s *settles) opened(opened *pb.ConsumeOpened, now instant) bool {
	s.mayHold, s.urgent = opened.FeatureLevel >= unawaitedSince, true // a caller may have waited since before the break
	s.marked(opened.MarkDeleteNext)
	if !s.regrant(opened.Granted, s.mark, fromMillis(opened.Settings.GetLeaseMs()), now) {
		return false
	}
	for _, r := range s.waiting {
		r.uncertain = r.uncertain && !r.hold.isHeld() // what is granted was not settled before the break
	}
	s.each(0, math.MaxUint64, func(h *hold) {
		if h.state == holdUnseen && h.end == nil {
			s.enter(&request{ask: askGiveBack(0), hold: h, deadline: never, own: true})
		}
	})
	return true
}

// disown is for handles that the server does not know: it is another subscription of the same name.
func (s *settles) disown() {
	s.era++
	s.each(0, math.MaxUint64, func(h *hold) { s.drop(h, holdLost) })
}

// prune answers what need not be sent, and puts the rest in the order of sending. An accept of what was not granted is presented once
// more under its old handle: the server answers one that it took before the break with success.
func (s *settles) prune() {
	s.waiting = slices.DeleteFunc(s.waiting, func(r *request) bool {
		switch state := r.hold.state; {
		case r.hold.isHeld(), (r.accepts() || r.txn != "") && state == holdDenied:
		case r.verb == verbAcceptUpTo && state == holdAccepted && r.hold.offset >= s.mark: // those before it may not be
		case r.accepts() && state == holdAccepted:
			s.answer(r, nil)
		default:
			s.answer(r, r.notHeld())
		}
		return r.answered
	})
	if !slices.IsSortedFunc(s.waiting, bySending) {
		slices.SortStableFunc(s.waiting, bySending)
	}
}

func bySending(a, b *request) int {
	return cmp.Or(cmp.Compare(min(a.verb, verbAccept), min(b.verb, verbAccept)), byOffset(a.hold, b.hold))
}

// eachRequest puts what visit returns in the place of each.
func (s *settles) eachRequest(visit func(*request) *request) {
	for i, r := range s.waiting {
		s.waiting[i] = visit(r)
	}
	for _, f := range s.flights {
		for i, r := range f.requests {
			f.requests[i] = visit(r)
		}
	}
}

// expire ends the waits whose time is over.
func (s *settles) expire(now instant) {
	s.eachRequest(func(r *request) *request {
		if r.deadline <= now && !r.answered {
			defer s.answer(r, failure(ErrIndeterminate, "the settle was not confirmed in time"))
			if r.verb != verbExtend {
				return s.successor(r)
			}
		}
		return r
	})
	s.prune()
}

// successor goes on with a late request: nobody else would settle its message, which would be claimed after each break.
func (s *settles) successor(late *request) *request {
	r := *late
	r.deadline, r.done = never, nil
	if r.hold.end == late {
		r.hold.end = &r
	}
	s.count(&r, 1)
	return &r
}

// fail is for when nothing can be settled any more.
func (s *settles) fail(err *Error) {
	unsure := failure(ErrIndeterminate, "the settle was not confirmed: %s", err.words())
	s.eachRequest(func(r *request) *request {
		if r.sent || r.uncertain {
			s.answer(r, unsure)
		} else {
			s.answer(r, err)
		}
		return r
	})
	s.waiting, s.flights = nil, nil
}
