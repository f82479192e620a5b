package geminga

import (
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	pb "geminga.io/sdks/go/gemingav1"
)

func offsetsOf(ranges []*pb.OffsetRange) (offsets []uint64) {
	for _, r := range ranges {
		for offset := r.First; offset <= r.Last; offset++ {
			offsets = append(offsets, offset)
		}
	}
	return offsets
}

// cursor is the other side of settles: the handle of each message that is out, and what became of the others.
type cursor struct {
	out     map[uint64]string
	ended   map[uint64]verb
	replies []func()
}

func (c *cursor) mark() (mark uint64) {
	for c.ended[mark] == verbAccept {
		mark++
	}
	return mark
}

func (c *cursor) take(s *settles, frame *pb.Settle, busy bool) {
	v, handle, ranges := verbAccept, frame.GetAccept().GetHandle(), frame.GetAccept().GetRanges()
	if release := frame.GetRelease(); release != nil {
		v, handle, ranges = verbRelease, release.Handle, release.Ranges
	}
	var err *Error
	for _, offset := range offsetsOf(ranges) {
		if c.out[offset] != string(handle) && (v != verbAccept || c.ended[offset] != verbAccept) {
			err = refusal(ReasonInvalidHandle, "")
		}
	}
	if busy {
		err = refusal(ReasonBusy, "")
	}
	if err != nil {
		c.replies = append(c.replies, func() { s.refused(frame.Token, err, 0) })
		return
	}
	for _, offset := range offsetsOf(ranges) {
		delete(c.out, offset)
		c.ended[offset] = v
	}
	mark := c.mark()
	c.replies = append(c.replies, func() { s.settled(frame.Token, mark, 0) })
}

func TestEverySettleIsAnsweredAndTruly(t *testing.T) {
	seeds(t, func(r *rand.Rand) error {
		var (
			s        settles
			frames   []*pb.Settle
			open     []*hold
			requests []*request
			next     uint64
		)
		c, handle := cursor{out: map[uint64]string{}, ended: map[uint64]verb{}}, "0"
		for turn := 0; turn < 500 || len(open) > 0 || s.awaited > 0; turn++ {
			if turn > 100_000 {
				return errors.New("a settle is never answered")
			}
			calm := turn >= 500
			switch step := r.IntN(40); {
			case step < 10 && !calm:
				h := &hold{offset: next, handle: handle, state: holdSeen}
				s.delivered(h, 0)
				c.out[next], open, next = handle, append(open, h), next+1
			case step < 20 && len(open) > 0:
				at, a := r.IntN(len(open)), []ask{{verb: verbAccept}, {verb: verbAccept}, askRelease()}[r.IntN(3)]
				request := s.ask(open[at], a, 0)
				request.ask, request.hold = a, open[at]
				requests, open = append(requests, request), slices.Delete(open, at, at+1)
			case step < 22:
				frames = append(frames, s.frames(1+r.IntN(3))...)
			case step < 30 && len(frames) > 0:
				c.take(&s, popFront(&frames), !calm && r.IntN(6) == 0)
			case step < 38 && len(c.replies) > 0:
				c.replies[0]()
				c.replies = c.replies[1:]
			case step == 38 && !calm: // a lease ends, and the word of it is on its way
				if offset := r.Uint64N(next + 1); c.out[offset] != "" {
					revoked := &pb.Revoked{Handle: []byte(handle), Ranges: []*pb.OffsetRange{{First: offset, Last: offset}}}
					delete(c.out, offset)
					c.replies = append(c.replies, func() { s.revoke(revoked) })
				}
			case step == 39 && !calm:
				s.broken()
				frames, c.replies, handle = nil, nil, fmt.Sprint(turn)
				before, granted := maps.Clone(c.out), &pb.Claim{Handle: []byte(handle)}
				clear(c.out)
				for _, claim := range s.claims(20 + r.IntN(200)) {
					for _, offset := range offsetsOf(claim.Ranges) {
						if before[offset] == string(claim.Handle) && r.IntN(8) > 0 {
							c.out[offset], granted.Ranges = handle, append(granted.Ranges, &pb.OffsetRange{First: offset, Last: offset})
						}
					}
				}
				if !s.opened(&pb.ConsumeOpened{MarkDeleteNext: c.mark(), Granted: []*pb.Claim{granted}}, 0) || s.byOffset.count != len(c.out) {
					return errors.New("what is held is not what was granted")
				}
			}
		}
		for _, q := range requests {
			done := c.ended[q.hold.offset] == q.verb
			if !q.answered || (q.err == nil && !done) || (errors.Is(q.err.plain(), ErrNotHeld) && (done || c.out[q.hold.offset] != "")) {
				return fmt.Errorf("message %d: the answer is %v, and that it happened %v", q.hold.offset, q.err, done)
			}
		}
		if s.byOffset.count > 0 || s.differing != 0 {
			return errors.New("something is left behind")
		}
		return nil
	})
}

