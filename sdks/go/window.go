package geminga

import "time"

const (
	windowMessagesDefault = 20_000
	// An adaptive window begins with adaptiveMessagesMin messages, and never has fewer. It doubles when half of it was handed out
	// faster than windowFast, and halves when that took longer than windowSlow.
	adaptiveMessagesMin    = 16
	windowFast, windowSlow = time.Second, 4 * time.Second
)

// credit is an amount of messages and payload bytes.
type credit struct{ messages, bytes uint64 }

// window is the prefetch of a segment: what may be delivered and not handed out. On shared and key-shared subscriptions the default one
// follows the application's rate, so that a worker with long jobs leaves the backlog to others. The server cannot see that rate before
// the first settle.
type window struct {
	credit
	adaptive bool
}

func newWindow(messages, bytes int) window {
	return window{
		adaptive: messages <= 0,
		messages: uint64(min(positiveOr(messages, windowMessagesDefault), 100_000)),
		bytes:    uint64(min(max(positiveOr(bytes, 8<<20), 64<<10), 1<<30)),
	}
}

// atOpen is the window of a new stream. sharesWork: other consumers can take what this one leaves.
func (w window) atOpen(sharesWork bool) window {
	if w.adaptive = w.adaptive && sharesWork; w.adaptive {
		w.messages = adaptiveMessagesMin
	}
	return w
}

// afterHalf is the window after half of this one was handed out in so much time.
func (w window) afterHalf(took time.Duration) window {
	switch {
	case w.adaptive && took < windowFast:
		w.messages = min(w.messages*2, windowMessagesDefault)
	case w.adaptive && took > windowSlow:
		w.messages = max(w.messages/2, adaptiveMessagesMin)
	}
	return w
}
