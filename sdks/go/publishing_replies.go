package geminga

import (
	"math"
	"strconv"

	pb "geminga.io/sdks/go/gemingav1"
)

// sequenceEnd is reached by no producer that counts messages.
const sequenceEnd = 1 << 62

// receive takes a reply, or with more false the end of the replies.
func (s *publishing) receive(reply *pb.PublishReply, more bool, now instant) {
	if !more {
		if err := s.ended(); err != nil {
			s.onBroken(err, now)
		} else {
			s.chain.broken()
			s.moveOn(now)
		}
		return
	}
	s.heard(now)
	switch r := reply.Reply.(type) {
	case nil, *pb.PublishReply_Pong: // nil is a frame of a later version
		return
	case *pb.PublishReply_Opened:
		if !s.isOpen {
			s.onOpened(r.Opened, now)
		}
	case *pb.PublishReply_GoAway:
		s.goAway(r.GoAway, now)
		if !s.isOpen {
			s.heldEpoch = nil
			s.moveOn(now)
		}
	default:
		if s.isOpen {
			s.onAnswer(reply, now)
		} else {
			s.onBroken(refusal(ReasonUnexpectedFrame, "unexpected response to the request to open a stream"), now)
		}
	}
	s.owedSince = never
}

func (s *publishing) onOpened(opened *pb.PublishOpened, now instant) {
	if opened.LastPersistedSequence >= sequenceEnd {
		s.onBroken(refusal(ReasonUnexpectedFrame, "the server names a sequence that no producer reaches"), now)
		return
	}
	s.opened(opened.FeatureLevel, now)
	for _, b := range s.chain.opened(opened.LastPersistedSequence) {
		s.trouble = nil
		s.answer(b, Receipt{Segment: s.segment, Duplicate: true}, nil) // the offset was in the receipt that got lost
	}
	s.producer.numbers.opened()
	s.hasOpened, s.resumeToken, s.heldEpoch = true, opened.ResumeToken, nil
	if opened.ProducerEpoch > 0 {
		s.heldEpoch = &opened.ProducerEpoch
	}
	s.grantedBatches, s.grantedBytes, s.sentBatches, s.sentBytes = opened.GrantedBatches, opened.GrantedBytes, 0, 0
	s.serverLevel, s.holdUntil = opened.FeatureLevel, 0
	s.producer.mu.Lock()
	s.lane.batcher.serverLevel = opened.FeatureLevel
	s.producer.mu.Unlock()
}

func (s *publishing) onAnswer(reply *pb.PublishReply, now instant) {
	switch r := reply.Reply.(type) {
	case *pb.PublishReply_Receipt:
		s.backoff.reset()
		if b := s.chain.stored(r.Receipt.HiSequence); b != nil {
			s.trouble = nil
			if !b.uncertain { // else the connection of a broken stream may still be reading it
				recycle(b.payload)
			}
			s.answer(b, receiptOf(r.Receipt, s.segment), nil)
		}
	case *pb.PublishReply_Refused:
		s.onRefused(r.Refused, now)
	case *pb.PublishReply_Credit: // totals: a late frame takes nothing back
		s.grantedBatches, s.grantedBytes = max(s.grantedBatches, r.Credit.GrantedBatches), max(s.grantedBytes, r.Credit.GrantedBytes)
	}
}

func receiptOf(r *pb.Receipt, segment uint32) Receipt {
	receipt := Receipt{Segment: segment, Epoch: r.Epoch, Duplicate: r.Duplicate}
	if r.BaseOffset != math.MaxUint64 {
		receipt.Offset, receipt.HasOffset = r.BaseOffset, true
	}
	switch r.Level {
	case pb.DurabilityLevel_DURABILITY_LEVEL_ONE_COPY:
		receipt.Level = LevelOneCopy
	case pb.DurabilityLevel_DURABILITY_LEVEL_QUORUM:
		receipt.Level = LevelQuorum
	}
	return receipt
}

func (s *publishing) onRefused(refused *pb.BatchRefused, now instant) {
	err := refusalInStream(refused.Reason, refused.Message, refused.RetrySafe)
	s.log.Debug("batch refused", "error", err)
	if err.Reason == ReasonLayoutChanged {
		s.chain.stale(refused.HiSequence)
	}
	s.followsInvalid = refused.Record != nil || (s.followsInvalid && s.chain.refused)
	isFinal := err.Retry == RetryNever && !s.removeInvalid(refused, err)
	if b := s.chain.refuse(refused.HiSequence, refused.PushedSequence, isFinal); b != nil {
		defer s.fail(err, b) // once the lane knows of a fence: its caller may send again at once
	}
	switch {
	case err.Reason == ReasonProducerFenced || err.Reason == ReasonProducerExpired:
		s.onBroken(err, now)
	case err.Reason == ReasonOutOfSequence && s.followsInvalid:
	case err.Retry != RetryNever:
		s.operation.onRetry(err)
		// A batch that is out of sequence after a refused one needs no backoff of its own.
		if s.trouble = lastCause(s.trouble, err); s.holdUntil <= now {
			s.holdUntil = now.add(s.backoff.pause(0))
		}
	}
}

// onBroken is for a stream that broke, or was not opened.
func (s *publishing) onBroken(err *Error, now instant) {
	if !s.isOpen && (err.Kind != ErrRefused || err.Retry != RetrySafe) {
		s.heldEpoch = nil // the open may have been granted: our own later epoch must not count as another producer's
	}
	s.chain.broken()
	s.broken(err, now)
	switch {
	case err.Reason == ReasonProducerFenced && s.beginsAbove(err):
	case err.Reason == ReasonProducerExpired:
		// The server has forgotten the session. What was surely not stored goes into a new one.
		s.resumeToken = nil
		s.fail(err, s.chain.takeOut(func(b *batch) bool { return b.uncertain })...)
	case err.Retry == RetryNever:
		s.failAll(err)
	default:
		s.trouble = lastCause(s.trouble, err)
	}
}

// beginsAbove reports whether the first stream is tried again, above an earlier producer of the name whose clock was ahead.
func (s *publishing) beginsAbove(err *Error) bool {
	last, unnamed := strconv.ParseUint(err.Details["stream_number"], 10, 64)
	if s.hasOpened || unnamed != nil {
		return false
	}
	next := s.producer.numbers.above(last)
	s.streamNumber = max(s.streamNumber, next)
	return next != 0
}
