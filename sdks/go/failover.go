package geminga

import (
	"context"
	"slices"
	"sync/atomic"
	"time"

	"google.golang.org/grpc"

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
	// A replacement gets twice the time of the connection that it replaced, so that a client of an overloaded cluster or behind a
	// congested link settles down. That lasts for a while, and has a limit.
	slackLasts = time.Minute
	slackMax   = 8
)

// monitor runs for as long as the connection is used.
func (p *pool) monitor(c *conn) {
	for since := monotonic(); sleep(c.ctx, since.add(probeAfter).since(monotonic())) && p.staysMonitored(c); {
		if at := c.readAt(); at > since {
			since = at
			continue
		}
		unanswered, cancel := context.WithCancel(c.ctx)
		var taken atomic.Bool
		p.monitors.Go(func() {
			defer cancel()
			_ = c.probe(unanswered, &taken) // any answer will do
		})
		// A connection that has as many streams as its other end allows takes no probe, and owes no answer.
		p.leave(unanswered, c, func() bool { return c.readAt() <= since && (taken.Load() || c.readAt() == 0) })
		cancel()
		since = monotonic()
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
	slack := 1
	if monotonic().since(c.madeAt) < slackLasts {
		slack = c.slack
	}
	if !sleep(ctx, lateAfter*time.Duration(slack)) || !isSilent() {
		return
	}
	p.shun(c)
	for limit := firstAsk; ctx.Err() == nil && isSilent(); limit = min(2*limit, connectTimeout) {
		if !p.findOther(ctx, limit, min(2*slack, slackMax)) {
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

// findOther asks the next server on a new connection, which becomes the first choice if it answers. A failure takes the whole time.
func (p *pool) findOther(ctx context.Context, limit time.Duration, slack int) bool {
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	if other, err := p.connect(target{}, slack); err == nil {
		if err := other.probe(ctx, new(atomic.Bool)); (err == nil || !fromStatus(err).cannotWork()) && p.adopt(other) {
			return true
		}
		p.shun(other)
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

// probe makes a health check, since gRPC's own pings are 10 s apart at least. Leave is a message without fields.
func (c *conn) probe(ctx context.Context, taken *atomic.Bool) error {
	stream, err := c.NewStream(ctx, &grpc.StreamDesc{}, "/grpc.health.v1.Health/Check")
	if err != nil {
		return err
	}
	taken.Store(true)
	_ = stream.SendMsg(&pb.Leave{}) // the reading side reports any error
	return stream.RecvMsg(&pb.Leave{})
}

// readAt is the instant at which the server was last heard; 0 if never.
func (c *conn) readAt() instant {
	if w := c.wire.Load(); w != nil && w.heard.Load() {
		return instant(w.readAt.Load())
	}
	return 0
}
