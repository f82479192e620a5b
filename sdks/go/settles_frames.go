package geminga

import (
	"cmp"

	pb "geminga.io/sdks/go/gemingav1"
)

// flight is one frame without an answer: requests of the application, or leases that the SDK renews.
type flight struct {
	flightKey
	ranges   []*pb.OffsetRange
	requests []*request
	renewed  []*hold
	// covered is what the application had when an accept of everything was sent: a message that was released may come again behind it.
	covered []*hold
}

// flightKey is equal for what may share a frame.
type flightKey struct {
	ask      ask
	handle   string
	together int
}

// gathering sorts messages, whose offsets rise, into at most so many frames.
type gathering struct {
	space   int
	flights []*flight
}

// add returns the frame that names the offset now; nil if there is no space.
func (g *gathering) add(key flightKey, offset uint64) *flight {
	var f *flight
	for i := len(g.flights) - 1; i >= 0 && f == nil; i-- {
		if g.flights[i].flightKey == key {
			f = g.flights[i]
		}
	}
	switch {
	case f != nil && key.ask.verb == verbAcceptUpTo: // the highest covers the others
		f.ranges[0].Last = offset
		return f
	case f != nil && (key.together == 0 || len(f.requests) < key.together):
		if extendLast(f.ranges, offset) {
			return f
		}
		if len(f.ranges) < rangesMax {
			break
		}
		fallthrough
	default:
		if len(g.flights) >= g.space {
			return nil
		}
		f = &flight{flightKey: key}
		g.flights = append(g.flights, f)
	}
	f.ranges = append(f.ranges, &pb.OffsetRange{First: offset, Last: offset})
	return f
}

// frames makes at most so many of what waits.
func (s *settles) frames(space int) []*pb.Settle {
	s.prune()
	g, left := gathering{space: space}, s.waiting[:0]
	for _, r := range s.waiting {
		if f := g.add(flightKey{r.ask, r.hold.handle, r.together}, r.hold.offset); f != nil {
			r.sent, f.requests = true, append(f.requests, r)
		} else {
			left = append(left, r)
		}
	}
	clear(s.waiting[len(left):])
	s.waiting = left
	return s.launch(g.flights)
}

// renewals makes at most so many frames that keep leases from running out.
func (s *settles) renewals(space int, now instant) []*pb.Settle {
	g := gathering{space: space}
	for _, h := range s.renewable(now) {
		// Not "the subscription's", which may have become shorter than the time to the next renewal.
		if f := g.add(flightKey{ask: ask{verb: verbExtend, time: h.lease}, handle: h.handle}, h.offset); f != nil {
			h.renewAt, f.renewed = now.add(h.lease/2), append(f.renewed, h)
		}
	}
	return s.launch(g.flights)
}

func (s *settles) launch(flights []*flight) (frames []*pb.Settle) {
	if s.flights == nil {
		s.flights = map[uint64]*flight{}
	}
	for _, f := range flights {
		if f.ask.verb == verbAcceptUpTo {
			s.each(0, f.ranges[0].Last, func(h *hold) {
				if h.state == holdSeen {
					f.covered = append(f.covered, h)
				}
			})
		}
		s.token++
		s.flights[s.token] = f
		frame := f.ask.frame(s.token, f.handle, f.ranges)
		frame.Unawaited, s.unflushed = s.mayHold && !s.urgent && f.ask.accepts(), 0 // any other settle is a flush too
		if frame.Unawaited {
			s.unflushed = s.token
		} else if len(f.requests) > 0 {
			s.lastAwaited = s.token
		}
		frames = append(frames, frame)
	}
	return frames
}

// anyInFlight reports whether a frame of the application's requests has no answer.
func (s *settles) anyInFlight() bool {
	for _, f := range s.flights {
		if len(f.requests) > 0 {
			return true
		}
	}
	return false
}

// hasUnflushed reports whether the server may be holding the record of an accept.
func (s *settles) hasUnflushed() bool { return s.flights[s.unflushed] != nil }

// settled: the frame with this token is durable.
func (s *settles) settled(token, mark uint64, now instant) {
	if s.flights[token] != nil {
		s.confirm(token, now)
		s.marked(mark)
	}
}

// confirm answers the requests of a frame in flight.
func (s *settles) confirm(token uint64, now instant) {
	f := s.flights[token]
	delete(s.flights, token)
	for _, h := range f.covered {
		s.drop(h, holdAccepted)
	}
	for _, r := range f.requests {
		// Revoked on its way, so it may have settled the redelivery. Its transaction must not commit: an earlier message is redelivered
		// after an abort, and comes first.
		if r.txn != "" && r.hold.state == holdLost {
			s.answer(r, notHeld())
		}
		switch h := r.hold; r.verb {
		case verbExtend:
			time := cmp.Or(max(r.time, 0), h.lease)
			h.renewAt, h.keepUntil = now.add(time/2), max(h.keepUntil, now.add(r.time))
		case verbRelease:
			s.drop(h, holdLost)
		case verbAccept, verbReject:
			if !h.isHeld() && h.job == nil { // the server tells deliveries apart by nothing but their handles
				if again := s.byOffset.get(h.offset); again != nil && again.handle == f.handle {
					h = again
				}
			}
			if r.accepts() {
				s.drop(h, holdAccepted)
			} else {
				s.drop(h, holdLost)
			}
		}
		s.answer(r, nil)
	}
}

// refused: the frame with this token had no effect. It returns the messages that are still held although the application has left them
// to a transaction.
func (s *settles) refused(token uint64, err *Error, now instant) (unsettled []*hold) {
	f := s.flights[token]
	if f == nil {
		return nil
	}
	delete(s.flights, token)
	for _, h := range f.renewed {
		h.renewAt = now.add(h.lease / 8)
	}
	s.urgent = true // for the requests that are sent again
	forNow, gone := err.Retry != RetryNever, err.Reason == ReasonInvalidHandle
	for _, r := range f.requests {
		r.sent = false
		switch {
		case forNow:
			r.uncertain = r.uncertain || err.Retry == RetrySameSequence
			s.waiting = append(s.waiting, r)
		case gone && len(f.requests) > 1 && r.verb != verbAcceptUpTo: // it may be another one that is not held
			r.together = (len(f.requests) + 1) / 2
			s.waiting = append(s.waiting, r)
		case gone:
			s.drop(r.hold, holdLost)
			s.answer(r, r.notHeld())
		default:
			s.answer(r, err)
			if r.txn != "" && r.hold.isHeld() {
				unsettled = append(unsettled, r.hold)
			}
		}
	}
	return unsettled
}
