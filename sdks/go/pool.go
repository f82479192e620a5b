package geminga

import (
	"cmp"
	"context"
	"net"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"google.golang.org/grpc"
	grpcbackoff "google.golang.org/grpc/backoff"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/experimental"
	"google.golang.org/grpc/keepalive"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"
)

const (
	// streamsMax are on one connection: proxies often allow few more.
	streamsMax = 100
	// streamsLeast are tried on a new connection even where one took fewer: it may only have been slow.
	streamsLeast = 16
	// takenWithin is the time for a connection to stand and to take a stream.
	takenWithin = 5 * time.Second
	// idleMax connections are kept without a stream: servers name new addresses for as long as a client lives.
	idleMax       = 32
	frameBytesMax = 18 << 20
)

// target is where a connection leads: to an owner, or to any configured server.
type target struct {
	owner string
	// cluster must answer at the owner's address. Empty if the cluster is too old to say.
	cluster string
	// watch: the stream is one, and leaves a server as soon as that is replaced.
	watch bool
}

// pool shares connections among streams and calls. One that has failed is replaced, so that the SDK's backoff counts and not gRPC's.
type pool struct {
	dialer *dialer
	token  tokenSource
	// monitors are the goroutines of failover.go, which end with their connections.
	monitors sync.WaitGroup
	schemas  heldSchemas

	mu         sync.Mutex
	conns      []*conn
	streamsMax int
	closed     bool
}

type conn struct {
	*grpc.ClientConn
	to target
	// wire and dialErr are of the last dial.
	wire    atomic.Pointer[wire]
	dialErr atomic.Pointer[Error]
	// isVerified: its owner has named the client's cluster. isLost: it was closed because its server is silent.
	isVerified, isLost atomic.Bool
	// ctx ends when it is closed, and watches also when another server has answered while this one was silent.
	ctx, watches       context.Context
	cancel, endWatches context.CancelFunc
	// slack multiplies the time that its server has to answer.
	slack      int
	slackSince instant

	// Under the pool's lock. A retired connection gets no more streams, and is closed behind its last.
	streams              int
	retired, isMonitored bool
}

func (c *conn) close() {
	c.cancel()
	_ = c.Close() // fails only if it is closed already
}

func newPool(dialer *dialer, token tokenSource) *pool {
	return &pool{dialer: dialer, token: token, streamsMax: streamsMax}
}

// acquire returns a connection with capacity for one more stream, which release gives back.
func (p *pool) acquire(to target) (*conn, *Error) {
	if to.watch = false; to.owner != "" {
		to.owner, _, _ = parseAddress(to.owner) // what is no address leads to a configured server
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.closed {
		return nil, closedError("client")
	}
	most := p.streamsMax
	if to.owner == "" {
		most-- // for the probe
	}
	at := slices.IndexFunc(p.conns, func(c *conn) bool { return c.to == to && !c.retired && c.streams < most })
	if at < 0 {
		c, err := p.connect(to, 1)
		if err != nil {
			return nil, failure(ErrUnavailable, "%v", err)
		}
		at, p.conns = len(p.conns), append(p.conns, c)
	}
	c := p.conns[at]
	if c.streams++; to.owner == "" && !c.isMonitored {
		c.isMonitored = true
		p.monitors.Go(func() { p.monitor(c) })
	}
	return c, nil
}

// verifiedOwners have named the client's cluster and still have a stream, so their addresses lead to that cluster now.
func (p *pool) verifiedOwners() (owners []string) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, c := range p.conns {
		if c.to.owner != "" && c.isVerified.Load() && c.streams > 0 && !c.retired {
			owners = append(owners, c.to.owner)
		}
	}
	return owners
}

func (p *pool) connect(to target, slack int) (c *conn, err error) {
	c = &conn{to: to, slack: slack, slackSince: monotonic()}
	c.ctx, c.cancel = context.WithCancel(context.Background())
	c.watches, c.endWatches = context.WithCancel(c.ctx)
	dial := func(ctx context.Context, _ string) (net.Conn, error) {
		c.isVerified.Store(false)
		w, err := p.dialer.dial(ctx, to.owner, p.verifiedOwners())
		c.wire.Store(w)
		if err != nil {
			c.dialErr.Store(failure(ErrUnavailable, "%v", err))
			return nil, err
		}
		c.dialErr.Store(nil)
		return w, nil
	}
	security := insecure.NewCredentials()
	if p.dialer.tls != nil {
		security = dialedTLS{security}
	}
	c.ClientConn, err = grpc.NewClient("passthrough:///geminga",
		grpc.WithAuthority(cmp.Or(to.owner, p.dialer.servers[0])),
		grpc.WithContextDialer(dial),
		grpc.WithTransportCredentials(security),
		grpc.WithConnectParams(grpc.ConnectParams{Backoff: grpcbackoff.DefaultConfig, MinConnectTimeout: connectTimeout}),
		grpc.WithKeepaliveParams(keepalive.ClientParameters{Time: 10 * time.Second, Timeout: 10 * time.Second}),
		grpc.WithUserAgent("geminga-go"),
		// A batch of the largest size fits the windows.
		grpc.WithStaticStreamWindowSize(8<<20),
		grpc.WithStaticConnWindowSize(16<<20),
		grpc.WithReadBufferSize(128<<10),
		grpc.WithWriteBufferSize(128<<10),
		experimental.WithBufferPool(&buffers),
		grpc.WithDefaultCallOptions(grpc.MaxCallRecvMsgSize(frameBytesMax), grpc.ForceCodecV2(codec{})),
	)
	return c, err
}

