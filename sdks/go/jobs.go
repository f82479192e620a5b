package geminga

import (
	"container/heap"
	"hash/maphash"
	"slices"

	pb "geminga.io/sdks/go/gemingav1"
)

// jobs decides which job of a worker starts next, and which are returned (docs/clients/workers.md). It has no I/O, clock or lock.
//
//	arrived -> ready -> in a handler -> over
//	   |        ^ |---------------------^  received, or returned from any waiting stage
//	   v        | v
//	following --' blocked
//
// Returning a job is always safe, so every doubt ends that way. Numbers here continue over all streams of the worker.
type jobs struct {
	// isOrdered: jobs may follow each other.
	isOrdered bool
	// base is the last number of the earlier streams, and last that of all.
	base, last uint64
	// runs may have waiting jobs. The oldest is first.
	runs []*jobRun
	// arrived were ready at once, and freed became so later. Both have the lowest number first, and may have jobs that were returned since.
	arrived          []*job
	freed            jobHeap
	waiting, blocked int
	// known are the jobs that a new one may have to wait for, or be returned for.
	known index
	// busy are the turns that are in a handler, with their blocked jobs.
	busy map[uint64][]*job
	// failures are known until the server has applied their report. Those in unreported have none yet.
	failures   []reportedFailures
	unreported []*job
	// started and returned are not reported yet. They have the stream's numbers.
	started, returned []uint64
}

type jobStage uint8

const (
	jobReady jobStage = iota
	// jobFollowing waits for the job before it.
	jobFollowing
	// jobBlocked waits for a handler of its turn that goes on after its own job was settled or revoked.
	jobBlocked
	jobInHandler
	jobOver
)

type job struct {
	hold hold
	run  *jobRun
	// follower is a number, so that a message that the application keeps does not keep all later ones.
	number, follower uint64
	// turn is equal for jobs whose handlers must not overlap; 0: none.
	turn                   uint64
	expiresAt              instant
	stage                  jobStage
	hasFailed, isCommitted bool
}

func (j *job) waits() bool { return j.stage < jobInHandler }

// ownTurn is equal for the deliveries of one message.
func (j *job) ownTurn() uint64 {
	return maphash.Comparable(turnSeed, ID{j.run.source.segment, j.hold.offset}) | 1
}

// jobRun is the jobs of one stored batch.
type jobRun struct {
	source   *source
	jobs     []job
	returnAt instant
	waiting  int
	// content is nil once no job waits, so that unanswered settles keep no payload alive.
	content *runContent
}

type reportedFailures struct {
	flow uint64
	jobs []*job
}

func newJobs() jobs { return jobs{busy: map[uint64][]*job{}} }

// add numbers the jobs of a run. after is as in its frame.
func (q *jobs) add(run *jobRun, after []uint64) {
	q.runs, q.waiting, run.waiting = append(q.runs, run), q.waiting+len(run.jobs), len(run.jobs)
	q.arrived = slices.Grow(q.arrived, len(run.jobs))
	for i := range run.jobs {
		j := &run.jobs[i]
		q.last++
		j.run, j.number = run, q.last
		if len(after) > 0 && after[i] > 0 {
			q.follow(q.find(q.base+after[i]), j)
		}
		if q.isOrdered {
			q.known.put(j.number, &j.hold)
		}
		if j.stage == jobReady {
			q.arrived = append(q.arrived, j)
		}
	}
}

func (q *jobs) follow(earlier, j *job) {
	if earlier == nil {
		return
	}
	if earlier.hasFailed {
		q.fail(j)
		return
	}
	if other := q.followerOf(earlier); other != nil && other.waits() { // j is a redelivery, and comes before it
		q.fail(other)
	}
	if earlier.follower = j.number; earlier.stage != jobOver {
		j.stage = jobFollowing
	}
}

func (q *jobs) followerOf(j *job) *job {
	if j.follower == 0 {
		return nil
	}
	return q.find(j.follower)
}

func (q *jobs) find(number uint64) *job {
	if h := q.known.get(number); h != nil {
		return h.job
	}
	return nil
}

// next returns the first job that may start, or nil.
func (q *jobs) next(now instant) *job {
	for {
		var j *job
		if len(q.freed) > 0 && (len(q.arrived) == 0 || q.freed[0].number < q.arrived[0].number) {
			if j = q.freed[0]; j.stage != jobReady {
				heap.Pop(&q.freed)
				continue
			}
		} else if len(q.arrived) == 0 {
			return nil
		} else if j = q.arrived[0]; j.stage != jobReady {
			popFront(&q.arrived)
			continue
		}
		if now >= min(j.run.returnAt, j.expiresAt) {
			q.fail(j)
		} else {
			return j
		}
	}
}

// start starts a job whose follower may start right after it.
func (q *jobs) start(j *job) {
	q.endWait(j, jobOver, &q.started)
	q.freeFollower(j)
}

// startHandler starts a job whose follower waits for finish. It reports false if the turn is busy.
func (q *jobs) startHandler(j *job, turn uint64) bool {
	if blocked, isBusy := q.busy[turn]; isBusy {
		j.stage, q.blocked = jobBlocked, q.blocked+1
		q.busy[turn] = append(slices.DeleteFunc(blocked, func(other *job) bool { return !other.waits() }), j)
		return false
	}
	if j.turn = turn; turn != 0 {
		q.busy[turn] = nil
	}
	q.endWait(j, jobInHandler, &q.started)
	return true
}

