package geminga

import (
	"cmp"
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"maps"
	"net"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"
)

const (
	// connectTimeout is the time for a connection to stand; the dials of all servers share dialsTimeout of it.
	connectTimeout = 4 * time.Second
	dialsTimeout   = 3800 * time.Millisecond
	// shunnedFor is the time for which a server that has failed is dialled last.
	shunnedFor = 30 * time.Second
	// leftEvery bounds how often a server is left for a refusal, since all servers refuse while the metadata store is down.
	leftEvery = time.Second
	// ownersMax are tried by one dial besides the configured servers.
	ownersMax = 2
)

// dialer reaches servers, TLS included, and knows when waiting for them is of no use.
type dialer struct {
	servers []string
	// tls is nil for plain text.
	tls                       *tls.Config
	caFile, certFile, keyFile string
	// standbyAt is the instant at which a server last answered STANDBY; 0: never.
	standbyAt atomic.Int64

	mu sync.Mutex
	// failedAt has the shunned servers; one counts as failed from its dial until it answers. leftAt has those left for a refusal.
	failedAt, leftAt map[string]instant
	// mistakes are servers that are none of ours, or with which TLS cannot be agreed on. Once any has answered, that may be a
	// renewal under way.
	mistakes map[string]*Error
	answered bool
}

func newDialer(servers string, o *Options) (*dialer, error) {
	addresses, https, err := parseServers(servers)
	if err != nil {
		return nil, err
	}
	d := &dialer{servers: addresses, caFile: o.CAFile, certFile: o.CertFile, keyFile: o.KeyFile, mistakes: map[string]*Error{}}
	d.failedAt, d.leftAt = map[string]instant{}, map[string]instant{}
	if !https {
		if o.TLS != nil || o.CAFile+o.CertFile+o.KeyFile+o.ServerName != "" {
			return nil, refusal(ReasonUnauthenticated, "TLS is set up, but the server's address does not begin with https://")
		}
		return d, nil
	}
	d.tls = cmp.Or(o.TLS.Clone(), &tls.Config{})
	d.tls.ServerName, d.tls.NextProtos = cmp.Or(o.ServerName, d.tls.ServerName), []string{"h2"}
	if _, err := d.freshTLS(); err != nil {
		return nil, refusal(ReasonUnauthenticated, "%v", err)
	}
	return d, nil
}

// freshTLS reads the files, so that renewing them needs no restart.
func (d *dialer) freshTLS() (*tls.Config, error) {
	config := d.tls.Clone()
	if d.caFile != "" {
		pem, err := readPEM(d.caFile)
		if err != nil {
			return nil, fmt.Errorf("CA file: %w", err)
		}
		config.RootCAs = x509.NewCertPool()
		if !config.RootCAs.AppendCertsFromPEM(pem) {
			return nil, fmt.Errorf("CA file %s has no certificate", d.caFile)
		}
	}
	if d.certFile != "" || d.keyFile != "" {
		own, err := d.keyPair()
		if err != nil {
			return nil, fmt.Errorf("certificate %q with key %q: %w", d.certFile, d.keyFile, err)
		}
		// Shown whatever CAs the server names: to show none would make this client anonymous without a word.
		config.GetClientCertificate = func(*tls.CertificateRequestInfo) (*tls.Certificate, error) { return &own, nil }
	}
	return config, nil
}

func (d *dialer) keyPair() (tls.Certificate, error) {
	chain, err := readPEM(d.certFile)
	if err != nil {
		return tls.Certificate{}, err
	}
	key, err := readPEM(d.keyFile)
	if err != nil {
		return tls.Certificate{}, err
	}
	return tls.X509KeyPair(chain, key)
}

