package geminga

import (
	"bytes"
	"context"
	"log/slog"
	"strings"
	"sync"
	"testing"
	"time"

	pb "geminga.io/sdks/go/gemingav1"
)

// watched is an offline pool of two handlers. The first has a message.
type watched struct {
	*offline
	call    *call
	message *Received
	logged  bytes.Buffer
}

func newWatched(kind SubscriptionType, limit time.Duration) *watched {
	p := &watched{offline: newOffline()}
	p.kind, p.jobs.isOrdered, p.feed.processingTimeMax = kind, kind != Shared, limit
	p.feed.open, p.feed.life = new(pb.OpenConsume), &life{client: &Client{log: slog.New(slog.NewTextHandler(&p.logged, nil))}}
	p.feed.settings.Store(&pb.SubscriptionSettings{Type: kind})
	r := &runner{consumer: &Consumer{feed: p.feed}, worker: p.worker, workers: 2, ctx: context.Background(), stop: func() {}}
	p.call = newWatchdog(r, 5*time.Second).calls[0]
	p.message = p.deliver()
	p.call.begin([]*Received{p.message}, monotonic())
	p.now = monotonic()
	return p
}

// deliver sends the message, and returns it if a handler may start it.
func (p *watched) deliver() *Received {
	payload := appendRecord(nil, new(Message))
	p.onJobs(&pb.Jobs{WaitMs: 300, Runs: []*pb.JobRun{{FirstNumber: p.jobs.last + 1, Delivery: &pb.Delivery{
		Count: 1, Deliver: []*pb.OffsetRange{{}}, Format: pb.PayloadFormat_PAYLOAD_FORMAT_NATIVE, Payload: payload, UncompressedSize: uint32(len(payload)),
	}}}}, p.now)
	return p.startNext()
}

func (p *watched) startNext() *Received {
	return p.worker.start(p.jobs.next(p.now), &waiter{isPool: true}, p.now)
}

func (p *watched) pass(steps ...time.Duration) {
	for _, step := range steps {
		p.now = p.now.add(step)
		p.watchdog.sweep(p.now)
	}
}

func (p *watched) handlerReturns() {
	overdue, _ := p.call.end(context.Background())
	p.watchdog.onReturned(overdue)
	p.finish(askFailed(overdue.reason), p.message)
}

func (p *watched) flow() *pb.Flow {
	p.gather(p.state(false, p.now), true)
	return p.unsent[len(p.unsent)-1]
}

func TestTheReleaseIsReportedWithItsOverdueHandlerEvenIfThatHasReturned(t *testing.T) {
	p := newWatched(Failover, time.Hour)
	p.pass(time.Hour)
	p.handlerReturns()
	flow := p.flow()
	release := flow.Settles[0].Settle.GetRelease()
	if flow.OverdueHandlers != 1 || !release.Counts || !release.BacksOff || release.Reason != "the handler did not finish within 3600 s" {
		t.Errorf("the frame is %v", flow)
	}
	if next := p.flow(); next.OverdueHandlers != 0 {
		t.Errorf("the next frame is %v", next)
	}
}

func TestAnExtendBeginsTheProcessingTimeAgain(t *testing.T) {
	p := newWatched(Failover, time.Hour)
	p.message.ExtendAsync(3 * time.Hour)
	if p.pass(2 * time.Hour); p.call.ctx.Err() != nil {
		t.Error("the handler is cancelled early")
	}
	if p.pass(2 * time.Hour); p.call.ctx.Err() == nil {
		t.Error("the handler is not cancelled")
	}
}

func TestAnExtendAfterItsHandlerGivesTheNextCallNoTime(t *testing.T) {
	p := newWatched(Shared, time.Hour)
	p.call.end(context.Background())
	p.finish(ask{verb: verbAccept}, p.message)
	p.call.begin([]*Received{p.deliver()}, p.now)
	p.message.ExtendAsync(3 * time.Hour)
	if p.pass(2 * time.Hour); p.call.ctx.Err() == nil {
		t.Error("the next handler is not cancelled")
	}
}

func TestWithoutAChosenLimitALongHandlerIsOnlyLoggedOnce(t *testing.T) {
	p := newWatched(Exclusive, 0)
	if p.pass(time.Hour, time.Hour); p.call.ctx.Err() != nil || strings.Count(p.logged.String(), "ProcessingTimeMax") != 1 {
		t.Errorf("the context has %v, and the log: %s", p.call.ctx.Err(), &p.logged)
	}
}

func TestAMessageWaitsForItsOverdueHandlerAndStartsWhenThatReturns(t *testing.T) {
	p := newWatched(Shared, time.Hour)
	if p.pass(2 * time.Hour); p.deliver() != nil || p.jobs.blocked != 1 {
		t.Fatal("the message is not blocked")
	}
	if p.handlerReturns(); p.startNext() == nil {
		t.Error("the message does not start")
	}
}

