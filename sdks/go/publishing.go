package geminga

import (
	"time"

	pb "geminga.io/sdks/go/gemingav1"
)

const (
	// publishFramesMax wait for the connection; batches leave one place for a ping.
	publishFramesMax = 16
	// A server that owes answers or credit is given up after silenceMax without a sign of life. With signs of life it may have a
	// reason, such as a rate limit, but not for longer than owedMax.
	silenceMax = 30 * time.Second
	owedMax    = 2 * time.Minute
)

// publishing is the goroutine of a producer's segment: it sends batches within the credit, and after a break what is not stored.
// publishing_replies.go has what it does with the server's answers.
type publishing struct {
	link[pb.PublishFrame, pb.PublishReply]
	producer *Producer
	lane     *lane
	chain    chain

	// The session. heldEpoch is what a named producer was granted last, unless a later open may have been granted as well.
	resumeToken  []byte
	streamNumber uint64
	heldEpoch    *uint64
	hasOpened    bool

	// The present stream. serverLevel is the cluster's feature level when it was opened.
	grantedBatches, grantedBytes uint64
	sentBatches, sentBytes       uint64
	serverLevel                  uint32
	// holdUntil is the end of the pause after a refusal, owedSince when the server began to owe something.
	holdUntil, owedSince instant
	// followsInvalid: the batches in flight are behind one that was refused for an invalid message.
	followsInvalid bool

	// trouble is the last refusal, or else the last break, since the last receipt: why messages run out of time.
	trouble *Error
}

func newPublishing(p *Producer, l *lane, segment uint32) *publishing {
	return &publishing{link: newLink[pb.PublishFrame, pb.PublishReply](p.life, p.watch, segment, p.sends), producer: p, lane: l, owedSince: never}
}

func (s *publishing) run() {
	alarm := newAlarm()
	defer alarm.timer.Stop()
	defer s.end()
	for now := monotonic(); ; {
		due, finished := s.step(now)
		if finished {
			return
		}
		replies, space := s.channels()
		select {
		case reply, more := <-replies:
			now = monotonic()
			s.receive(reply, more, now)
			for s.line != nil && len(s.line.in) > 0 {
				s.receive(<-s.line.in, true, now)
			}
			continue
		case <-s.layout.replaced:
			if s.layoutChanged(monotonic()) {
				s.askForLife(monotonic())
			}
		case <-space:
		case <-s.lane.wake:
		case <-alarm.by(due, now):
		case <-s.life.ctx.Done():
			return
		}
		now = monotonic()
	}
}

// step does what is due, and says when to look again.
func (s *publishing) step(now instant) (due instant, finished bool) {
	s.expire(now)
	s.lookAlive(now)
	s.followLayout(now)
	s.pump(now)

	s.producer.mu.Lock()
	oldest, deadline, ripeAt := s.lane.batcher.front(), s.lane.batcher.deadline(), s.lane.batcher.ripeAt()
	if len(s.chain.batches) > 0 {
		oldest = s.chain.batches[0]
	}
	for len(s.lane.flushes) > 0 && (oldest == nil || oldest.number >= s.lane.flushes[0].below) {
		close(s.lane.flushes[0].done)
		s.lane.flushes = s.lane.flushes[1:]
	}
	hasWork := oldest != nil
	s.lane.hasWork, s.lane.trouble = hasWork, s.trouble
	finished = !hasWork && s.producer.isFinished()
	s.producer.mu.Unlock()

	if hasWork && s.line == nil && now >= s.retryAt {
		s.open(now)
	}
	if s.isOpen && (s.chain.inFlight > 0 || (hasWork && !s.hasCredit())) {
		s.owedSince = min(s.owedSince, now)
	} else {
		s.owedSince = never
	}
	due = min(s.due(hasWork), deadline, s.chain.deadline(), s.owedUntil())
	if now < s.holdUntil {
		due = min(due, s.holdUntil)
	} else if s.maySend() && s.chain.unsent() == 0 {
		due = min(due, ripeAt)
	}
	return due, finished
}

