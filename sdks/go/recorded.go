package geminga

// The messages of the package gemingatest.

import (
	"context"
	"fmt"

	"geminga.io/sdks/go/internal/recording"
)

func init() {
	recording.Begin = func(message any) { message.(*Received).recorded = new(recording.Log) }
	recording.Of = func(message any) *recording.Log { return message.(*Received).recorded }
	recording.Finish = func(message any, result error) {
		a := ask{verb: verbAccept}
		if result != nil {
			a = askFailed(fmt.Sprint(result))
		}
		message.(*Received).ask(a)
	}
}

// recordSettle keeps the first settle, which is the one that a server would apply.
func recordSettle(log *recording.Log, a ask) Settling {
	if err := a.check(); err != nil {
		return settlingFailed(err)
	}
	log.Lock()
	defer log.Unlock()
	switch {
	case log.Settle.Verdict != "" || a.verb == verbExtend:
	case a.accepts():
		log.Settle.Verdict = recording.Accepted
	case a.verb == verbReject:
		log.Settle = recording.Settle{Verdict: recording.Rejected, Reason: a.reason}
	case !a.counts:
		log.Settle = recording.Settle{Verdict: recording.GivenBack, Delay: max(a.time, 0)}
	case a.hasDelay && a.time <= 0:
		log.Settle = recording.Settle{Verdict: recording.Released, Delay: None, Reason: a.reason}
	default:
		log.Settle = recording.Settle{Verdict: recording.Released, Delay: a.time, Reason: a.reason}
	}
	return Settling{request: &request{answered: true}}
}

func recordReply(ctx context.Context, log *recording.Log, reply Message) (bool, error) {
	if _, err := singleMessage(ctx, reply); err != nil {
		return false, err
	}
	log.Lock()
	defer log.Unlock()
	log.Replies = append(log.Replies, reply)
	return true, nil
}
