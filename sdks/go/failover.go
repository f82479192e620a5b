package geminga

import (
	"context"
	"slices"
	"sync/atomic"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/protobuf/types/known/wrapperspb"

	pb "geminga.io/sdks/go/gemingav1"
)

// A silent server is left for one that answers. This is for the connections of watches, calls and relayed streams. A stream at an owner
// is left only when the layout names another owner (way.go).
//
//	last read     probe        late: ask other servers     one answers: it gets      still silent:
//	    |           |          in turn, on new connections  the watches and new work  close
//	    +--0.75 s---+---0.5 s--+------------ ... ----------+---------0.7 s-----------+
//
// Any byte from the server ends this sequence. So a connection is closed only after 1.2 s without an answer, when the other brokers
// give up a broker too, and never while no other server answers.
const (
	probeAfter = 750 * time.Millisecond
	lateAfter  = 500 * time.Millisecond
	closeAfter = 700 * time.Millisecond
	// firstAsk is the time for the first other server to answer. Each further one gets twice as long, up to the connect timeout.
	firstAsk = 250 * time.Millisecond
	// A connection's slack rises for a while with a late answer and with each replacement, so that a client of an overloaded cluster or
	// behind a slow link settles down.
	slackLasts = time.Minute
	slackMax   = 8
)

// notServing is in field 1 of the answer to a health check if the broker stops or has stepped aside.
const notServing = 2

// monitor runs for as long as the connection is used.
func (p *pool) monitor(c *conn) {
	for since := monotonic(); sleep(c.ctx, since.add(probeAfter).since(monotonic())) && p.staysMonitored(c); {
		if at := c.readAt(); at > since {
			since = at
			continue
		}
		unanswered, cancel := context.WithCancel(c.ctx)
		var taken atomic.Bool
		waited := make(chan time.Duration, 1)
		p.monitors.Go(func() {
			defer cancel()
			waited <- c.ping(unanswered, &taken)
		})
		// A connection that has as many streams as its other end allows takes no probe, and owes no answer.
		p.leave(unanswered, c, func() bool { return c.readAt() <= since && (taken.Load() || c.readAt() == 0) })
		cancel()
		c.onAnswered(<-waited)
		since = monotonic()
	}
}

// presentSlack and onAnswered are for the monitor alone.
func (c *conn) presentSlack() int {
	if monotonic().since(c.slackSince) < slackLasts {
		return c.slack
	}
	return 1
}

// onAnswered gives the next answers twice as long as a late one took.
func (c *conn) onAnswered(waited time.Duration) {
	if waited > lateAfter {
		c.slack, c.slackSince = min(max(c.presentSlack(), int(2*waited/lateAfter)+1), slackMax), monotonic()
	}
}

func (p *pool) staysMonitored(c *conn) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	c.isMonitored = c.streams > 0
	return c.isMonitored
}

// leave goes through the sequence until ctx ends or the server is heard.
func (p *pool) leave(ctx context.Context, c *conn, isSilent func() bool) {
	slack := c.presentSlack()
	if !sleep(ctx, lateAfter*time.Duration(slack)) || !isSilent() {
		return
	}
	for limit := firstAsk; ctx.Err() == nil && isSilent(); limit = min(2*limit, connectTimeout) {
		p.shun(c) // each time, so that a server that only missed its short time is asked again before this one
		if !p.findOther(ctx, limit, min(2*slack, slackMax), isSilent) {
			continue
		}
		p.mu.Lock()
		c.retired = true
		c.streams++ // the release closes it if its last user has left meanwhile
		p.mu.Unlock()
		defer p.release(c)
		c.endWatches()
		if sleep(ctx, closeAfter*time.Duration(slack)) && isSilent() {
			c.isLost.Store(true)
			c.close()
		}
		return
	}
}

// findOther asks the next server on a new connection, which becomes the first choice if it answers while it isNeeded. A failure takes
// the whole time.
func (p *pool) findOther(ctx context.Context, limit time.Duration, slack int, isNeeded func() bool) bool {
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	if other, err := p.connect(target{}, slack); err == nil {
		var health wrapperspb.Int32Value
		// Leave is a message without fields.
		err := other.Invoke(ctx, "/grpc.health.v1.Health/Check", &pb.Leave{}, &health)
		if health.Value == notServing || (err != nil && (other.readAt() == 0 || fromStatus(err).cannotWork())) {
			p.shun(other)
		} else if isNeeded() && p.adopt(other) {
			return true
		}
		other.close()
	}
	<-ctx.Done()
	return false
}

func (p *pool) adopt(c *conn) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.closed || c.readAt() == 0 {
		return false
	}
	p.conns = slices.Insert(p.conns, 0, c)
	return true
}

// ping returns the time that an answer took, since gRPC's own pings are 10 s apart at least. It calls a method that no server has, and
// sends only headers: a message would wait while a relay leaves the connection's flow-control window full.
func (c *conn) ping(ctx context.Context, taken *atomic.Bool) time.Duration {
	stream, err := c.NewStream(ctx, &grpc.StreamDesc{ClientStreams: true}, "/grpc.health.v1.Health/Ping")
	if err != nil {
		return 0
	}
	sentAt := monotonic()
	taken.Store(true)
	_ = stream.RecvMsg(&pb.Leave{}) // any answer will do
	return monotonic().since(sentAt)
}

// readAt is the instant at which the server was last heard; 0 if never.
func (c *conn) readAt() instant {
	if w := c.wire.Load(); w != nil && w.heard.Load() {
		return instant(w.readAt.Load())
	}
	return 0
}
