package geminga

import (
	"log/slog"
	"time"

	pb "geminga.io/sdks/go/gemingav1"
)

const (
	// streamOpenTimeout is generous: the server may have to load the segment first.
	streamOpenTimeout = 20 * time.Second
	// goodAfter: behind a stream that stood for so long the next one is opened as if nothing had failed before.
	goodAfter = 10 * time.Second
)

// link is one stream of a segment after the other: where and when the next is opened, and whether the present one lives. It belongs to
// the goroutine of the producer's or consumer's segment.
type link[Out, In any] struct {
	life    *life
	log     *slog.Logger
	segment uint32
	watch   *layoutWatch
	layout  *layout
	way     way
	backoff backoff
	// operation has the metrics of its producer or consumer.
	operation *operation

	// line is nil between two streams; the next one is not opened before retryAt.
	line    *line[Out, In]
	retryAt instant
	// isOpen: the open frame was answered. since is when, or else when it was sent.
	isOpen    bool
	since     instant
	heartbeat heartbeat
	// leaveBy is set by GoAway.
	leaveBy instant
}

func newLink[Out, In any](l *life, watch *layoutWatch, segment uint32, o *operation) link[Out, In] {
	log := l.client.log.With("topic", watch.topic, "segment", segment)
	return link[Out, In]{life: l, log: log, segment: segment, watch: watch, layout: watch.get(), operation: o, leaveBy: never}
}

// channels are those of the line; nil, which is never ready, without one.
func (k *link[Out, In]) channels() (replies <-chan *In, space signal) {
	if k.line == nil {
		return nil, nil
	}
	return k.line.in, k.line.space
}

// dial opens the next stream with the frame that first makes.
func (k *link[Out, In]) dial(method string, framesMax int, now instant, first func(pb.Route) *Out) {
	k.layout = k.watch.get()
	owner, route := k.way.next(k.layout.owners[k.segment])
	to := target{owner: owner}
	if owner != "" {
		to.cluster = k.layout.cluster
	}
	k.line, k.since = startLine[Out, In](k.life, to, method, first(route), framesMax), now
}

func (k *link[Out, In]) heartbeatMillis() uint32 { return uint32(toMillis(k.life.client.heartbeat)) }

func (k *link[Out, In]) opened(serverLevel uint32, now instant) {
	k.isOpen, k.since = true, now
	k.heartbeat = newHeartbeat(k.life.client.heartbeat, serverLevel, now)
	k.log.Debug("stream open", "owner", k.way.wentTo, "relayed", k.way.relaying)
}

func (k *link[Out, In]) heard(now instant) {
	k.way.heard()
	k.heartbeat.heard(now)
}

// send reports whether the stream's queue had space.
func (k *link[Out, In]) send(frame *Out, now instant) bool {
	select {
	case k.line.out <- frame:
		k.heartbeat.saidAt = now
		return true
	default:
		return false
	}
}

// ping counts also where the line is full: a server that does not read will not be heard from either.
func (k *link[Out, In]) ping(frame *Out, now instant) {
	k.send(frame, now)
	k.heartbeat.pinged(now)
}

func (k *link[Out, In]) goAway(frame *pb.GoAway, now instant) {
	k.leaveBy = now.add(fromMillis(uint64(frame.GetDrainByMs())))
	k.way.named = frame.GetOwner().GetAddress()
}

func (k *link[Out, In]) isLeaving() bool { return k.leaveBy != never }

// layoutChanged reports whether the open stream is in doubt, and should ask for a sign of life.
func (k *link[Out, In]) layoutChanged(now instant) bool {
	k.layout = k.watch.get()
	if !k.way.layoutChanged(k.layout.owners[k.segment], now) {
		return false
	}
	k.retryAt = now
	return k.isOpen
}

// ended says why the line's replies have ended; nil if that is the end that GoAway announced.
func (k *link[Out, In]) ended() *Error {
	if k.line.err == nil && !k.isLeaving() {
		return failure(ErrUnavailable, "the server ended the stream")
	}
	return k.line.err
}

// silence gives up a server that has said nothing for too long, and says so.
func (k *link[Out, In]) silence(now instant) (err *Error) {
	switch {
	case k.line == nil || len(k.line.in) > 0:
		return nil
	case now >= k.way.lostAt():
		err = failure(ErrUnavailable, "the server is silent, and the segment has another owner")
		if k.way.wentTo == "" { // a relay is silent because its owner is
			k.line.cut(nil)
			return err
		}
	case !k.isOpen && now >= k.since.add(streamOpenTimeout):
		err = failure(ErrUnavailable, "the stream was not opened in time")
	case k.isOpen && now >= k.heartbeat.giveUpAt():
		err = failure(ErrUnavailable, "the server is silent")
	default:
		return nil
	}
	k.line.abandon()
	return err
}

// drop cuts the present stream, if there is one.
func (k *link[Out, In]) drop() {
	if k.line != nil {
		k.line.cut(nil)
	}
	k.line, k.isOpen, k.leaveBy = nil, false, never
}

// moveOn leaves the stream because the server asked for that: it is no failure.
func (k *link[Out, In]) moveOn(now instant) {
	if k.isOpen && now.since(k.since) >= goodAfter {
		k.backoff.reset()
	}
	k.drop()
	k.retryAt = now.add(k.backoff.pauseIfRepeated())
}

// broken leaves a stream that failed, and sets the time of the next.
func (k *link[Out, In]) broken(err *Error, now instant) {
	k.drop()
	k.watch.refused(err)
	if err.Retry != RetryNever {
		k.operation.onRetry(err)
	}
	k.retryAt = now
	if !k.way.broken(err) {
		k.retryAt = now.add(k.backoff.pause(err.RetryAfter))
	}
	k.log.Debug("stream broken", "error", err, "pause", k.retryAt.since(now))
}

// due is when the link wants to be looked at next; wanted: there should be a stream.
func (k *link[Out, In]) due(wanted bool) instant {
	switch {
	case k.isOpen:
		return min(k.way.lostAt(), k.leaveBy, k.heartbeat.pingAt(), k.heartbeat.giveUpAt())
	case k.line != nil:
		return min(k.way.lostAt(), k.since.add(streamOpenTimeout))
	case wanted:
		return k.retryAt
	}
	return never
}
