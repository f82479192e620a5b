package geminga

import (
	"cmp"
	"context"
	"time"

	"google.golang.org/protobuf/proto"

	pb "geminga.io/sdks/go/gemingav1"
)

const (
	// consumeFramesMax wait for the connection; settles leave framesKeptFree to credit and pings.
	consumeFramesMax = 64
	framesKeptFree   = 4
	// settleLinger is how long settles wait for others while some are in flight.
	settleLinger = 3 * time.Millisecond
	// sweepEvery is how often settles are looked for whose time is over.
	sweepEvery = 5 * time.Second
	// claimsBytesMax fits an open frame, of which servers take 300 KB.
	claimsBytesMax = 256 << 10
)

// consuming is the goroutine of a consumer's or reader's segment: it grants credit for what was handed out, sends settles, keeps
// leases, and claims after a break. consuming_replies.go has what it does with the server's frames.
type consuming struct {
	link[pb.ConsumeFrame, pb.ConsumeReply]
	source *source
	feed   *feed

	// Until the first stream stands: who waits for that, until when and since when, and what was last in the way.
	ready     chan<- *Error
	opening   context.Context
	startedAt instant
	trouble   *Error

	// from is where a reader's next stream begins.
	from        *pb.ReadFrom
	claimsBytes int
	// claimed: the present open frame has claims.
	claimed bool
	// rewinding: the stream was dropped to have its messages in order again, or was a Work stream, and the next one is not open yet.
	rewinding bool
	over      bool
	// warned is the last error that was logged as a warning, since the last delivery.
	warned string

	// The present stream.
	repeats       repeats
	window        window
	granted, used credit
	// grantedAt is when credit was last granted for half the window's messages.
	grantedAt instant
	assigned  uint64
	// settleAt is when waiting settles go at the latest, holdUntil the end of the pause after a refusal.
	settleAt, holdUntil, leaseAt, sweepAt instant
	// settledAt is when settles were sent last.
	settledAt instant
	// positionAt is when a reader may next ask for its position.
	positionAt instant
}

func newConsuming(opening context.Context, s *source, watch *layoutWatch, ready chan<- *Error) *consuming {
	return &consuming{
		link: newLink[pb.ConsumeFrame, pb.ConsumeReply](s.feed.life, watch, s.segment, s.feed.consumed.operation), source: s, feed: s.feed,
		ready: ready, opening: opening, startedAt: monotonic(), from: s.feed.open.Reader, claimsBytes: claimsBytesMax,
		settleAt: never, leaseAt: never,
	}
}

func (s *consuming) run() {
	alarm := newAlarm()
	defer alarm.timer.Stop()
	for now := monotonic(); !s.over; {
		due := s.step(now)
		if s.over {
			return
		}
		replies, space := s.channels()
		var givenUp <-chan struct{}
		if s.ready != nil {
			givenUp = s.opening.Done()
		}
		select {
		case reply, more := <-replies:
			now = monotonic()
			s.receive(reply, more, now)
			for n := 0; n < 64 && s.line != nil && len(s.line.in) > 0; n++ {
				s.receive(<-s.line.in, true, now)
			}
			continue
		case <-s.layout.replaced:
			if s.layoutChanged(monotonic()) {
				s.askForLife(monotonic())
			}
		case <-space:
		case <-s.source.wake:
		case <-alarm.by(due, now):
		case <-givenUp:
			s.end(cmp.Or(s.trouble, failure(ErrUnavailable, "the stream was not opened in time")))
		case <-s.life.ctx.Done():
			s.end(nil)
		}
		now = monotonic()
	}
}

// step does what is due, and says when to look again.
func (s *consuming) step(now instant) (due instant) {
	s.lookAlive(now)
	if s.over {
		return never
	}
	shared := s.source
	shared.mu.Lock()
	if now >= s.sweepAt {
		s.sweepAt = now.add(sweepEvery)
		shared.settles.expire(now)
	}
	due = s.sweepAt
	if s.isOpen {
		// Settles go before credit, so that what is given back comes again before what is behind it.
		due = min(due, s.sendSettles(now), s.keepLeases(now))
		s.grant(now)
		due = min(due, s.askPosition(now))
	}
	if shared.order.stallCanEnd() && !shared.closing {
		s.endStall(now)
	}
	// Amid a rewind there is no stream to leave by, and what was fetched ahead would count as failed.
	finished := shared.closing && !s.rewinding && shared.settles.awaited == 0
	if !finished && s.line == nil && now >= s.retryAt {
		s.open(now)
	}
	shared.mu.Unlock()
	if finished {
		s.leave()
	}
	return min(due, s.due(true))
}

// endStall is called under the source's lock, as are the five functions behind it.
func (s *consuming) endStall(now instant) {
	switch shared := s.source; {
	case shared.order.byKey:
		shared.order.stalled = false
		s.feed.ready.notify()
	case s.isOpen && !shared.settles.anyInFlight(): // their answers would be lost
		s.drop()
		s.rewinding, s.retryAt = true, now
	}
}

func (s *consuming) open(now instant) {
	shared, frame := s.source, proto.CloneOf(s.feed.open)
	if h := shared.firstQueued(); s.feed.isReader && h != nil {
		s.from = AtOffset(h.offset).frame()
	} else if s.feed.isReader && shared.takenMessages > 0 {
		s.from = AtOffset(shared.readTo).frame()
	}
	shared.cut()
	if !s.feed.isReader {
		frame.Claims, frame.Resumes = shared.settles.claims(s.claimsBytes), shared.opened != nil
	}
	s.claimed = len(frame.Claims) > 0
	s.dial(pb.Subscriber_Consume_FullMethodName, consumeFramesMax, now, func(route pb.Route) *pb.ConsumeFrame {
		frame.Topic, frame.Segment, frame.LayoutEpoch, frame.Route = s.feed.topic, s.segment, s.layout.epoch, route
		frame.Reader, frame.HeartbeatMs, frame.FeatureLevel = s.from, s.heartbeatMillis(), featureLevel
		return &pb.ConsumeFrame{Frame: &pb.ConsumeFrame_Open{Open: frame}}
	})
}

