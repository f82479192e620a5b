package geminga

import (
	"cmp"
	"time"

	pb "geminga.io/sdks/go/gemingav1"
)

// doubtMax is the time for a sign of life once the layout has named another owner.
const doubtMax = 300 * time.Millisecond

// way decides where a segment's next stream is opened: at the owner that a refusal or the layout names, else at a configured server.
// That one is asked to relay where an owner cannot be dialled, cannot write, or another cluster answers there.
type way struct {
	// named is the owner by the last refusal or GoAway, known the one by the layout.
	named, known string
	// wentTo is the owner of the present attempt; empty: a configured server.
	wentTo string
	// relayNext and relaying: the next attempt asks to be relayed, the present one does.
	relayNext, relaying bool
	// Whether the owner, or a relay, has ever answered.
	ownerAnswered, relayAnswered bool
	// isHeard: the present attempt was answered.
	isHeard bool
	// doubtEnds is when the present attempt is given up unless its server is heard; 0: there is no doubt.
	doubtEnds instant
}

func (w *way) next(known string) (owner string, route pb.Route) {
	w.known, w.doubtEnds, w.isHeard = known, 0, false
	w.relaying, w.relayNext = w.relayNext, false
	if w.relaying {
		w.wentTo = ""
		return "", pb.Route_ROUTE_RELAY
	}
	w.wentTo, w.named = cmp.Or(w.named, known), ""
	return w.wentTo, pb.Route_ROUTE_AUTO
}

func (w *way) onlyRelays() bool { return w.relayAnswered && !w.ownerAnswered }

// broken reports whether the layout has named another owner meanwhile: then the next attempt need not wait.
func (w *way) broken(err *Error) (moved bool) {
	if w.doubtEnds != 0 {
		w.named, w.relayNext, w.doubtEnds = "", w.onlyRelays(), 0
		return true
	}
	// A client that has lost its relay needs another one.
	needsRelay := w.wentTo != "" || (w.onlyRelays() && w.isHeard)
	w.named, w.relayNext = err.owner(), needsRelay && (err.Kind == ErrUnavailable || err.cannotWrite())
	return false
}

// layoutChanged reports whether there is a new owner that is not the one being tried. The layout is only a hint, so a server that
// gives a sign of life is not left.
func (w *way) layoutChanged(known string, now instant) bool {
	if known == "" || known == w.known {
		return false
	}
	if w.known = known; known == w.wentTo {
		w.doubtEnds = 0
		return false
	}
	w.named, w.relayNext, w.doubtEnds = "", w.onlyRelays(), now.add(doubtMax)
	return true
}

func (w *way) heard() {
	w.doubtEnds, w.isHeard = 0, true
	w.ownerAnswered = w.ownerAnswered || w.wentTo != ""
	w.relayAnswered = w.relayAnswered || w.relaying
}

func (w *way) lostAt() instant { return cmp.Or(w.doubtEnds, never) }