// dialedTLS tells gRPC that the scheme is https; the dialer has done the handshake.
type dialedTLS struct {
	credentials.TransportCredentials
}

func (dialedTLS) Info() credentials.ProtocolInfo {
	return credentials.ProtocolInfo{SecurityProtocol: "tls"}
}

func (t dialedTLS) Clone() credentials.TransportCredentials { return t }

func (p *pool) release(c *conn) {
	p.mu.Lock()
	c.streams--
	var unused *conn
	if c.streams == 0 {
		unused = p.unused(c)
		p.conns = slices.DeleteFunc(p.conns, func(other *conn) bool { return other == unused })
	}
	p.mu.Unlock()
	if unused != nil {
		unused.close()
	}
}

// unused is the connection to close now that c has no stream, if any.
func (p *pool) unused(c *conn) *conn {
	var idle []*conn
	for _, other := range p.conns {
		if other != c && other.streams == 0 {
			idle = append(idle, other)
		}
	}
	switch {
	case c.retired || slices.ContainsFunc(idle, func(other *conn) bool { return other.to == c.to }):
		return c
	case len(idle) >= idleMax:
		return idle[0]
	}
	return nil
}

// retire is for a connection, still acquired, that failed or is silent.
func (p *pool) retire(c *conn) {
	p.mu.Lock()
	was := c.retired
	c.retired = true
	p.mu.Unlock()
	if !was {
		p.shun(c)
	}
}

// avoid is retire for a connection that was released.
func (p *pool) avoid(c *conn) {
	p.mu.Lock()
	c.streams++
	p.mu.Unlock()
	p.retire(c)
	p.release(c)
}

// shun makes new connections try other servers than that of c first.
func (p *pool) shun(c *conn) {
	if w := c.wire.Load(); w != nil {
		p.dialer.shun(w.server)
	}
}

// crowded is for a connection, still acquired, that did not take a stream in time.
func (p *pool) crowded(c *conn) {
	p.mu.Lock()
	defer p.mu.Unlock()
	c.retired = true
	p.streamsMax = min(p.streamsMax, max(c.streams-1, streamsLeast))
}

// explain reads the error of a call on c, and draws the conclusions for c.
func (p *pool) explain(c *conn, failed error) *Error {
	if c.isLost.Load() && status.Code(failed) == codes.Canceled {
		return failure(ErrUnavailable, "the server is silent, and another one answers")
	}
	err := fromStatus(failed)
	stranger := err.Details == nil && strings.Contains(err.Message, "unexpected HTTP status code")
	if stranger {
		err = failure(ErrUnavailable, "the peer speaks HTTP but not gRPC: %s", err.Message)
	}
	if err.Reason == ReasonStandby {
		p.dialer.standbyAt.Store(int64(monotonic()))
	}
	leaves := err.cannotWork()
	if w := c.wire.Load(); w != nil && err.cannotWrite() {
		leaves = c.to.owner == "" && p.dialer.leaves(w.server)
	}
	if leaves {
		p.retire(c)
	}
	if err.Kind == ErrUnavailable {
		return cmp.Or(p.dialer.hopeless(), c.dialErr.Load(), err)
	}
	return err
}

// authorize puts the token of the moment on a call, and nothing else: the caller's context may have metadata for other servers.
func (p *pool) authorize(ctx context.Context) (context.Context, *Error) {
	md := metadata.MD{}
	if p.token != nil {
		token, err := p.token(ctx)
		if err != nil {
			return nil, failure(ErrUnavailable, "there is no token: %v", err)
		}
		md.Set("authorization", "Bearer "+token)
	}
	return metadata.NewOutgoingContext(ctx, md), nil
}

func (p *pool) close() {
	p.mu.Lock()
	conns := p.conns
	p.conns, p.closed = nil, true
	p.mu.Unlock()
	for _, c := range conns {
		c.close()
	}
	p.monitors.Wait()
}