// candidates are the servers in the order in which a new connection tries them: last those that have failed most recently.
func (d *dialer) candidates(owners []string) []string {
	if at := instant(d.standbyAt.Load()); at != 0 && monotonic().since(at) < shunnedFor {
		owners = nil // only a configured address can lead to the other cluster
	}
	servers := slices.Clone(d.servers)
	for _, owner := range owners {
		if !slices.Contains(servers, owner) {
			servers = append(servers, owner)
		}
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	forget(d.failedAt, shunnedFor)
	slices.SortStableFunc(servers, func(a, b string) int { return cmp.Compare(d.failedAt[a], d.failedAt[b]) })
	return servers[:min(len(servers), len(d.servers)+ownersMax)]
}

func forget(events map[string]instant, age time.Duration) {
	now := monotonic()
	maps.DeleteFunc(events, func(_ string, at instant) bool { return now.since(at) >= age })
}

// dial connects to an owner, or without one to the first server that takes it. Others are further brokers of the same cluster.
func (d *dialer) dial(ctx context.Context, owner string, others []string) (*wire, error) {
	candidates := []string{owner}
	if owner == "" {
		candidates = d.candidates(others)
	}
	var failures []string
	for _, server := range candidates {
		if owner == "" {
			d.shun(server)
		}
		limited, cancel := context.WithTimeout(ctx, dialsTimeout/time.Duration(len(candidates)))
		conn, err := d.connect(limited, server, owner != "" || !slices.Contains(d.servers, server))
		cancel()
		if err == nil {
			return &wire{Conn: conn, dialer: d, server: server, isChosen: owner == ""}, nil
		}
		if failures = append(failures, fmt.Sprintf("%s: %v", server, err)); ctx.Err() != nil {
			break
		}
	}
	return nil, errors.New(strings.Join(failures, "; "))
}

func (d *dialer) connect(ctx context.Context, server string, isOwner bool) (net.Conn, error) {
	if d.tls == nil {
		return new(net.Dialer).DialContext(ctx, "tcp", server)
	}
	config, err := d.freshTLS()
	if err != nil {
		return nil, err
	}
	if isOwner { // its address may be a pod's: the cluster's name will do, or else its own
		config.ServerName = cmp.Or(config.ServerName, hostOf(d.servers[0]))
	}
	conn, err := (&tls.Dialer{Config: config}).DialContext(ctx, "tcp", server)
	if isOwner && errors.As(err, new(x509.HostnameError)) {
		config = config.Clone()
		config.ServerName = hostOf(server)
		conn, err = (&tls.Dialer{Config: config}).DialContext(ctx, "tcp", server)
	}
	if isDistrust(err) {
		d.judge(server, refusal(ReasonUnauthenticated, "%s: %v", server, err))
	}
	return conn, err
}

// isDistrust reports whether one of the two sides has refused the handshake.
func isDistrust(err error) bool {
	var op *net.OpError
	return errors.As(err, new(*tls.CertificateVerificationError)) || errors.As(err, new(tls.RecordHeaderError)) ||
		(errors.As(err, &op) && op.Op == "remote error")
}

// shun makes new connections try other servers first.
func (d *dialer) shun(server string) {
	d.mu.Lock()
	defer d.mu.Unlock()
	forget(d.failedAt, shunnedFor)
	d.failedAt[server] = monotonic()
}

func (d *dialer) answers(server string) {
	d.mu.Lock()
	defer d.mu.Unlock()
	delete(d.failedAt, server)
}

// leaves decides whether to leave a server that cannot work.
func (d *dialer) leaves(server string) bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	forget(d.leftAt, leftEvery)
	_, wasLeft := d.leftAt[server]
	if !wasLeft {
		d.leftAt[server] = monotonic()
	}
	return !wasLeft
}

// judge notes what is wrong with a server; nil: it speaks HTTP/2.
func (d *dialer) judge(server string, mistake *Error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if mistake == nil {
		d.answered = true
	} else if slices.Contains(d.servers, server) {
		d.mistakes[server] = mistake
	}
}

// hopeless is the error where every configured address is a mistake.
func (d *dialer) hopeless() *Error {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.answered || slices.ContainsFunc(d.servers, func(server string) bool { return d.mistakes[server] == nil }) {
		return nil
	}
	err := d.mistakes[d.servers[0]]
	clear(d.mistakes) // the next call finds out for itself
	return err
}

// wire is a connection whose first answer shows whether its other side speaks HTTP/2 at all.
type wire struct {
	net.Conn
	dialer *dialer
	server string
	// isChosen: the dialer has chosen the server, which is not dialled as an owner.
	isChosen bool
	heard    atomic.Bool
	// readAt is the instant at which something came last.
	readAt atomic.Int64
}

func (w *wire) Read(p []byte) (int, error) {
	n, err := w.Conn.Read(p)
	if n > 0 {
		w.readAt.Store(int64(monotonic()))
	}
	switch {
	case w.heard.Load():
	case n > 0 && p[0] == 0: // HTTP/2 begins with the length of a short frame
		w.heard.Store(true)
		w.dialer.judge(w.server, nil)
		if w.isChosen {
			w.dialer.answers(w.server)
		}
	case n > 0:
		what := "does not speak gRPC; servers listen on port " + defaultPort + " by default"
		if p[0] == 0x15 || p[0] == 0x16 {
			what = "answers with TLS, so its address begins with https://"
		}
		mistake := failure(ErrUnavailable, "%s %s", w.server, what)
		mistake.Retry = RetryNever
		w.dialer.judge(w.server, mistake)
		return 0, errors.New(mistake.Message)
	case isDistrust(err): // TLS 1.3 tells only after the handshake
		w.dialer.judge(w.server, refusal(ReasonUnauthenticated, "%s rejected this client's certificate: %v", w.server, err))
	}
	return n, err
}
