package geminga

import (
	"cmp"
	"context"
	"math"
	"math/rand/v2"
	"slices"
	"time"

	"google.golang.org/protobuf/proto"

	pb "geminga.io/sdks/go/gemingav1"
)

const (
	// noSegment has no owner, so its stream goes to a configured server.
	noSegment     = math.MaxUint32
	workFramesMax = 16
	workHeartbeat = time.Second
	// flowLinger is the least time between two reports that nobody waits for.
	flowLinger = settleLinger
	// These keep frames within the server's limits for bytes, settles and ranges.
	flowBytesMax, heldBytesMax = 8 << 10, 128 << 10
)

// flowState is the part that every Flow frame repeats.
type flowState struct {
	free, overdue   uint32
	batch, stopping bool
}

// working is the goroutine of a worker: it reports starts, returns, settles and free handlers, and resumes after a break.
// working_replies.go handles the server's frames. It holds the worker's lock except while it waits.
type working struct {
	link[pb.WorkFrame, pb.WorkReply]
	*worker
	frame *pb.OpenWork

	// These are as in consuming.
	ready     chan<- *Error
	startedAt instant
	trouble   *Error
	warned    string

	// owesLeave: the last stream ended in good order, so the server waits for the next one.
	owesLeave bool
	// extraSilence grows when a stream is given up as silent, since a slow link may need longer for one large frame.
	extraSilence time.Duration
	token        uint64
	sweepAt      instant

	// The present stream. flying has the segments of unanswered settles by token, and flows counts its frames, with the unsent ones.
	flying              map[uint64]*source
	unsent              []*pb.Flow
	flows               uint64
	repeats             repeats
	said                flowState
	flowedAt, holdUntil instant
}

// startWorker opens a Work stream, which asks for no job before the application does.
func (f *feed) startWorker(ctx context.Context) *Error {
	w := &worker{feed: f, wake: newSignal(), jobs: newJobs(), sources: map[uint32]*source{}, active: map[uint32]bool{}, isPool: true}
	ready, o := make(chan *Error, 1), f.open
	s := &working{
		link: newLink[pb.WorkFrame, pb.WorkReply](f.life, f.watch, noSegment, f.consumed.operation), worker: w,
		ready: ready, startedAt: monotonic(), flying: map[uint64]*source{},
		frame: &pb.OpenWork{
			Topic: f.topic, Subscription: o.Subscription, ConsumerName: o.ConsumerName, Instance: rand.Uint64() | 1,
			CreateAt: o.CreateAt, Settings: o.Settings, Queue: o.Queue, DecodesBatches: true, ShortDeliveries: true,
		},
	}
	s.log = f.life.client.log.With("topic", f.topic, "subscription", o.Subscription)
	f.streams.Go(func() { s.run(ctx.Done()) })
	err := <-ready
	if err == nil {
		f.worker.Store(w)
	}
	return err
}

func (s *working) run(givenUp <-chan struct{}) {
	alarm := newAlarm()
	defer alarm.timer.Stop()
	s.mu.Lock()
	defer s.mu.Unlock()
	defer s.drop()
	for !s.worker.ended {
		if s.closing && (s.isOpen || !s.owesLeave) && !s.hasUnanswered() {
			s.sendLeave()
			return
		}
		if s.ready == nil {
			givenUp = nil
		}
		now := monotonic()
		s.wait(alarm.by(s.step(now), now), givenUp)
	}
}

// wait handles the next event.
func (s *working) wait(alarm <-chan time.Time, givenUp <-chan struct{}) {
	replies, space := s.channels()
	s.mu.Unlock()
	select {
	case reply, more := <-replies:
		s.mu.Lock()
		now := monotonic()
		s.receive(reply, more, now)
		for n := 0; n < 64 && s.line != nil && len(s.line.in) > 0; n++ {
			s.receive(<-s.line.in, true, now)
		}
		return
	case <-givenUp:
		s.mu.Lock()
		s.end(cmp.Or(s.trouble, failure(ErrUnavailable, "the stream was not opened in time")))
		return
	case <-s.life.ctx.Done():
		s.mu.Lock()
		s.end(nil)
		return
	case <-space:
	case <-s.wake:
	case <-alarm:
	}
	s.mu.Lock()
}

