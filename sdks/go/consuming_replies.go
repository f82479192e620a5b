package geminga

import (
	"time"

	pb "geminga.io/sdks/go/gemingav1"
)

// existingConsumerWait is how long a consumer that opens for the first time waits for another one of the subscription to go.
const existingConsumerWait = 2 * time.Second

// receive takes a reply, or with more false the end of the replies.
func (s *consuming) receive(reply *pb.ConsumeReply, more bool, now instant) {
	if !more {
		if err := s.ended(); err != nil {
			s.onBroken(err, now)
		} else {
			s.moveOn(now)
		}
		return
	}
	s.heard(now)
	switch r := reply.Reply.(type) {
	case nil, *pb.ConsumeReply_Pong: // nil is a frame of a later version
	case *pb.ConsumeReply_Opened:
		if !s.isOpen {
			s.onOpened(r.Opened, now)
		}
	case *pb.ConsumeReply_GoAway:
		if s.goAway(r.GoAway, now); !s.isOpen {
			s.moveOn(now)
		}
	case *pb.ConsumeReply_Delivery:
		if s.isOpen {
			s.onDelivery(r.Delivery, now)
		} else {
			s.onBroken(refusal(ReasonUnexpectedFrame, "unexpected response to the request to open a stream"), now)
		}
	default:
		if s.isOpen {
			s.onAnswer(reply, now)
		}
	}
}

// checkSupported refuses a broker that has ignored the filter or the other queue settings, before it gets credit.
func (s *consuming) checkSupported(opened *pb.ConsumeOpened) *Error {
	if s.feed.open.Filter != "" && opened.Queue == nil {
		return needsUpgrade("a filter")
	}
	if s.ready == nil { // since the first open, an update may have removed them
		return nil
	}
	return checkApplied(s.feed.open.Queue, opened.Queue)
}

func (s *consuming) onOpened(opened *pb.ConsumeOpened, now instant) {
	if err := s.checkSupported(opened); err != nil {
		s.end(err)
		return
	}
	s.feed.onSettings(opened.Settings, opened.Warning)
	shared := s.source
	shared.mu.Lock()
	sound := shared.settles.opened(opened, now)
	opened.Granted = nil
	shared.opened, shared.active = opened, opened.Settings.GetType() != Failover
	shared.order.promised, shared.order.byKey = opened.Settings.GetType() != Shared, opened.Settings.GetType() == KeyShared
	shared.position = opened.MarkDeleteNext
	shared.mu.Unlock()
	s.feed.ready.notify() // a reader's start position may release another segment
	if !sound {
		s.end(refusal(ReasonUnexpectedFrame, "the server granted messages that were not claimed"))
		return
	}
	// After a break a reader goes on from here, not from where its position would lead then: also from offset 0 of an empty segment.
	_, isOffset := s.from.GetFrom().(*pb.ReadFrom_Offset)
	if s.feed.isReader && !isOffset {
		s.from = AtOffset(opened.MarkDeleteNext).frame()
	}
	s.opened(opened.FeatureLevel, now)
	s.granted, s.used, s.assigned, s.holdUntil, s.rewinding = credit{}, credit{}, 0, 0, false
	s.window = s.feed.window.atOpen(sharesWork(opened.Settings.GetType()))
	s.sayReady(nil)
}

func (s *consuming) onDelivery(delivery *pb.Delivery, now instant) {
	s.repeats.restore(delivery)
	count, err := countOf(delivery)
	// Bytes may run over by the rest of one batch, which cannot be cut.
	if err == nil && (s.used.bytes >= s.granted.bytes || s.used.messages+count > s.granted.messages) {
		err = refusal(ReasonCreditExceeded, "the server delivered more than was granted")
	}
	if err != nil {
		s.end(err)
		return
	}
	s.used = credit{s.used.messages + count, s.used.bytes + uint64(len(delivery.Payload))}
	s.backoff.reset()
	s.warned = ""
	if !s.feed.isReader {
		s.feed.checkDelivery(s.link.segment, delivery)
	}
	s.source.deliver(delivery, count, now)
}

func (s *consuming) onAnswer(reply *pb.ConsumeReply, now instant) {
	shared := s.source
	shared.mu.Lock()
	defer shared.mu.Unlock()
	switch r := reply.Reply.(type) {
	case *pb.ConsumeReply_Settled:
		s.backoff.reset()
		shared.settles.settled(r.Settled.Token, r.Settled.MarkDeleteNext, now)
	case *pb.ConsumeReply_SettleRefused:
		err := refusalInStream(r.SettleRefused.Reason, r.SettleRefused.Message, r.SettleRefused.RetrySafe)
		for _, h := range shared.settles.refused(r.SettleRefused.Token, err, now) { // as after an abort: nobody else would settle it
			if !shared.settles.ask(h, askRelease(), now).answered && shared.order.promised {
				shared.order.released(h)
			}
		}
		if err.Retry != RetryNever && s.holdUntil <= now {
			s.holdUntil = now.add(s.backoff.pause(0))
		}
	case *pb.ConsumeReply_ReaderAt:
		shared.position = r.ReaderAt.NextOffset
		s.feed.ready.notify()
	case *pb.ConsumeReply_Revoked:
		shared.settles.revoke(r.Revoked)
	case *pb.ConsumeReply_Assigned:
		if r.Assigned.Epoch >= s.assigned {
			s.assigned, shared.active = r.Assigned.Epoch, r.Assigned.Active
		}
	}
}

// onBroken is for a stream that broke, or was not opened.
func (s *consuming) onBroken(err *Error, now instant) {
	refusedClaims := !s.isOpen && s.claimed
	s.broken(err, now)
	s.trouble, s.rewinding = err, false
	if err.needsOperator() && s.warned != err.words() {
		s.warned = err.words()
		s.log.Warn("the segment cannot be read; retrying", "error", err)
	}
	switch {
	// Without its claims, or with fewer, the consumer goes on: what is not claimed comes again.
	case refusedClaims && err.Reason == ReasonInvalidHandle:
		s.source.mu.Lock()
		s.source.settles.disown()
		s.source.mu.Unlock()
	case refusedClaims && (err.Reason == ReasonMessageTooLarge || err.Reason == ReasonInvalidRequest):
		s.claimsBytes /= 16
	case err.Retry == RetryNever:
		s.end(err)
	case s.ready != nil && err.Reason == ReasonConsumerExists && s.retryAt > s.startedAt.add(existingConsumerWait):
		s.end(err)
	}
}
