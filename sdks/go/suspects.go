package geminga

import (
	"sync"
	"sync/atomic"
	"time"
)

// A suspect is a message that was held when a consumer was lost. The server learns of each one before the application gets it, so that
// a crash counts only for started messages. A suspect that was in work during a crash is also isolated: it waits until the process has
// settled its other messages, and no consumer of the process hands out another until it is settled. Both waits end after the time that
// the server names, because the application may be collecting a batch.

const (
	// reportTimeout: the application gets a suspect after this time even if the server has not answered the report.
	reportTimeout = 5 * time.Second
	// admitEvery is how often a waiting consumer checks for its turn. Waits are rare, so other messages pay for no wake-up.
	admitEvery = 2 * time.Millisecond
	// isolationMax: longer isolations apply only to consumers with a longer processing time. They would stall an application that
	// collects batches.
	isolationMax = 5 * time.Minute
)

type suspect struct {
	isolation time.Duration
	// report is nil until it is sent; it is awaited until reportBy.
	report   *request
	reportBy instant
}

// isolation is shared by all clients of the process, because a crash ends them all.
var isolation processIsolation

type processIsolation struct {
	// inWork counts the messages that the application has received and not settled.
	inWork atomic.Int64
	// holder is the isolated suspect, or nil. It is written under mu.
	holder atomic.Pointer[suspect]

	mu    sync.Mutex
	until instant
	// An isolation of the length waived has timed out. Until waivedUntil, no other one of at most that length waits for messages in work.
	waived      time.Duration
	waivedUntil instant
}

// holderAt ends an isolation that has timed out. The caller has mu.
func (g *processIsolation) holderAt(now instant) *suspect {
	if holder := g.holder.Load(); holder != nil && now >= g.until {
		g.waived, g.waivedUntil = holder.isolation, now.add(holder.isolation)
		g.holder.Store(nil)
	}
	return g.holder.Load()
}

func (g *processIsolation) isTaken(now instant) bool {
	if g.holder.Load() == nil {
		return false
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.holderAt(now) != nil
}

// admit reports whether the application may get the message now, and then counts it as in work. If not, call it again after admitEvery.
// The caller has the source's lock.
func (s *source) admit(h *hold) bool {
	if h.suspect != nil && !s.ended && !s.reported(h) {
		return false
	}
	isolation.inWork.Add(1) // first, so that a suspect that takes the turn now sees it
	if isolation.holder.Load() != nil && !isolation.passes(h.suspect) {
		isolation.inWork.Add(-1)
		return false
	}
	if h.inWork = true; s.ended { // nothing else would end its work
		h.endIsolation()
	}
	return true
}

func (g *processIsolation) passes(p *suspect) bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	now := monotonic()
	holder := g.holderAt(now)
	if holder != nil && holder == p {
		g.until = now.add(p.isolation)
	}
	return holder == nil || holder == p
}

// reported sends the report of a suspect when its turn has come, and returns whether the wait for the answer is over.
func (s *source) reported(h *hold) bool {
	p, now := h.suspect, monotonic()
	if p.report == nil {
		isolated, waits := isolation.isolate(p, now)
		if waits {
			return false
		}
		p.report, p.reportBy = s.settles.ask(h, ask{verb: verbExtend, starts: true, isolated: isolated}, now), now.add(reportTimeout)
		s.wake.notify()
	}
	return p.report.answered || now >= p.reportBy
}

// isolate takes the turn for a suspect, which then waits for the other messages in work.
func (g *processIsolation) isolate(p *suspect, now instant) (isolated, waits bool) {
	g.mu.Lock()
	defer g.mu.Unlock()
	switch holder := g.holderAt(now); {
	case holder == p:
	case holder != nil:
		return false, true
	case p.isolation == 0, p.isolation <= g.waived && now < g.waivedUntil && g.inWork.Load() > 0:
		return false, false
	default:
		g.until = now.add(p.isolation)
		g.holder.Store(p)
	}
	if g.inWork.Load() > 0 {
		return false, true
	}
	g.until = now.add(reportTimeout + p.isolation)
	return true, false
}

// endWork is called when the application settles the message.
func (h *hold) endWork() {
	if h.inWork {
		h.inWork = false
		isolation.inWork.Add(-1)
	}
}

// endIsolation is called when the message is held no more. Only then does the server know that a later crash is not its fault.
func (h *hold) endIsolation() {
	h.endWork()
	if h.suspect != nil {
		isolation.mu.Lock()
		defer isolation.mu.Unlock()
		isolation.holder.CompareAndSwap(h.suspect, nil)
	}
}
