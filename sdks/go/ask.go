package geminga

import (
	"strings"
	"time"
	"unicode/utf8"

	pb "geminga.io/sdks/go/gemingav1"
)

// reasonBytesMax is the longest reason of a reject or a release.
const reasonBytesMax = 256

// verb is in the order in which requests that wait together are sent: each would spoil those before it.
type verb uint8

const (
	verbExtend verb = iota
	verbAcceptUpTo
	verbAccept
	verbRelease
	verbReject
)

// ask is what is to become of a message. Equal ones share a frame.
type ask struct {
	verb verb
	// starts makes an extend the report that the application is about to get a suspect.
	starts, isolated bool
	// counts, backsOff and hasDelay are of a release; time is its delay, or the lease of an extend.
	counts, backsOff, hasDelay bool
	time                       time.Duration
	reason                     string
	// txn makes an accept pending until this transaction ends, and a release the report of its abort.
	txn string
}

func askRelease() ask { return ask{verb: verbRelease, counts: true} }

func askReleaseAfter(delay time.Duration) ask {
	return ask{verb: verbRelease, counts: true, hasDelay: true, time: delay}
}

func askReleaseWith(reason string, delay time.Duration) ask {
	return ask{verb: verbRelease, counts: true, hasDelay: delay != 0, time: delay, reason: shortened(reason)}
}

// askFailed is the release after a handler's failure.
func askFailed(reason string) ask {
	return ask{verb: verbRelease, counts: true, backsOff: true, reason: shortened(reason)}
}

// shortened makes a valid reason of any text.
func shortened(reason string) string {
	return strings.ToValidUTF8(reason[:min(len(reason), reasonBytesMax)], "")
}

func askGiveBack(delay time.Duration) ask {
	return ask{verb: verbRelease, hasDelay: delay > 0, time: delay}
}

// accepts is false in a transaction, where only the server confirms an ack: a message that is settled was settled by somebody else.
func (a ask) accepts() bool { return (a.verb == verbAccept && a.txn == "") || a.verb == verbAcceptUpTo }

func (a ask) check() *Error {
	if len(a.reason) > reasonBytesMax || !utf8.ValidString(a.reason) {
		return refusal(ReasonInvalidRequest, "a reason is UTF-8 of at most %d bytes; this one has %d", reasonBytesMax, len(a.reason))
	}
	return nil
}

func (a ask) frame(token uint64, handle string, ranges []*pb.OffsetRange) *pb.Settle {
	settle, bytes, ms := &pb.Settle{Token: token, Txn: a.txn}, []byte(handle), toMillis(a.time)
	switch a.verb {
	case verbExtend:
		if a.starts {
			settle.Verb = &pb.Settle_Started{Started: &pb.Started{Ranges: ranges, Handle: bytes, Isolated: a.isolated}}
		} else {
			settle.Verb = &pb.Settle_Extend{Extend: &pb.Extend{Ranges: ranges, Handle: bytes, LeaseMs: ms}}
		}
	case verbAcceptUpTo:
		settle.Verb = &pb.Settle_AcceptUpTo{AcceptUpTo: &pb.AcceptUpTo{Offset: ranges[len(ranges)-1].Last, Handle: bytes}}
	case verbAccept:
		settle.Verb = &pb.Settle_Accept{Accept: &pb.Accept{Ranges: ranges, Handle: bytes}}
	case verbRelease:
		release := &pb.Release{Ranges: ranges, Handle: bytes, Counts: a.counts, BacksOff: a.backsOff, Reason: a.reason}
		if a.hasDelay {
			release.DelayMs = &ms
		}
		settle.Verb = &pb.Settle_Release{Release: release}
	case verbReject:
		settle.Verb = &pb.Settle_Reject{Reject: &pb.Reject{Ranges: ranges, Handle: bytes, Reason: a.reason}}
	}
	return settle
}

// request is an ask for one hold, until it is answered.
type request struct {
	ask
	hold     *hold
	deadline instant
	// together is the most messages of a frame with this one; 0: any number. A frame is refused as a whole.
	together int
	// sent: it is in a frame of the present stream. uncertain: it was in one whose answer got lost.
	sent, uncertain bool
	// own: the SDK has asked, and nobody waits.
	own bool

	answered bool
	err      *Error
	// done is made when somebody has to wait.
	done chan struct{}
}

// notHeld is the answer if the message is gone. For an ack in a transaction that is certain: the failure aborts the transaction.
func (r *request) notHeld() *Error {
	if r.uncertain && r.txn == "" {
		return failure(ErrIndeterminate, "the stream broke before the answer, and the message is not held any more")
	}
	return notHeld()
}
