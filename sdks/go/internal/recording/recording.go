// Package recording lets the package gemingatest make messages that record their settles, without adding that to the SDK's interface.
package recording

import (
	"sync"
	"time"
)

// Verdict is the way in which a message was settled.
type Verdict string

// The values of [Verdict], which gemingatest documents.
const (
	Accepted  Verdict = "accepted"
	Released  Verdict = "released"
	GivenBack Verdict = "given back"
	Rejected  Verdict = "rejected"
)

// Settle is the first settle of a message. The zero value is none.
type Settle struct {
	Verdict Verdict
	Delay   time.Duration
	Reason  string
}

// Log has the settle and the replies of one message.
type Log struct {
	sync.Mutex
	Settle Settle
	// Replies are of the type geminga.Message.
	Replies []any
}

// The package geminga sets these functions. Their message is a *geminga.Received.
var (
	// Begin gives a message a log.
	Begin func(message any)
	// Of returns a message's log, or nil.
	Of func(message any) *Log
	// Finish settles a message as a pool does when its handler has returned this.
	Finish func(message any, result error)
)