func TestARevokedMessageDoesNotStartBesideItsRunningHandler(t *testing.T) {
	p := newWatched(Shared, time.Hour)
	p.message.source.settles.drop(p.message.hold, holdLost)
	if p.deliver() != nil || p.jobs.blocked != 1 {
		t.Fatal("the message is not blocked")
	}
	p.call.end(context.Background())
	if p.finish(ask{verb: verbAccept}, p.message); p.startNext() == nil || len(p.flow().Settles) > 0 {
		t.Error("the message does not start, or is settled")
	}
}

func TestAMessageThatComesAgainWhileItIsHeldDoesNotStartBesideItsRunningHandler(t *testing.T) {
	p := newWatched(Shared, time.Hour)
	if len(p.jobs.busy) > 0 {
		t.Error("a first delivery has a turn")
	}
	if p.deliver() != nil || p.jobs.blocked != 1 {
		t.Fatal("the message is not blocked")
	}
	p.call.end(context.Background())
	if p.finish(ask{verb: verbAccept}, p.message); p.startNext() == nil || p.deliver() != nil {
		t.Error("the second delivery does not start, or the third does")
	}
}

func TestAPrefetchedMessageHasOneHandlerAtATimeWhateverItsAttempt(t *testing.T) {
	p := newWatched(Shared, time.Hour)
	d, other := p.watchdog, p.watchdog.calls[1]
	d.mu = new(sync.Mutex) // as on Consume streams, which have no worker
	if d.passesOver(p.call, p.message) || !d.passesOver(other, p.message) || p.flow().Settles[0].Settle.GetRelease().Counts {
		t.Error("it is not given back while a handler has it")
	}
	if d.onHandled(p.message); d.passesOver(other, p.message) {
		t.Error("it is given back after its handler has returned")
	}
}

func TestAPauseOfTheProcessDoesNotMakeAHandlerHung(t *testing.T) {
	p := newWatched(Shared, time.Hour)
	if p.pass(2*time.Hour, time.Hour); p.call.overdue.isHung() {
		t.Error("it is hung after the pause")
	}
	p.pass(time.Second, time.Second, time.Second)
	p.flow()
	if p.deliver() != nil || !strings.Contains(p.flow().String(), "hangs") || p.watchdog.err != nil {
		t.Errorf("the next attempt has not failed, or the pool has: %v", p.watchdog.err)
	}
}

func TestAnAbortInAHandlerWaitsForItsError(t *testing.T) {
	p := newWatched(Shared, time.Hour)
	txn := &Transaction{life: p.feed.life, failed: make(chan struct{}), origins: map[pull]struct{}{}}
	txn.life.once.Do(func() {}) // it has no goroutines to end
	if err := txn.Accept(p.message); err != nil {
		t.Fatal(err)
	}
	ended, cancel := context.WithCancel(context.Background())
	cancel()
	if err := txn.Abort(ended); err != nil || txn.failureNow() == nil {
		t.Fatalf("the abort is not postponed: %v", err)
	}
	_, transactions := p.call.end(ended)
	if transactions[0].onHandlerEnd("no such customer"); txn.reason != "no such customer" {
		t.Errorf("the reason is %q", txn.reason)
	}
}

func TestAnErrorAfterRetriesIsTheLastRefusalAndNotTheSilenceAfterIt(t *testing.T) {
	full := refusal(ReasonNotEnoughBookies, "the disk is full")
	for _, later := range []*Error{nil, failure(ErrUnavailable, "deadline exceeded"), refusal(ReasonOutOfSequence, "behind")} {
		if got := lastCause(full, later); got != full {
			t.Errorf("got %v", got)
		}
	}
}

func TestAReceiveThatWaitsForItsOwnSettlesIsLoggedOnce(t *testing.T) {
	p := newWatched(Shared, time.Hour)
	expect := func(w waiter, count int) {
		t.Helper()
		if m, err := p.worker.take(&w); m != nil || err != nil || strings.Count(p.logged.String(), "ReceiveBatch") != count {
			t.Fatalf("got %v and %v, and the log: %s", m, err, &p.logged)
		}
	}
	expect(waiter{places: 1}, 0)
	p.finish(ask{verb: verbAccept}, p.message)
	p.endsBatch = true
	expect(waiter{places: 1}, 0)
	p.deliver()
	p.endsBatch = true
	expect(waiter{places: 5, isBatch: true}, 0)
	expect(waiter{places: 1, isPool: true}, 0)
	expect(waiter{places: 1}, 1)
	expect(waiter{places: 1}, 1)
}