func TestALeaseIsRenewedInTimeUntilTheApplicationHadItsTime(t *testing.T) {
	seeds(t, func(r *rand.Rand) error {
		var s settles
		h := &hold{lease: time.Duration(1+r.IntN(300)) * time.Second, state: holdSeen}
		s.delivered(h, 0)
		h.keepUntil = instant(0).add(time.Duration(r.IntN(1000)) * time.Second)
		ends := instant(h.lease)
		for now := instant(0); now < ends; now = now.add(s.tick()) {
			for _, frame := range s.renewals(1, now) {
				if r.IntN(2) == 0 && ends.since(now) > h.lease/2 {
					s.refused(frame.Token, refusal(ReasonBusy, ""), now)
				} else {
					ends = now.add(h.lease)
					s.settled(frame.Token, 0, now)
				}
			}
		}
		if ends < h.keepUntil || ends > h.keepUntil.add(h.lease) {
			return fmt.Errorf("the lease ends at %d, the application's time at %d", ends, h.keepUntil)
		}
		return nil
	})
}

func TestAnAcceptUpToDoesNotOvertakeARelease(t *testing.T) {
	var s settles
	held := make([]hold, 4)
	for i := range held {
		held[i] = hold{offset: uint64(i), state: holdSeen}
		s.delivered(&held[i], 0)
	}
	s.ask(&held[1], askRelease(), 0)
	s.ask(&held[2], ask{verb: verbAcceptUpTo}, 0)
	frames := s.frames(9)
	if len(frames) != 2 || !slices.Equal(offsetsOf(frames[0].GetAccept().GetRanges()), []uint64{0, 2}) || frames[1].GetRelease() == nil {
		t.Errorf("the frames are %v", frames)
	}
}

// seen delivers messages under one handle, and hands them out.
func seen(s *settles, lease time.Duration, offsets ...uint64) (held []*hold) {
	for _, offset := range offsets {
		held = append(held, &hold{offset: offset, lease: lease, state: holdSeen})
		s.delivered(held[len(held)-1], 0)
	}
	return held
}

func TestAnAcceptUpToIsSentThoughItsLastMessageIsAcceptedMeanwhile(t *testing.T) {
	var s settles
	last := seen(&s, 0, 0, 1, 2)[2]
	s.ask(last, ask{verb: verbAccept}, 0)
	accept := s.frames(9)[0]
	upTo := s.ask(last, ask{verb: verbAcceptUpTo}, 0)
	s.settled(accept.Token, 0, 0)
	if frames := s.frames(9); upTo.answered || len(frames) != 1 {
		t.Errorf("it is answered: %v; the frames are %v", upTo.answered, frames)
	}
}

func TestAnAcceptUpToDoesNotCoverWhatComesWhileItIsOnItsWay(t *testing.T) {
	var s settles
	s.ask(seen(&s, 0, 0, 2)[1], ask{verb: verbAcceptUpTo}, 0) // 1 was released
	frame := s.frames(9)[0]
	again := seen(&s, 0, 1)[0]
	s.settled(frame.Token, 1, 0)
	if s.ask(again, ask{verb: verbAccept}, 0).answered || s.byOffset.count != 1 {
		t.Error("its accept is confirmed without the server")
	}
}

func TestASettleWhoseCallerHasWaitedInVainGoesOnAndIsNotOverruled(t *testing.T) {
	var s settles
	h, late := seen(&s, 0, 0)[0], instant(settleTimeout)
	for range 2 {
		release := s.ask(h, askRelease(), 0)
		if s.expire(late); !errors.Is(release.err.plain(), ErrIndeterminate) {
			t.Errorf("the answer is %v", release.err)
		}
	}
	s.ask(h, ask{verb: verbAccept}, late)
	frames := s.frames(9)
	if len(frames) != 1 || frames[0].GetRelease() == nil {
		t.Fatalf("the frames are %v", frames)
	}
	if s.settled(frames[0].Token, 0, late); s.awaited != 0 || s.differing != 0 {
		t.Error("something is left behind")
	}
}

func TestRunKeepsATurnUntilTheServerKnowsOfTheReleaseHoweverLongThatTakes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, free := &source{feed: new(feed), mu: new(sync.Mutex)}, newSignal()
		h := seen(&s.settles, 0, 0)[0]
		go func() {
			(&runner{byKey: true}).settle(s, h, askRelease())
			free.notify()
		}()
		synctest.Wait()
		s.mu.Lock()
		s.settles.expire(monotonic().add(settleTimeout))
		s.mu.Unlock()
		if synctest.Wait(); len(free) > 0 {
			t.Error("the later messages of the key go on")
		}
		s.end(nil)
		<-free
	})
}

func TestAClaimThatIsGrantedForAShorterLeaseIsRenewedInTime(t *testing.T) {
	var s settles
	seen(&s, time.Hour, 0)
	granted := []*pb.Claim{{Ranges: []*pb.OffsetRange{{}}}}
	s.opened(&pb.ConsumeOpened{Granted: granted, Settings: &pb.SubscriptionSettings{LeaseMs: 2000}}, 0)
	if s.tick() > time.Second || len(s.renewals(9, instant(time.Second))) != 1 {
		t.Error("the lease runs out")
	}
}