// sendSettles sends what waits, and a flush if somebody has begun to wait for an accept that the server may be holding.
func (s *consuming) sendSettles(now instant) (due instant) {
	shared, settles := s.source, &s.source.settles
	// In these states the SDK itself waits for the answers.
	settles.urgent = settles.urgent || shared.closing || shared.order.stalled || s.isLeaving()
	if len(settles.waiting) > 0 {
		if due = s.lingerUntil(now); now < due {
			return due
		}
		if space := s.line.free() - framesKeptFree; space > 0 {
			s.sendAll(settles.frames(space), now)
			s.settledAt = now
		}
	}
	if len(settles.waiting) > 0 {
		return never // the rest waits for space in the stream's queue
	}
	s.settleAt = never
	if settles.urgent && (!settles.hasUnflushed() || s.send(&pb.ConsumeFrame{Frame: &pb.ConsumeFrame_Flush{Flush: &pb.Flush{}}}, now)) {
		settles.urgent, settles.unflushed = false, 0
	}
	return never
}

// lingerUntil is the earliest time for waiting settles: now if nothing is in flight. An unawaited frame is not answered soon, so it
// delays others only by the linger time from when it was sent.
func (s *consuming) lingerUntil(now instant) instant {
	if now < s.holdUntil {
		return s.holdUntil
	}
	s.settleAt = min(s.settleAt, now.add(settleLinger))
	switch settles := &s.source.settles; {
	case settles.flights[settles.lastAwaited] != nil:
		return s.settleAt
	case settles.hasUnflushed() && !settles.urgent:
		return s.settledAt.add(settleLinger)
	}
	return now
}

func (s *consuming) keepLeases(now instant) (due instant) {
	settles := &s.source.settles
	tick := settles.tick()
	if tick == 0 {
		s.leaseAt = never
		return never
	}
	if now >= s.leaseAt {
		s.leaseAt = never
		s.sendAll(settles.renewals(s.line.free()-framesKeptFree, now), now)
	}
	s.leaseAt = min(s.leaseAt, now.add(tick))
	return s.leaseAt
}

// grant gives back the credit of what was handed out, once that is half the window.
func (s *consuming) grant(now instant) {
	size, shared := s.window, s.source
	halfTaken := shared.takenMessages+size.messages/2 >= s.granted.messages
	if enough := halfTaken || shared.takenBytes+size.bytes/2 >= s.granted.bytes; !enough || s.isLeaving() || shared.closing {
		return
	}
	if halfTaken && s.granted.messages > 0 {
		size = size.afterHalf(now.since(s.grantedAt))
	}
	total := credit{max(shared.takenMessages+size.messages, s.granted.messages), shared.takenBytes + size.bytes}
	if s.send(creditFrame(total), now) {
		s.granted = total
		if halfTaken {
			s.window, s.grantedAt = size, now
		}
		shared.grantAt = credit{total.messages - s.window.messages/2, total.bytes - s.window.bytes/2}
	}
}

func (s *consuming) sendAll(settles []*pb.Settle, now instant) {
	for _, settle := range settles {
		s.send(&pb.ConsumeFrame{Frame: &pb.ConsumeFrame_Settle{Settle: settle}}, now)
	}
}

func creditFrame(total credit) *pb.ConsumeFrame {
	return &pb.ConsumeFrame{Frame: &pb.ConsumeFrame_Credit{Credit: &pb.Credit{Messages: total.messages, Bytes: total.bytes}}}
}

func (s *consuming) lookAlive(now instant) {
	switch err := s.silence(now); {
	case err != nil:
		s.onBroken(err, now)
	case !s.isOpen:
	case now >= s.leaveBy:
		s.moveOn(now)
	case now >= s.heartbeat.pingAt():
		s.askForLife(now)
	}
}

// askForLife repeats the total credit too, which makes up for a frame that got lost.
func (s *consuming) askForLife(now instant) {
	s.send(creditFrame(s.granted), now)
	s.ping(&pb.ConsumeFrame{Frame: &pb.ConsumeFrame_Ping{Ping: &pb.Ping{}}}, now)
}

// leave ends for good when everything is answered: what is still held goes back uncounted.
func (s *consuming) leave() {
	s.source.end(nil)
	switch {
	case !s.isOpen:
	case s.feed.isReader:
		s.line.finish(nil)
	default:
		s.line.finish(&pb.ConsumeFrame{Frame: &pb.ConsumeFrame_Leave{Leave: &pb.Leave{}}})
	}
	s.end(nil)
}

// end has an error where no retry helps.
func (s *consuming) end(err *Error) {
	s.source.mu.Lock()
	if s.source.closing && s.source.settles.awaited > 0 {
		s.feed.unconfirmed.Store(true)
	}
	s.source.mu.Unlock()
	s.drop()
	s.over = true
	s.source.end(err)
	s.sayReady(cmp.Or(err, closedError("client")))
}

func (s *consuming) sayReady(err *Error) {
	if s.ready != nil {
		s.ready <- err
		s.ready, s.opening = nil, nil
	}
}
