package geminga

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"

	pb "geminga.io/sdks/go/gemingav1"
)

// offline is a worker on a key-shared subscription, whose frames and clock the test provides.
type offline struct {
	*working
	now instant
}

func newOffline() *offline {
	w := &worker{feed: new(feed), jobs: newJobs(), sources: map[uint32]*source{}, kind: KeyShared}
	s := &working{worker: w, flying: map[uint64]*source{}}
	s.isOpen, s.jobs.isOrdered = true, true
	return &offline{working: s}
}

// arrive sends one job, whose offset is its number.
func (o *offline) arrive(after, expiresAtMs, flowsApplied uint64) uint64 {
	n := o.jobs.last + 1
	o.onJobs(&pb.Jobs{WaitMs: 300, FlowsApplied: flowsApplied, Runs: []*pb.JobRun{{
		FirstNumber: n - o.jobs.base, After: []uint64{after}, ExpiresAtMs: []uint64{expiresAtMs},
		Delivery: &pb.Delivery{BaseOffset: n, Count: 1, Deliver: []*pb.OffsetRange{{First: n, Last: n}}},
	}}}, o.now)
	return n
}

func TestEachJobStartsAfterItsPredecessorAndInTimeOrIsReturned(t *testing.T) {
	type sent struct {
		key, after, failedInFlow uint64
		startBy                  instant
		isAccepted               bool
		reports                  int
	}
	seeds(t, func(r *rand.Rand) error {
		o, all, applied := newOffline(), []*sent{{isAccepted: true, reports: 1}}, uint64(0)
		var last [4]uint64
		var running []*job
		flow := func() {
			for _, n := range o.jobs.returned {
				all[n].failedInFlow = o.flows + 1
			}
			for _, n := range slices.Concat(o.jobs.started, o.jobs.returned) {
				all[n].reports++
			}
			o.gather(flowState{}, true)
		}
		finish := func(isAccepted bool) {
			at := r.IntN(len(running))
			j := running[at]
			running = slices.Delete(running, at, at+1)
			if all[j.number].isAccepted = isAccepted && j.hold.isHeld(); !all[j.number].isAccepted {
				all[j.number].failedInFlow = o.flows + 1
			}
			o.jobs.finish(j, all[j.number].isAccepted)
			o.sources[0].settles.drop(&j.hold, holdLost)
		}
		for range 300 {
			o.now = o.now.add(time.Duration(r.IntN(10)) * time.Millisecond)
			switch event := r.IntN(20); {
			case event < 6:
				applied += r.Uint64N(o.flows - applied + 1)
				key, expires := 1+r.Uint64N(3), toMillis(o.now.since(0))+r.Uint64N(900)
				if failed := all[last[key]].failedInFlow; failed > 0 && failed <= applied {
					last[key] = 0
				}
				all = append(all, &sent{key: key, after: last[key], startBy: min(o.now.add(300*time.Millisecond), instant(fromMillis(expires)))})
				last[key] = o.arrive(last[key], expires+1, applied)
			case event < 12:
				if j := o.jobs.next(o.now); j != nil && o.jobs.startHandler(j, all[j.number].key) {
					it := all[j.number]
					overlaps := slices.ContainsFunc(running, func(other *job) bool { return all[other.number].key == it.key })
					if running = append(running, j); overlaps || !all[it.after].isAccepted || o.now >= it.startBy {
						return fmt.Errorf("job %d starts at %d: %+v", j.number, o.now, it)
					}
				}
			case event < 17 && len(running) > 0:
				finish(r.IntN(5) > 0)
			case event == 17 && len(running) > 0:
				n := running[0].number
				o.onRevoked(&pb.HeldJobs{Ranges: []*pb.OffsetRange{{First: n, Last: n}}})
				last[all[n].key] = 0
			default:
				o.jobs.returnLate(o.now)
				flow()
			}
		}
		for j := o.jobs.next(o.now); j != nil || len(running) > 0; j = o.jobs.next(o.now) {
			if j == nil {
				finish(true)
			} else if o.jobs.startHandler(j, all[j.number].key) {
				running = append(running, j)
			}
		}
		flow()
		if at := slices.IndexFunc(all, func(it *sent) bool { return it.reports != 1 }); at >= 0 {
			return fmt.Errorf("job %d is reported %d times", at, all[at].reports)
		}
		q := &o.jobs
		q.onApplied(o.flows)
		if q.returnLate(o.now) != never || q.waiting != 0 || q.blocked != 0 || q.known.count+len(q.busy)+len(q.failures) > 0 {
			return fmt.Errorf("something is left: %+v", q)
		}
		return nil
	})
}

func TestAReleaseAlsoReturnsTheJobsBehindAStartedFollower(t *testing.T) {
	o := newOffline()
	o.arrive(o.arrive(o.arrive(0, 0, 0), 0, 0), 0, 0)
	first := o.jobs.next(0)
	o.jobs.start(first)
	o.jobs.start(o.jobs.next(0))
	o.sources[0].ask(&first.hold, askRelease())
	o.arrive(3, 0, 0)
	if got := fmt.Sprint(o.jobs.started, o.jobs.returned); got != "[1 2] [3 4]" {
		t.Errorf("started and returned are %s", got)
	}
}

func TestALargeReportIsCutIntoFramesThatTheServerAccepts(t *testing.T) {
	const count = 3000
	o := newOffline()
	for i := range count {
		o.arrive(0, 0, 0)
		j := o.jobs.next(0)
		o.jobs.start(j)
		o.sources[0].ask(&j.hold, askFailed(fmt.Sprintf("%200d", i)))
	}
	o.gather(flowState{free: 1}, true)
	for i, flow := range o.unsent {
		if len(flow.Settles) > 1000 || proto.Size(flow) > 512<<10 || (flow.Free > 0) != (i == len(o.unsent)-1) {
			t.Fatalf("frame %d has %d settles, %d bytes and free %d", i, len(flow.Settles), proto.Size(flow), flow.Free)
		}
	}
	if len(o.flying) != count {
		t.Errorf("there are %d tokens", len(o.flying))
	}
}

func TestAJobHasItsProcessingTimeAndOneLeaseOnSharedTypesOnly(t *testing.T) {
	for chosen, shared := range map[time.Duration]time.Duration{0: 6 * time.Minute, time.Second: 61 * time.Second, None: time.Minute} {
		for kind, wanted := range map[SubscriptionType]time.Duration{Shared: shared, KeyShared: shared, Exclusive: 0, Failover: 0} {
			f := &feed{processingTimeMax: chosen, open: &pb.OpenConsume{Settings: &pb.SubscriptionSettings{Type: kind, LeaseMs: 60_000}}}
			if got := f.jobTimeMax(); got != wanted {
				t.Errorf("%v with %v: got %v, want %v", kind, chosen, got, wanted)
			}
		}
	}
}