// step does all that is due, and returns the time for the next call.
func (s *working) step(now instant) (due instant) {
	if err := s.silence(now); err != nil {
		s.onBroken(err, now)
		s.extraSilence = min(2*s.extraSilence+workHeartbeat, askAfter)
		return now
	}
	if now >= s.sweepAt {
		s.sweepAt = now.add(sweepEvery)
		for _, source := range s.sources {
			source.settles.expire(now)
		}
	}
	if s.demand(now) == 0 {
		s.giveBackAlone(now)
	}
	if s.isOpen && s.isOutdated() && len(s.flying) == 0 {
		s.backoff.reset()
		s.reopen(now)
	}
	if s.line == nil && now >= s.retryAt {
		s.open(now)
	}
	due = min(s.sweepAt, s.jobs.returnLate(now))
	isPaused := s.alone != nil || isolation.isTaken(now)
	if isPaused {
		due = min(due, now.add(admitEvery))
	}
	if s.places > 0 && (s.alone != nil || (!isPaused && s.jobs.next(now) != nil)) {
		s.feed.ready.notify()
	}
	if s.isOpen {
		due = min(due, s.report(isPaused, now))
	}
	s.lingers, s.starves = due <= now.add(flowLinger), false
	return min(due, s.due(true))
}

// isOutdated reports whether the application's use, or the stored settings, need another open frame.
func (s *working) isOutdated() bool {
	return s.isUsed && !s.closing && (s.frame.Serial != s.isPool || s.frame.ProcessingMsMax != toMillis(s.feed.timeMax(s.isPool)))
}

func (s *working) reopen(now instant) {
	s.moveOn(now)
	s.forgetStream(now)
	s.owesLeave = true
}

func (s *working) forgetStream(now instant) {
	s.jobs.broken()
	for _, source := range s.sources {
		source.settles.broken()
	}
	clear(s.flying)
	s.unsent, s.flows, s.holdUntil, s.endsBatch, s.way = nil, 0, 0, false, way{}
	if now.since(s.since) > slackLasts {
		s.extraSilence = 0
	}
}

func (s *working) open(now instant) {
	s.frame.StreamNumber++
	s.frame.OverdueHandlers = toUint32(s.overdueMax)
	s.frame.Serial, s.frame.ProcessingMsMax = s.isPool, toMillis(s.feed.timeMax(s.isPool))
	frame, space := proto.CloneOf(s.frame), heldBytesMax
	for segment, source := range s.sources {
		claims := source.settles.claims(space)
		source.settles.regrant(claims, 0, 0, now) // those that do not fit come again
		for _, claim := range claims {
			frame.Held = append(frame.Held, &pb.HeldJobs{Segment: segment, Handle: claim.Handle, Ranges: claim.Ranges})
			space -= proto.Size(claim) + len(claim.Ranges)
		}
		source.settles.urgent = true
	}
	s.dial(pb.Workers_Work_FullMethodName, workFramesMax, now, func(pb.Route) *pb.WorkFrame {
		return &pb.WorkFrame{Frame: &pb.WorkFrame_Open{Open: frame}}
	})
	// Settles follow at once: without them, a job whose accept has taken effect would seem lost.
	s.gather(s.state(true, now), true)
	s.sendFlows(now)
}

func (s *working) state(isPaused bool, now instant) flowState {
	state := flowState{batch: s.runsBatches || s.batches > 0, stopping: s.closing, overdue: toUint32(s.overdueMax)}
	if demand := s.demand(now); demand > 0 && !isPaused && !s.closing && !s.isOutdated() {
		state.free = toUint32(demand + s.jobs.blocked) // the server believes that blocked jobs fill handlers
	}
	return state
}

