package geminga

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"sync"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/protobuf/types/known/emptypb"

	pb "geminga.io/sdks/go/gemingav1"
)

const (
	finishTimeout = time.Second
	clusterHeader = "geminga-cluster"
)

// errSilent ends a stream whose server gives no sign of life: its connection is not used again.
var errSilent = errors.New("the server is silent")

// line is one gRPC stream as channels, so that its owner never blocks on the network. One goroutine reads it, and one writes.
type line[Out, In any] struct {
	// out takes frames; closing it ends our side in good order.
	out chan *Out
	// space is notified when a frame has been taken from out.
	space signal
	// in is closed at the end; err says why, and is nil if the server ended the stream in good order.
	in  chan *In
	err *Error
	// conn has carried the stream, or is nil. Like err, it is read only after the end.
	conn *conn
	// cut resets the stream. A server takes that for a break, and a good end for a consumer that leaves.
	cut context.CancelCauseFunc
}

// startLine opens a stream with its first frame. Its goroutines end with the stream or with the life.
func startLine[Out, In any](l *life, to target, method string, first *Out, framesMax int) *line[Out, In] {
	ctx, cut := context.WithCancelCause(l.ctx)
	n := &line[Out, In]{out: make(chan *Out, framesMax), space: newSignal(), in: make(chan *In, 16), cut: cut}
	l.helpers.Go(func() {
		defer close(n.in)
		defer cut(nil)
		for crowded := true; crowded; {
			crowded, n.err = n.run(ctx, l.client.pool, to, method, first)
		}
	})
	return n
}

// run carries the stream on one connection. Crowded: that one did not take it, and another may.
func (n *line[Out, In]) run(ctx context.Context, p *pool, to target, method string, first *Out) (crowded bool, _ *Error) {
	authorized, failed := p.authorize(ctx)
	if failed != nil {
		return false, failed
	}
	c, failed := p.acquire(to)
	if failed != nil {
		return false, failed
	}
	defer p.release(c)
	n.conn = c
	var writer sync.WaitGroup
	defer writer.Wait()
	attempt, cancel := context.WithCancel(authorized)
	defer cancel()

	if to.watch {
		defer context.AfterFunc(c.watches, cancel)()
	}

	untaken := time.AfterFunc(takenWithin, cancel)
	stream, err := c.NewStream(attempt, &grpc.StreamDesc{ServerStreams: true, ClientStreams: !to.watch}, method)
	if !untaken.Stop() && ctx.Err() == nil {
		p.crowded(c)
		return true, nil
	}
	if err == nil && to.cluster != "" {
		if failed := checkCluster(stream, to, cancel); failed != nil {
			if ctx.Err() == nil || context.Cause(ctx) == errSilent {
				p.retire(c)
			}
			return false, failed
		}
		c.isVerified.Store(true)
	}
	if err == nil {
		_ = stream.SendMsg(first) // the reading side reports any error
		if !to.watch {            // a watch has no more to say
			writer.Go(func() { n.write(attempt, stream) })
		}
		if frame, publishes := any(first).(*pb.PublishFrame); publishes {
			headers, _ := stream.Header() // none if the stream has failed
			if failed := p.confirmSchemasIn(ctx, frame.GetOpen().GetTopic(), termOf(headers)); failed != nil {
				return false, failed
			}
		}
		err = n.read(attempt, stream)
	}
	switch {
	case ctx.Err() != nil:
		if context.Cause(ctx) == errSilent {
			p.retire(c)
		}
		return false, failure(ErrUnavailable, "the stream was abandoned")
	case err == io.EOF:
		return false, nil
	case to.watch && c.watches.Err() != nil:
		return false, failure(ErrUnavailable, "the server is late, and another one answers")
	}
	return false, p.explain(c, err)
}

// checkCluster waits until an owner names its cluster: its address may lead to any server, which must get no frame. Any other answer
// counts as an owner that cannot be reached, so the next attempt is relayed.
func checkCluster(stream grpc.ClientStream, to target, cancel context.CancelFunc) *Error {
	silent := time.AfterFunc(takenWithin, cancel)
	defer silent.Stop()
	headers, _ := stream.Header() // none if the stream has failed
	if slices.Contains(headers.Get(clusterHeader), to.cluster) {
		return nil
	}
	why := "the address leads to another cluster"
	if headers == nil {
		why = fmt.Sprint(stream.RecvMsg(new(emptypb.Empty)))
	}
	return failure(ErrUnavailable, "the owner at %s cannot be used: %s", to.owner, why)
}

func (n *line[Out, In]) read(ctx context.Context, stream grpc.ClientStream) error {
	for {
		reply := new(In)
		if err := stream.RecvMsg(reply); err != nil {
			return err
		}
		select {
		case n.in <- reply:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

func (n *line[Out, In]) write(ctx context.Context, stream grpc.ClientStream) {
	for {
		select {
		case frame, more := <-n.out:
			if !more {
				_ = stream.CloseSend() // never fails
				return
			}
			if len(n.out) >= cap(n.out)/2 {
				n.space.notify()
			}
			if stream.SendMsg(frame) != nil {
				return // the reader hears why
			}
		case <-ctx.Done():
			return
		}
	}
}

// free is how many more frames out takes now.
func (n *line[Out, In]) free() int { return cap(n.out) - len(n.out) }

// abandon cuts a stream whose server is silent, and waits until the pool knows: the next stream must not get the same connection.
func (n *line[Out, In]) abandon() {
	n.cut(errSilent)
	for range n.in {
	}
}

// finish ends our side in good order, behind a last frame if there is one. It waits a little for the server's end: by then the server
// has got every frame.
func (n *line[Out, In]) finish(last *Out) {
	limit := time.AfterFunc(finishTimeout, func() { n.cut(nil) })
	defer limit.Stop()
	for last != nil {
		select {
		case n.out <- last:
			last = nil
		case _, more := <-n.in:
			if !more {
				return
			}
		}
	}
	close(n.out)
	for range n.in {
	}
}