// keepTurn is for a job whose message may come again. If its handler runs without a turn, that takes the message's own. Until
// then the hold stands for it, so most messages cost no entry in busy.
func (q *jobs) keepTurn(j *job) {
	if j.stage == jobInHandler && j.turn == 0 {
		j.turn = j.ownTurn()
		q.busy[j.turn] = nil
	}
}

// earlierTurn is the turn that a handler keeps for an earlier delivery of the job's message; 0: none.
func (q *jobs) earlierTurn(j *job) uint64 {
	if len(q.busy) > 0 {
		turn := j.ownTurn()
		if _, isBusy := q.busy[turn]; isBusy {
			return turn
		}
	}
	return 0
}

func (q *jobs) endWait(j *job, stage jobStage, report *[]uint64) {
	if j.stage == jobBlocked {
		q.blocked--
	}
	j.stage, q.waiting, *report = stage, q.waiting-1, append(*report, j.number-q.base)
	if j.run.waiting--; j.run.waiting == 0 {
		j.run.content = nil
	}
}

// finish is called when the job's handler has returned.
func (q *jobs) finish(j *job, isAccepted bool) {
	if j.stage = jobOver; !isAccepted {
		q.fail(j)
	}
	q.freeFollower(j)
	q.forget(j)
	for _, other := range q.busy[j.turn] {
		if other.stage == jobBlocked {
			q.blocked--
			q.free(other)
		}
	}
	delete(q.busy, j.turn)
}

func (q *jobs) freeFollower(j *job) {
	if follower := q.followerOf(j); follower != nil && follower.stage == jobFollowing {
		q.free(follower)
	}
}

func (q *jobs) free(j *job) {
	j.stage = jobReady
	heap.Push(&q.freed, j)
}

// jobHeap is a [heap.Interface] by number.
type jobHeap []*job

func (h *jobHeap) Len() int           { return len(*h) }
func (h *jobHeap) Less(a, b int) bool { return (*h)[a].number < (*h)[b].number }
func (h *jobHeap) Swap(a, b int)      { (*h)[a], (*h)[b] = (*h)[b], (*h)[a] }
func (h *jobHeap) Push(j any)         { *h = append(*h, j.(*job)) }

func (h *jobHeap) Pop() any {
	last := len(*h) - 1
	j := (*h)[last]
	(*h)[last], *h = nil, (*h)[:last]
	return j
}

// forget is for a job that is settled.
func (q *jobs) forget(j *job) {
	if j.stage == jobOver && !j.hasFailed {
		q.known.remove(j.number)
	}
}

// fail is for a job that comes again. It and all that follow it are returned, as far as they wait or are still on their way.
func (q *jobs) fail(j *job) {
	for ; j != nil && !j.hasFailed; j = q.followerOf(j) {
		if q.isOrdered && j.number > q.base {
			q.known.put(j.number, &j.hold)
			j.hasFailed, q.unreported = true, append(q.unreported, j)
		}
		if j.waits() {
			q.endWait(j, jobOver, &q.returned)
			j.run.source.settles.drop(&j.hold, holdLost)
		}
	}
}

// onDrop is called for each job that is no longer held.
func (q *jobs) onDrop(h *hold) {
	if h.job.waits() {
		q.fail(h.job)
	}
	q.keepTurn(h.job)
	q.forget(h.job)
}

// returnLate returns the jobs that have waited too long; at never, all. Its result is the time for the next call.
func (q *jobs) returnLate(now instant) instant {
	defer q.next(now) // empties the queues even if nobody takes jobs
	for ; len(q.runs) > 0; popFront(&q.runs) {
		run := q.runs[0]
		if run.waiting > 0 && now < run.returnAt {
			return run.returnAt
		}
		for i := 0; run.waiting > 0; i++ {
			if j := &run.jobs[i]; j.waits() {
				q.fail(j)
			}
		}
	}
	return never
}

// report takes the numbers that are not reported yet.
func (q *jobs) report() (started, returned []*pb.OffsetRange) {
	started, returned = rangesOf(q.started), rangesOf(q.returned)
	q.started, q.returned = q.started[:0], q.returned[:0]
	return started, returned
}

func rangesOf(numbers []uint64) (ranges []*pb.OffsetRange) {
	slices.Sort(numbers)
	for _, number := range numbers {
		if !extendLast(ranges, number) {
			ranges = append(ranges, &pb.OffsetRange{First: number, Last: number})
		}
	}
	return ranges
}

// onReported is called when the stream's first so many Flow frames have all returns and settles.
func (q *jobs) onReported(flows uint64) {
	if len(q.unreported) > 0 {
		q.failures, q.unreported = append(q.failures, reportedFailures{flows, q.unreported}), nil
	}
}

// onApplied forgets the failures that the server knows of. A job that is still held has only followed a failed one.
func (q *jobs) onApplied(flows uint64) {
	for len(q.failures) > 0 && q.failures[0].flow <= flows {
		for _, j := range q.failures[0].jobs {
			if j.hasFailed = false; !j.hold.isHeld() {
				q.forget(j)
			}
		}
		q.failures[0].jobs, q.failures = nil, q.failures[1:]
	}
}

// broken forgets the stream. Handlers keep their turns.
func (q *jobs) broken() {
	q.returnLate(never)
	q.base, q.started, q.returned, q.failures, q.unreported = q.last, nil, nil, nil, nil
	q.known = index{}
}