func (s *publishing) open(now instant) {
	if s.streamNumber == 0 {
		s.streamNumber = s.producer.numbers.begin()
	}
	o := &s.producer.options
	s.dial(pb.Publisher_PublishStream_FullMethodName, publishFramesMax, now, func(route pb.Route) *pb.PublishFrame {
		return &pb.PublishFrame{Frame: &pb.PublishFrame_Open{Open: &pb.OpenPublish{
			Topic: s.watch.topic, Segment: s.segment, LayoutEpoch: s.layout.epoch, Route: route,
			ProducerName: o.Name, ResumeToken: s.resumeToken, StreamNumber: s.streamNumber, HeldEpoch: s.heldEpoch,
			Access:      pb.AccessMode_ACCESS_MODE_SHARED + pb.AccessMode(o.Access),
			HeartbeatMs: s.heartbeatMillis(), FeatureLevel: featureLevel, TopicMustExist: o.TopicMustExist,
		}}}
	})
	s.streamNumber++
}

// hasCredit is true while any bytes are left: a batch cannot be cut, and one that is larger than what is ever granted at once must not
// wait for ever.
func (s *publishing) hasCredit() bool {
	return s.sentBatches < s.grantedBatches && s.sentBytes < s.grantedBytes
}

func (s *publishing) maySend() bool {
	return s.isOpen && !s.isLeaving() && !s.chain.refused && s.hasCredit() && s.line.free() > 1
}

// pump cuts only what can be sent at once: a longer wait makes larger batches.
func (s *publishing) pump(now instant) {
	for now >= s.holdUntil && s.maySend() {
		if s.chain.unsent() == 0 {
			s.producer.mu.Lock()
			b := s.lane.batcher.cut(now, s.chain.inFlight == 0)
			s.producer.mu.Unlock()
			if b == nil {
				return
			}
			if b.needsQueues && s.serverLevel < queuesSince {
				s.fail(needsUpgrade("a priority or a TTL"), b)
				s.renew(now) // the cluster's level may have risen, and only a new stream reports it
				continue
			}
			if b.needsLevel2 && s.serverLevel == 0 { // a later server refuses by itself what it may not store
				s.fail(refusal(ReasonInvalidRequest, "headers whose names repeat or whose values are not text can be stored once "+
					"every broker and bookie of the cluster is upgraded"), b)
				continue
			}
			plain := b.payload
			b.plainBytes = len(plain)
			if b.codec, b.payload = compress(plain, s.producer.options.Compression); b.codec != pb.Codec_CODEC_UNSPECIFIED {
				recycle(plain)
			}
			s.chain.push(b)
		}
		if b := s.chain.skipFailed(); b != nil {
			s.answer(b, Receipt{}, b.txn.failureNow())
			continue
		}
		if s.withhold() {
			s.renew(now) // a new stream asks the cluster again
			continue
		}
		b, prev := s.chain.send()
		txn := ""
		if b.txn != nil {
			txn = b.txn.id
		}
		epoch := uint64(0)
		if len(b.index.HasKey) > 0 && s.lane.keys != (hashRange{}) {
			epoch = s.lane.routedBy.epoch
		}
		s.send(&pb.PublishFrame{Frame: &pb.PublishFrame_Batch{Batch: &pb.Batch{
			PrevSequence: prev, LoSequence: b.lo, HiSequence: b.hi, Count: uint32(b.count()), Index: b.index,
			Format: pb.PayloadFormat_PAYLOAD_FORMAT_NATIVE, Codec: b.codec, UncompressedSize: uint32(b.plainBytes), Payload: b.payload,
			Traceparent: b.traceparent, ExpectedOffset: b.expected, Txn: txn, LayoutEpoch: epoch,
		}}}, now)
		s.sentBatches, s.sentBytes = s.sentBatches+1, s.sentBytes+uint64(len(b.payload))
	}
}

