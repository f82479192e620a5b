package geminga

import "time"

// askAfter is the silence after which a server that promised nothing is asked; after twice that it is given up.
const askAfter = 15 * time.Second

// heartbeat decides when an open stream gives a sign of life, and when it has waited enough for one.
type heartbeat struct {
	// ours is what this client has promised, and theirs what the server has; 0: nothing.
	ours, theirs    time.Duration
	heardAt, saidAt instant
	// askedAt is the first ping since something was heard.
	askedAt instant
}

func newHeartbeat(interval time.Duration, serverLevel uint32, now instant) heartbeat {
	h := heartbeat{ours: interval, heardAt: now, saidAt: now, askedAt: never}
	if serverLevel >= 2 {
		h.theirs = interval
	}
	return h
}

func (h *heartbeat) heard(now instant) { h.heardAt, h.askedAt = now, never }

func (h *heartbeat) pinged(now instant) { h.saidAt, h.askedAt = now, min(h.askedAt, now) }

// align makes a worker's next ping due at a multiple of 250 ms, so that those of a process's workers share a write.
func (h *heartbeat) align() { h.saidAt -= h.saidAt % instant(workHeartbeat/4) }

func (h *heartbeat) pingAt() instant {
	at := never
	if h.ours > 0 {
		at = h.saidAt.add(h.ours * 3 / 4)
	}
	if h.askedAt == never { // a client that says much and hears nothing asks all the same
		at = min(at, h.heardAt.add(positiveOr(h.theirs, askAfter)))
	}
	return at
}

// giveUpAt is never before the server was asked and had time to answer: this process may have been frozen, and not the server.
func (h *heartbeat) giveUpAt() instant {
	switch {
	case h.askedAt == never:
		return never
	case h.theirs > 0:
		return max(h.heardAt.add(3*h.theirs), h.askedAt.add(h.theirs))
	}
	return max(h.heardAt.add(2*askAfter), h.askedAt.add(askAfter))
}