func (s *working) report(isPaused bool, now instant) (due instant) {
	// A stream that is about to be replaced gets no more settles, since their answers would be lost.
	state, isOutdated := s.state(isPaused, now), s.isOutdated()
	maySettle, mustPing := now >= s.holdUntil && !isOutdated, now >= s.heartbeat.pingAt()
	hasNews, isUrgent := state != s.said || len(s.jobs.started)+len(s.jobs.returned) > 0, s.starves
	for _, source := range s.sources {
		settles := &source.settles
		// In these states the server or the SDK waits for the answers.
		settles.urgent = settles.urgent || s.closing || s.endsBatch || isPaused || isOutdated
		if (maySettle && len(settles.waiting) > 0) || (settles.urgent && settles.hasUnflushed()) {
			hasNews, isUrgent = true, isUrgent || (settles.urgent && settles.flights[settles.lastAwaited] == nil)
		}
	}
	s.sendFlows(now)
	if len(s.unsent) == 0 && (mustPing || (hasNews && (isUrgent || now >= s.flowedAt.add(flowLinger)))) {
		s.gather(state, maySettle)
		s.sendFlows(now)
		s.flowedAt = now
	}
	if mustPing {
		s.heartbeat.pinged(now)
	}
	s.heartbeat.align()
	for _, at := range [...]instant{s.flowedAt.add(flowLinger), s.holdUntil} {
		if now < at {
			return at
		}
	}
	return never
}

// gather queues all that there is to report. Only the last frame gives credit.
func (s *working) gather(state flowState, maySettle bool) {
	flow, size := s.newFlow(state), 0
	withSpace := func(bytes int) *pb.Flow {
		if size > flowBytesMax {
			flow, size = s.newFlow(state), 0
		}
		size += bytes
		return flow
	}
	started, returned := s.jobs.report()
	for part := range slices.Chunk(started, rangesMax) {
		to := withSpace(4 * len(part))
		to.Started = append(to.Started, part...)
	}
	for part := range slices.Chunk(returned, rangesMax) {
		to := withSpace(4 * len(part))
		to.Returned = append(to.Returned, part...)
	}
	flushes := false
	for segment, source := range s.sources {
		settles := &source.settles
		for maySettle && len(settles.waiting) > 0 {
			settles.token = s.token
			for _, settle := range settles.frames(consumeFramesMax) {
				to := withSpace(proto.Size(settle))
				to.Settles = append(to.Settles, &pb.SegmentSettle{Segment: segment, Settle: settle})
				s.flying[settle.Token], s.token = source, settle.Token
			}
		}
		if settles.urgent {
			flushes = flushes || settles.hasUnflushed()
			settles.urgent, settles.unflushed = len(settles.waiting) > 0, 0
		}
	}
	flow.Free, flow.Flush, s.said = state.free, flushes, state
	if maySettle {
		s.jobs.onReported(s.flows)
		s.overdueMax = s.overdue
	}
}

func (s *working) newFlow(state flowState) *pb.Flow {
	flow := &pb.Flow{Batch: state.batch, Stopping: state.stopping, OverdueHandlers: state.overdue}
	s.unsent, s.flows = append(s.unsent, flow), s.flows+1
	return flow
}

func (s *working) sendFlows(now instant) {
	for len(s.unsent) > 0 && s.line.free() > 0 {
		flow := popFront(&s.unsent)
		flow.ClockMs = uint64(now.since(0).Milliseconds()) + 1
		s.send(&pb.WorkFrame{Frame: &pb.WorkFrame_Flow{Flow: flow}}, now)
	}
}

func (s *working) hasUnanswered() bool {
	for _, source := range s.sources {
		if source.settles.awaited > 0 {
			return true
		}
	}
	return false
}

// sendLeave ends the worker. Its unsettled jobs are redelivered without using an attempt.
func (s *working) sendLeave() {
	if s.end(nil); s.isOpen {
		s.mu.Unlock()
		defer s.mu.Lock()
		s.line.finish(&pb.WorkFrame{Frame: &pb.WorkFrame_Leave{Leave: &pb.Leave{}}})
	}
}

// end has an error where no retry helps.
func (s *working) end(err *Error) {
	if s.closing && s.hasUnanswered() {
		s.feed.unconfirmed.Store(true)
	}
	s.worker.ended, s.failure = true, err
	s.jobs.broken()
	for _, source := range s.sources {
		source.failSettles(cmp.Or(err, closedError("consumer")))
	}
	s.feed.ready.notify()
	s.sayReady(cmp.Or(err, closedError("client")))
}

func (s *working) sayReady(err *Error) {
	if s.ready != nil {
		s.ready <- err
		s.ready = nil
	}
}