// renew replaces the stream once its batches are answered, unless it is new.
func (s *publishing) renew(now instant) {
	if now.since(s.since) >= levelAgeMax {
		s.leaveBy = now.add(levelAgeMax)
		s.lookAlive(now)
	}
}

func (s *publishing) owedUntil() instant {
	if s.owedSince == never {
		return never
	}
	return min(max(s.owedSince, s.heartbeat.heardAt).add(silenceMax), s.owedSince.add(owedMax))
}

func (s *publishing) lookAlive(now instant) {
	switch err := s.silence(now); {
	case err != nil:
		s.onBroken(err, now)
	case !s.isOpen:
	case now >= s.owedUntil():
		s.line.abandon()
		s.onBroken(failure(ErrUnavailable, "the server has stopped answering pending requests"), now)
	case s.isLeaving() && (s.chain.inFlight == 0 || now >= s.leaveBy):
		s.chain.broken()
		s.moveOn(now)
	case now >= s.heartbeat.pingAt():
		s.askForLife(now)
	}
}

func (s *publishing) askForLife(now instant) {
	s.ping(&pb.PublishFrame{Frame: &pb.PublishFrame_Ping{Ping: &pb.Ping{}}}, now)
}

// expire fails the messages whose time is over.
func (s *publishing) expire(now instant) {
	s.producer.mu.Lock()
	unsent := s.lane.batcher.expire(now)
	s.producer.mu.Unlock()
	if expired := append(s.chain.expire(now), unsent...); len(expired) > 0 {
		s.fail(failure(ErrNotSent, "no receipt within %v%s", s.producer.options.MessageTimeout, s.trouble.because()), expired...)
	}
}

// answer frees a batch's memory before anybody hears of it.
func (s *publishing) answer(b *batch, receipt Receipt, err *Error) {
	s.producer.memory.release(b.cost)
	s.operation.count(b.count(), err.errorType())
	s.operation.end(b.since, err.errorType())
	if b.txn != nil {
		err = b.txn.answered(err)
	}
	b.outcome.receipt, b.outcome.err = receipt, err
	b.outcome.end()
}

// fail answers with err, but as indeterminate where a batch may be stored. It logs that, since the receipts may never be read.
func (s *publishing) fail(err *Error, batches ...*batch) {
	messages := 0
	for _, b := range batches {
		if b.txn == nil { // a transaction reports its own failure
			messages += b.count()
		}
		switch {
		case !b.uncertain:
			s.answer(b, Receipt{}, err)
		case err.Kind == ErrRefused:
			s.answer(b, Receipt{}, failure(ErrIndeterminate, "%s", err.words()))
		default:
			s.answer(b, Receipt{}, failure(ErrIndeterminate, "%s", err.Message))
		}
	}
	if messages > 0 {
		s.log.Warn("messages failed", "messages", messages, "error", err)
	}
}

// failAll is for when no retry helps. The next message tries again from the start, unless the producer is fenced.
func (s *publishing) failAll(err *Error) {
	s.drop()
	s.resumeToken, s.heldEpoch = nil, nil
	s.producer.mu.Lock()
	unsent := s.lane.batcher.expire(never)
	if err.Reason == ReasonProducerFenced || err.Kind == ErrClosed {
		s.lane.fenced = err
	}
	s.producer.mu.Unlock()
	s.fail(err, append(s.chain.takeOut(func(*batch) bool { return true }), unsent...)...)
}

// end leaves nobody waiting, also when the client is cut off.
func (s *publishing) end() {
	if s.isOpen && s.life.ctx.Err() == nil {
		s.line.finish(nil)
	}
	s.failAll(closedError("producer"))
	s.producer.mu.Lock()
	defer s.producer.mu.Unlock()
	for _, f := range s.lane.flushes {
		close(f.done)
	}
	s.producer.closed = true
	delete(s.producer.lanes, s.segment)
	s.producer.closeBatches() // the other lanes may have waited for this one
}
