package main

import (
	"cmp"
	"context"
	"errors"
	"time"

	"go.opentelemetry.io/otel/propagation"

	geminga "geminga.io/sdks/go"
)

var propagator = propagation.NewCompositeTextMapPropagator(propagation.TraceContext{}, propagation.Baggage{})

// pool is a run of the SDK's handler loop.
type pool struct {
	consumer *geminga.Consumer
	stop     context.CancelFunc
	started  chan *job
	// err is set before ended is closed.
	ended chan struct{}
	err   error
}

// job is a handler call, which waits for its result.
type job struct {
	ctx      context.Context
	messages []*geminga.Received
	result   chan error
}

func startPool(consumer *geminga.Consumer, r *request) *pool {
	running, stop := context.WithCancel(ctx)
	p := &pool{consumer: consumer, stop: stop, started: make(chan *job), ended: make(chan struct{})}
	go func() {
		defer close(p.ended)
		if r.BatchMax > 0 {
			p.err = consumer.RunBatches(running, r.BatchMax, r.BatchWaitMs.duration(), p.handle, &geminga.BatchOptions{StopTimeout: time.Hour})
			return
		}
		p.err = consumer.Run(running, func(ctx context.Context, m *geminga.Received) error {
			return p.handle(ctx, []*geminga.Received{m})
		}, &geminga.RunOptions{Concurrency: r.Handlers, StopTimeout: time.Hour})
	}()
	return p
}

func (p *pool) handle(ctx context.Context, messages []*geminga.Received) error {
	j := &job{context.WithoutCancel(ctx), messages, make(chan error, 1)}
	p.started <- j
	return <-j.result
}

func (p *pool) nextJob() (*job, error) {
	select {
	case j := <-p.started:
		return j, nil
	case <-p.ended:
		return nil, cmp.Or[error](p.err, &geminga.Error{Kind: geminga.ErrClosed, Retry: geminga.RetryNever})
	}
}

func (p *pool) Close(ctx context.Context) error {
	p.stop()
	<-p.ended
	return p.consumer.Close(ctx)
}

func (j *job) show() object {
	shown, trace := object{"messages": showAll(j.messages), "trace": nil}, propagation.MapCarrier{}
	if propagator.Inject(j.ctx, trace); len(trace) > 0 {
		shown["trace"] = trace
	}
	return shown
}

func (j *job) finish(failure *string) {
	if failure != nil {
		j.result <- errors.New(*failure)
	}
	close(j.result)
}

// contextOf is the context in which a request is made.
func (d *driver) contextOf(r *request) context.Context {
	if r.Job != nil {
		return d.objects[*r.Job].(*job).ctx
	}
	return propagator.Extract(ctx, propagation.MapCarrier(r.Trace))
}
