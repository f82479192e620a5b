package geminga

import (
	"fmt"
	"sync"
	"testing"

	pb "geminga.io/sdks/go/gemingav1"
)

// accepting is a consumer's segment that has handed out three messages, with a stream that the test reads.
type accepting struct {
	*consuming
	t    *testing.T
	held []*hold
	now  instant
}

func newAccepting(t *testing.T, serverLevel uint32) *accepting {
	s := &consuming{source: &source{feed: new(feed), mu: new(sync.Mutex), wake: newSignal()}, settleAt: never}
	s.line, s.leaveBy = &line[pb.ConsumeFrame, pb.ConsumeReply]{out: make(chan *pb.ConsumeFrame, consumeFramesMax)}, never
	s.source.settles.opened(&pb.ConsumeOpened{FeatureLevel: serverLevel}, 0)
	a := &accepting{consuming: s, t: t, held: seen(&s.source.settles, 0, 0, 1, 2)}
	a.sends()
	return a
}

func (a *accepting) accept(offset int) Settling {
	return a.source.ask(a.held[offset], ask{verb: verbAccept})
}

// sends lets the linger time pass, and compares the frames that go out.
func (a *accepting) sends(wanted ...string) {
	a.t.Helper()
	a.now = a.now.add(settleLinger)
	a.sendSettles(a.now)
	var got []string
	for len(a.line.out) > 0 {
		switch frame := <-a.line.out; {
		case frame.GetFlush() != nil:
			got = append(got, "flush")
		case frame.GetSettle().GetUnawaited():
			got = append(got, "unawaited")
		default:
			got = append(got, "settle")
		}
	}
	if fmt.Sprint(got) != fmt.Sprint(wanted) {
		a.t.Errorf("the frames are %v, want %v", got, wanted)
	}
}

func TestAnAcceptIsUnawaitedUntilSomebodyWaitsAndIsConfirmedOnlyByTheServer(t *testing.T) {
	a := newAccepting(t, unawaitedSince)
	first := a.accept(0)
	a.sends("unawaited")
	a.accept(1)
	a.sends("unawaited") // although the first has no answer
	a.sends()
	first.Done()
	a.sends("flush")
	a.sends()
	if first.request.answered {
		t.Error("it is confirmed without the server")
	}
}

func TestAnAwaitedAcceptHasNoMarkAndNeedsNoFlushForThoseBeforeIt(t *testing.T) {
	a := newAccepting(t, unawaitedSince)
	a.accept(0)
	a.sends("unawaited")
	a.accept(1).Done()
	a.sends("settle")
}

func TestClosingOrLeavingFlushesUnawaitedAccepts(t *testing.T) {
	for _, end := range []func(*accepting){
		func(a *accepting) { a.source.closing = true },
		func(a *accepting) { a.goAway(&pb.GoAway{}, a.now) },
	} {
		a := newAccepting(t, unawaitedSince)
		a.accept(0)
		a.sends("unawaited")
		end(a)
		a.sends("flush")
		a.sends()
	}
}

func TestAReleasedServerGetsNeitherTheMarkNorAFlush(t *testing.T) {
	a := newAccepting(t, unawaitedSince-1)
	first := a.accept(0)
	a.sends("settle")
	first.Done()
	a.sends()
}
