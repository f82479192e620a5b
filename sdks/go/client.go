package geminga

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"log/slog"
	"maps"
	"os"
	"slices"
	"sync"
	"time"
)

// featureLevel is the newest level whose frames and fields this SDK knows.
const featureLevel = 16

// Options are the settings of a [Client].
type Options struct {
	// Token is a token that does not change. Set at most one of Token, TokenFile and TokenFunc.
	Token string
	// TokenFile is read for each call and each new stream: whoever renews it need tell nobody.
	TokenFile string
	// TokenFunc is asked at each call and each new stream, by several goroutines at once. It must heed its context.
	TokenFunc func(context.Context) (string, error)

	// CAFile has the CAs (PEM) of servers' certificates, and is read for each connection. Default: those of the system.
	CAFile string
	// CertFile and KeyFile are the client's own certificate (PEM), read for each connection.
	CertFile, KeyFile string
	// ServerName is the name in servers' certificates, where it is not the one in their address.
	ServerName string
	// TLS is what the settings above are added to.
	TLS *tls.Config

	// OpenTimeout bounds the opening of a producer, consumer or reader, and each single call. Default 30 s.
	OpenTimeout time.Duration
	// Heartbeat is how often both sides of a stream give a sign of life; after three times that the stream is opened again. Held
	// between a second and a day. Default 10 s; [None] promises nothing.
	Heartbeat time.Duration
	// Logger hears of broken streams (debug), and of failed sends, rejected messages and failed handlers (warn). Default: [slog.Default].
	Logger *slog.Logger
	// Zone is the client's availability zone. Streams of a diskless topic go to brokers there. Default: the environment variable
	// GEMINGA_ZONE, or else the zone of the configured server.
	Zone string
}

// Client holds the connections to one server or cluster.
type Client struct {
	pool        *pool
	log         *slog.Logger
	openTimeout time.Duration
	heartbeat   time.Duration
	zone        string
	metrics     *instruments

	// ctx ends whatever is still running when the client is closed.
	ctx    context.Context
	cancel context.CancelFunc

	mu      sync.Mutex
	closed  bool
	lives   map[*life]struct{}
	heldIDs map[transactionalID]*heldID
}

// NewClient returns a client for the servers: host:port, http://host:port, or https://host:port for TLS; several, separated by commas,
// are tried in order. Connections are opened when they are first needed.
func NewClient(servers string, options *Options) (*Client, error) {
	o := orZero(options)
	dialer, err := newDialer(servers, &o)
	if err != nil {
		return nil, err
	}
	token, err := newTokenSource(&o)
	if err != nil {
		return nil, err
	}
	c := &Client{
		pool:        newPool(dialer, token),
		log:         o.Logger,
		openTimeout: min(positiveOr(o.OpenTimeout, 30*time.Second), longest),
		heartbeat:   durationOr(o.Heartbeat, 10*time.Second),
		zone:        cmp.Or(o.Zone, os.Getenv("GEMINGA_ZONE")),
		metrics:     newInstruments(),
		lives:       map[*life]struct{}{},
		heldIDs:     map[transactionalID]*heldID{},
	}
	if c.log == nil {
		c.log = slog.Default()
	}
	if c.heartbeat != 0 {
		c.heartbeat = min(max(c.heartbeat, time.Second), 24*time.Hour)
	}
	c.ctx, c.cancel = context.WithCancel(context.Background())
	return c, nil
}

// Close aborts open transactions, closes all producers, consumers and readers as their own Close does, and then the connections. If
// ctx ends first they are cut off: unanswered requests fail with [ErrClosed] or [ErrIndeterminate]. Either way no goroutine of the
// client is left.
func (c *Client) Close(ctx context.Context) error {
	c.mu.Lock()
	c.closed = true
	lives := slices.Collect(maps.Keys(c.lives))
	c.mu.Unlock()
	for _, l := range lives {
		l.beginClose()
	}
	var errs []error
	for _, l := range lives {
		errs = append(errs, l.close(ctx))
	}
	c.cancel()
	for _, l := range lives {
		<-l.done
	}
	c.pool.close()
	return errors.Join(errs...)
}

// life is the goroutines of one producer, consumer, reader or transaction, and their end.
type life struct {
	client *Client
	ctx    context.Context
	cancel context.CancelFunc
	// helpers are the goroutines that end with ctx.
	helpers sync.WaitGroup

	// opened is closed when it was opened, or could not be; stop and drain are set by then, if ever.
	opened chan struct{}
	// stop refuses further work, and drain waits until the rest is answered.
	stop  func()
	drain func() error
	// unobserved is set for a producer.
	unobserved *unobserved

	once sync.Once
	done chan struct{}
	err  error
}

// open makes a life, and ends it again if start fails. Start is given a context that also ends with the open timeout and the client.
func (c *Client) open(ctx context.Context, start func(context.Context, *life) error) error {
	l := &life{client: c, opened: make(chan struct{}), done: make(chan struct{})}
	c.mu.Lock()
	if c.closed {
		c.mu.Unlock()
		return closedError("client")
	}
	l.ctx, l.cancel = context.WithCancel(c.ctx)
	c.lives[l] = struct{}{}
	c.mu.Unlock()

	opening, cancel := c.within(ctx, c.openTimeout)
	defer cancel()
	stop := context.AfterFunc(l.ctx, cancel)
	defer stop()
	err := start(opening, l)
	close(l.opened)
	if err != nil {
		if l.ctx.Err() != nil {
			err = closedError("client")
		}
		l.beginClose()
		<-l.done
	}
	return c.blame(ctx, err)
}

// within bounds a wait by a time, and by the client's life.
func (c *Client) within(ctx context.Context, limit time.Duration) (context.Context, context.CancelFunc) {
	ctx, cancel := context.WithTimeout(ctx, limit)
	stop := context.AfterFunc(c.ctx, cancel)
	return ctx, func() { stop(); cancel() }
}

// blame tells a wait that the caller or Close has ended from one that the server has.
func (c *Client) blame(ctx context.Context, err error) error {
	var failed *Error
	if !errors.As(err, &failed) || failed.Retry == RetryNever {
		return err
	}
	cause := ctx.Err()
	if deadline, ok := ctx.Deadline(); ok && cause == nil && time.Until(deadline) <= 0 {
		cause = context.DeadlineExceeded // gRPC may notice it before the context does
	}
	switch {
	case cause != nil:
		blamed := *failed
		blamed.Message, blamed.cause = failed.Message+": "+cause.Error(), cause
		return &blamed
	case c.ctx.Err() != nil:
		return closedError("client")
	}
	return err
}

// beginClose starts the end, which goes on whether or not anybody waits for it.
func (l *life) beginClose() {
	l.once.Do(func() {
		select {
		case <-l.opened:
			if l.stop != nil {
				l.stop()
			}
		default:
			l.cancel() // nobody has it yet, so nothing is lost
		}
		go func() {
			<-l.opened
			if l.stop != nil {
				l.stop()
				l.err = l.drain()
			}
			l.cancel()
			l.helpers.Wait()
			l.client.mu.Lock()
			delete(l.client.lives, l)
			l.client.mu.Unlock()
			close(l.done)
		}()
	})
}

func (l *life) close(ctx context.Context) error {
	l.beginClose()
	if err := await(ctx, l.done); err != nil {
		return interrupted(ErrIndeterminate, err, "closing has not finished")
	}
	if l.err != nil {
		return l.err
	}
	return l.unobserved.report()
}
