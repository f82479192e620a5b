package geminga

import (
	"time"

	pb "geminga.io/sdks/go/gemingav1"
)

const (
	// resumePauseMax is well below the time for which the server keeps a worker's jobs.
	resumePauseMax = time.Second
	// settleRetryPause follows a refusal that allows a retry.
	settleRetryPause = 100 * time.Millisecond
	// runJobsMax bounds the memory for one run. No batch has as many messages.
	runJobsMax = 1 << 20
)

// receive takes a reply, or with more false the end of the replies.
func (s *working) receive(reply *pb.WorkReply, more bool, now instant) {
	if s.worker.ended {
		return
	}
	if !more {
		s.onBroken(s.link.ended(), now)
		return
	}
	s.heard(now)
	switch r := reply.Reply.(type) {
	case *pb.WorkReply_Opened:
		s.onOpened(r.Opened, now)
	case *pb.WorkReply_Jobs:
		s.onJobs(r.Jobs, now)
	case *pb.WorkReply_Outcomes:
		s.onOutcomes(r.Outcomes, now)
	case *pb.WorkReply_Revoked:
		s.onRevoked(r.Revoked)
	case *pb.WorkReply_Assigned:
		s.active[r.Assigned.Segment] = r.Assigned.Active
	case *pb.WorkReply_GoAway:
		s.reopen(now)
	}
}

func (s *working) onOpened(opened *pb.WorkOpened, now instant) {
	s.feed.onSettings(opened.Settings, opened.Warning)
	s.kind, s.owesLeave = opened.Settings.GetType(), false
	s.jobs.isOrdered = s.kind != Shared
	s.frame.CreateAt, s.frame.Settings, s.frame.Queue = nil, nil, nil // a subscription that is deleted later stays so
	s.opened(featureLevel, now)
	s.heartbeat.ours, s.heartbeat.theirs = workHeartbeat, workHeartbeat+s.extraSilence
	s.sayReady(nil)
}

func (s *working) onJobs(sent *pb.Jobs, now instant) {
	if s.watchdog != nil { // after a pause of the process, a redelivery may come before its timer
		s.watchdog.sweep(now)
	}
	for _, run := range sent.Runs {
		if err := s.onRun(run, now.add(fromMillis(uint64(sent.WaitMs))), now); err != nil {
			s.end(err)
			return
		}
	}
	s.jobs.onApplied(sent.FlowsApplied)
	s.backoff.reset()
	if s.endsBatch, s.warned = sent.EndsBatch, ""; s.endsBatch {
		s.feed.ready.notify()
	}
}

func (s *working) onRun(sent *pb.JobRun, returnAt, now instant) *Error {
	d := sent.Delivery
	if d == nil || !s.isOpen || s.jobs.base+sent.FirstNumber != s.jobs.last+1 {
		return refusal(ReasonUnexpectedFrame, "the server sent jobs out of sequence, or without a delivery")
	}
	s.repeats.restore(d)
	count, err := countOf(d)
	if err != nil {
		return err
	}
	fits := func(list []uint64) bool { return len(list) == 0 || uint64(len(list)) == count }
	if count > runJobsMax || !fits(sent.After) || !fits(sent.ExpiresAtMs) {
		return refusal(ReasonUnexpectedFrame, "the server sent an invalid run of %d jobs", count)
	}
	s.feed.checkDelivery(sent.Segment, d)
	run := &jobRun{source: s.sourceOf(sent.Segment), jobs: make([]job, count), returnAt: returnAt, content: &runContent{delivery: d}}
	settles, requests, handle, i := &run.source.settles, &slab[request]{expected: int(count)}, string(d.Handle), 0
	for _, r := range d.Deliver {
		for offset := r.First; offset <= r.Last; offset, i = offset+1, i+1 {
			j := &run.jobs[i]
			j.hold.offset, j.hold.handle, j.hold.requests, j.hold.job, j.expiresAt = offset, handle, requests, j, never
			if len(sent.ExpiresAtMs) > 0 && sent.ExpiresAtMs[i] > 0 {
				j.expiresAt = instant(fromMillis(sent.ExpiresAtMs[i] - 1))
			}
			if d.IsolationMs > 0 {
				j.hold.suspect = &suspect{isolation: s.feed.isolationOf(d)}
			}
			if before := settles.byOffset.get(offset); before != nil {
				s.jobs.keepTurn(before.job)
				s.jobs.fail(before.job)
			}
			settles.delivered(&j.hold, now)
		}
	}
	s.jobs.add(run, sent.After)
	return nil
}

func (s *working) onOutcomes(outcomes *pb.SettleOutcomes, now instant) {
	for _, settled := range outcomes.Settled {
		if source := s.flying[settled.Token]; source != nil {
			delete(s.flying, settled.Token)
			// The mark drops no job: the server keeps each until it is settled or returned.
			source.settles.confirm(settled.Token, now)
			source.settles.mark = settled.MarkDeleteNext
		}
	}
	for _, refused := range outcomes.Refused {
		if source := s.flying[refused.Token]; source != nil {
			delete(s.flying, refused.Token)
			s.onRefused(source, refused, now)
		}
	}
}

func (s *working) onRefused(source *source, refused *pb.SettleRefused, now instant) {
	err, requests := refusalInStream(refused.Reason, refused.Message, refused.RetrySafe), source.settles.flights[refused.Token].requests
	for _, h := range source.settles.refused(refused.Token, err, now) {
		source.request(h, askRelease(), now) // as after an abort: nobody else would settle it
	}
	for _, r := range requests {
		if r.err != nil {
			s.jobs.fail(r.hold.job)
		}
	}
	if err.Retry != RetryNever && s.holdUntil <= now {
		s.holdUntil = now.add(settleRetryPause)
	}
}

func (s *working) onRevoked(revoked *pb.HeldJobs) {
	settles := &s.sourceOf(revoked.Segment).settles
	// Collected first, since a failure also drops followers.
	var lost []*job
	for _, r := range revoked.Ranges {
		settles.each(r.First, r.Last, func(h *hold) {
			if h.handle == string(revoked.Handle) {
				lost = append(lost, h.job)
			}
		})
	}
	settles.era++
	for _, j := range lost {
		s.jobs.fail(j)
		settles.drop(&j.hold, holdLost)
	}
}

// onBroken is for a stream that broke, or was not opened.
func (s *working) onBroken(err *Error, now instant) {
	resumes := !s.isOpen && s.ready == nil
	if resumes && err.isTooOld() { // another broker has served this worker
		s.life.client.pool.avoid(s.line.conn)
		err = failure(ErrUnavailable, "this broker serves no workers: %s", err.words())
	}
	s.broken(err, now)
	s.forgetStream(now)
	s.trouble, s.owesLeave, s.retryAt = err, false, min(s.retryAt, now.add(resumePauseMax))
	if err.needsOperator() && s.warned != err.words() {
		s.warned = err.words()
		s.log.Warn("the topic cannot be read; retrying", "error", err)
	}
	switch {
	case err.Retry == RetryNever:
		s.end(err)
	case s.ready != nil && err.Reason == ReasonConsumerExists && s.retryAt > s.startedAt.add(existingConsumerWait):
		s.end(err)
	}
}
