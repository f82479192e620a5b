package geminga

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	pb "geminga.io/sdks/go/gemingav1"
)

// handlerErrorWait is the longest time for which an abort waits for the error of its handler.
const handlerErrorWait = time.Second

// TransactionOptions are the settings of a [Transaction].
type TransactionOptions struct {
	// Namespace is the tenant/namespace that it belongs to. It may use any topic of that tenant. Default public/default.
	Namespace string
	// Timeout is the time after which the server aborts it. Default: one minute, or the policy's limit if that is lower.
	Timeout time.Duration
	// TransactionalID names this instance of a job, is unique in the namespace, and has one transaction at a time: the next one
	// waits, and fails with [ReasonBusy] after the client's open timeout. A client's first transaction with it aborts the open one of
	// the previous holder, whose later ones fail with [ReasonTxnFenced].
	TransactionalID string
	// Detached keeps it open until its timeout even if this client dies or loses its connection. By default the server aborts it a few
	// seconds later (since feature level 17).
	Detached bool
}

// Transaction is a set of sends and acks that take effect together on Commit, or not at all. Any goroutine may use it.
//
// It uses producers and consumers of the same client, which stay usable whatever its outcome. After a send or an ack has failed, it can
// only abort, and its methods fail as Commit does.
type Transaction struct {
	life *life
	id   string
	// timeoutAt is about when the server aborts it.
	timeoutAt instant
	// failed is closed with the first failure, and decided when a requested commit has its result.
	failed, decided chan struct{}
	result          *Error

	// mu is taken under a producer's lock, never the reverse.
	mu        sync.Mutex
	failure   *Error
	producers []*Producer
	acks      []Settling
	// accepted counts messages, and origins has their subscriptions and segments. reason is the application's, for an abort.
	accepted int
	origins  map[pull]struct{}
	reason   string
	// unanswered counts batches, and calls in progress. drained is closed when that reaches zero, if anybody waits.
	unanswered int
	drained    chan struct{}
	// isEnding: Commit was called. isRequested: the commit was sent, so only the server can abort it.
	isEnding, isRequested bool
	// inHandler: it has accepted a message whose handler still runs. isPostponed: its abort waits for that handler's error.
	inHandler, isPostponed bool
}

// Transaction begins a transaction. It is aborted if ctx ends or the client is closed before its commit is sent. Always call Commit or
// Abort; a deferred Abort does nothing after a commit.
func (c *Client) Transaction(ctx context.Context, options *TransactionOptions) (*Transaction, error) {
	t := &Transaction{failed: make(chan struct{}), decided: make(chan struct{}), origins: map[pull]struct{}{}}
	err := c.open(ctx, func(opening context.Context, l *life) error {
		begun, held, err := c.beginTransaction(opening, orZero(options))
		if err != nil {
			return err
		}
		t.life, t.id, t.timeoutAt = l, begun.Txn, monotonic().add(fromMillis(begun.TimeoutMs))
		l.stop, l.drain = t.stop, func() error { defer held.endTurn(); return t.drain() }
		if begun.Held {
			l.helpers.Go(t.keepAlive)
		}
		return nil
	})
	if err != nil {
		return nil, err
	}
	unwatch := context.AfterFunc(ctx, t.life.beginClose)
	context.AfterFunc(t.life.ctx, func() { unwatch() })
	return t, nil
}

// InTransaction begins a transaction, calls work, and commits. If work returns an error or panics, it aborts, and returns that error.
// It does not repeat the work: messages that an aborted transaction has acknowledged are redelivered.
func (c *Client) InTransaction(ctx context.Context, options *TransactionOptions, work func(*Transaction) error) error {
	t, err := c.Transaction(ctx, options)
	if err != nil {
		return err
	}
	defer func() {
		if !t.postponeAbort() { // after a panic
			t.life.beginClose()
		}
	}()
	if err := work(t); err != nil {
		_ = t.AbortWith(ctx, fmt.Sprint(err)) // or else the timeout aborts it
		return err
	}
	return t.Commit(ctx)
}

// ID is the id that `geminga txn describe` takes.
func (t *Transaction) ID() string { return t.id }

// Send queues a message, as [Producer.SendAsync] does. Commit waits for its receipt. The producer must not have a name.
func (t *Transaction) Send(ctx context.Context, p *Producer, m Message) (Pending, error) {
	if err := t.enter(p.life.client, "producer"); err != nil {
		return Pending{}, err
	}
	if p.options.Name != "" {
		return Pending{}, t.answered(refusal(ReasonInvalidRequest, "a producer with a name cannot send in a transaction: use one without a name"))
	}
	t.mu.Lock()
	failed := t.failure
	if !slices.Contains(t.producers, p) {
		t.producers = append(t.producers, p)
	}
	t.mu.Unlock()
	if failed != nil {
		return Pending{}, t.answered(failed)
	}
	pending, err := p.take(ctx, &m, nil, t)
	return pending, t.answered(asError(err)).plain()
}

// Accept acknowledges a message in the transaction. A commit settles the message. After any other end it is redelivered, which uses an
// attempt, so call Accept before the work that may fail. A [Handler] no longer settles the message when it returns.
//
// The ack is sent at once, and Commit waits for it. After an error the message is still the caller's.
func (t *Transaction) Accept(m *Received) error {
	if m.source == nil { // made by hand
		return t.fail(notHeld())
	}
	if err := t.enter(m.source.feed.life.client, "consumer"); err != nil {
		return err
	}
	t.accepts(m.source.feed.topic, m.source.feed.open.Subscription, m.source.segment)
	m.whileHandled(func(c *call) {
		if !slices.Contains(c.transactions, t) {
			c.transactions = append(c.transactions, t)
			t.mu.Lock()
			defer t.mu.Unlock()
			t.inHandler = true
		}
	})
	ack := m.ask(ask{verb: verbAccept, txn: t.id})
	t.mu.Lock()
	t.acks = append(t.acks, ack)
	t.mu.Unlock()
	return t.answered(nil).plain()
}

// AcceptPulled is Accept for a pulled message, and waits until the ack is recorded.
func (t *Transaction) AcceptPulled(ctx context.Context, m *Pulled) error {
	if m.from == nil { // made by hand
		return t.fail(notHeld())
	}
	if err := t.enter(m.from.client, "pulled message"); err != nil {
		return err
	}
	t.accepts(m.from.topic, m.from.subscription, m.from.segment)
	return t.answered(asError(m.ask(ctx, ask{verb: verbAccept, txn: t.id}))).plain()
}

func (t *Transaction) accepts(topic, subscription string, segment uint32) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.accepted++
	t.origins[pull{client: t.life.client, topic: topic, subscription: subscription, segment: segment}] = struct{}{}
}

// Flush waits until every send and ack so far is stored, without ending the transaction.
func (t *Transaction) Flush(ctx context.Context) error { return t.flush(ctx).plain() }

func (t *Transaction) flush(ctx context.Context) *Error {
	t.mu.Lock()
	producers, drained := t.producers, (<-chan struct{})(alreadyDone)
	if t.unanswered > 0 {
		if t.drained == nil {
			t.drained = make(chan struct{})
		}
		drained = t.drained
	}
	t.mu.Unlock()
	for _, p := range producers {
		p.stopLingering()
	}
	if err := t.await(ctx, drained); err != nil {
		return err
	}
	t.mu.Lock()
	acks := t.acks
	t.mu.Unlock()
	for _, ack := range acks {
		if err := t.await(ctx, ack.Done()); err != nil {
			return err
		}
		if ack.request.err != nil {
			return t.fail(ack.request.err)
		}
	}
	return nil
}

// await returns the transaction's failure, if it has one by the time that done is closed.
func (t *Transaction) await(ctx context.Context, done <-chan struct{}) *Error {
	select {
	case <-done:
	case <-t.failed:
	case <-ctx.Done():
		return interrupted(ErrIndeterminate, ctx.Err(), "not all sends and acks are answered")
	}
	return t.failureNow()
}

// Commit waits for every send and ack, and commits. If one of them failed, it aborts instead. The request is repeated until its outcome
// is known, for the rest of the transaction's timeout and the client's open timeout, or until ctx ends. Its errors:
//
//   - [ReasonTxnAborted]: nothing took effect; repeat the work in a new transaction.
//   - [ReasonTxnFenced]: nothing took effect, and another client holds the transactional id; stop.
//   - [ErrIndeterminate]: the outcome is unknown. If it aborted, the messages that it acknowledged are redelivered.
//   - Any other: nothing took effect, and the same work would fail again.
func (t *Transaction) Commit(ctx context.Context) error {
	t.mu.Lock()
	t.isEnding = true
	t.mu.Unlock()
	defer t.life.beginClose()
	if err := t.flush(ctx); err != nil {
		t.fail(err)
	}
	t.mu.Lock()
	failed, isRepeat := t.failure, t.isRequested
	t.isRequested = failed == nil
	t.mu.Unlock()
	switch {
	case failed != nil:
		_ = t.life.close(ctx) // the commit was never requested, so the timeout aborts it if this does not
		return failed
	case !isRepeat:
		t.result = t.life.client.commitTransaction(ctx, t.id, t.timeoutAt)
		t.notifyWorkers(t.result == nil)
		close(t.decided)
	}
	if err := await(ctx, t.decided); err != nil {
		return interrupted(ErrIndeterminate, err, "the commit has no answer yet")
	}
	return t.result.plain()
}

// Abort aborts, without waiting for sends or acks. If that is not confirmed, the timeout ends the transaction. After a commit the error
// is [ReasonTxnCommitted].
//
// If it has accepted a message of a running [Handler], Abort returns at once. The server is notified when the handler has returned, at
// the latest after a second, so that a dead letter has the handler's error as its reason.
func (t *Transaction) Abort(ctx context.Context) error {
	if t.postponeAbort() {
		return nil
	}
	if err := t.life.close(ctx); err != nil || t.failureNow() != nil {
		return err
	}
	if t.result == nil {
		return refusal(ReasonTxnCommitted, "transaction %s is committed", t.id)
	}
	return nil
}

// AbortWith is Abort with a reason. If a message becomes a dead letter by this abort, that carries the first 256 bytes of the reason.
func (t *Transaction) AbortWith(ctx context.Context, reason string) error {
	t.mu.Lock()
	t.reason = reason
	t.mu.Unlock()
	return t.Abort(ctx)
}

// postponeAbort reports whether the abort is left to onHandlerEnd, because it has no reason yet.
func (t *Transaction) postponeAbort() bool {
	t.mu.Lock()
	waits := t.inHandler && t.reason == "" && !t.isEnding && t.failure == nil
	t.isPostponed = t.isPostponed || waits
	t.mu.Unlock()
	if waits {
		t.stop()
		time.AfterFunc(handlerErrorWait, t.life.beginClose)
	}
	return waits
}

// blame gives an abort this reason, unless it has one.
func (t *Transaction) blame(reason string) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.reason = cmp.Or(t.reason, reason)
}

// onHandlerEnd has the handler's error, if any.
func (t *Transaction) onHandlerEnd(reason string) {
	t.blame(reason)
	t.mu.Lock()
	isPostponed := t.isPostponed
	t.inHandler = false
	t.mu.Unlock()
	if isPostponed {
		t.life.beginClose()
	}
}

// notifyWorkers decides whether the jobs that follow the accepted ones may start.
func (t *Transaction) notifyWorkers(isCommitted bool) {
	t.mu.Lock()
	acks := t.acks
	t.mu.Unlock()
	for _, ack := range acks {
		if h := ack.request.hold; h != nil && h.job != nil {
			ack.source.worker.onTransactionEnd(h.job, isCommitted)
		}
	}
}

// reportAbort tells the subscriptions the reason, and whether the transaction accepted only one message. Best effort.
func (t *Transaction) reportAbort() {
	t.mu.Lock()
	reason, origins := t.reason, maps.Clone(t.origins)
	if t.failure != nil && t.failure.Reason != ReasonTxnAborted {
		reason = cmp.Or(reason, t.failure.words())
	}
	report := ask{verb: verbRelease, counts: t.accepted == 1, reason: shortened(reason), txn: t.id}
	t.mu.Unlock()
	ctx, cancel := context.WithTimeout(t.life.ctx, time.Second)
	defer cancel()
	var reports sync.WaitGroup
	for origin := range origins {
		reports.Go(func() {
			_ = origin.settle(ctx, report, 0, 0)
		})
	}
	reports.Wait()
}

func (t *Transaction) stop() {
	t.fail(refusal(ReasonTxnAborted, "transaction %s was aborted by its caller", t.id))
}

// drain aborts the transaction, unless its outcome is known.
func (t *Transaction) drain() error {
	if t.failureNow() == nil {
		if <-t.decided; t.result == nil || t.result.Kind != ErrIndeterminate {
			return nil
		}
	}
	t.notifyWorkers(false)
	t.reportAbort()
	c := t.life.client
	err := c.callCoordinator(t.life.ctx, c.openTimeout, pb.Transactions_End_FullMethodName, &pb.EndTransactionRequest{Txn: t.id}, new(pb.EndTransactionResponse))
	if err != nil && err.Reason == ReasonTxnUnknown && t.result == nil {
		return nil // a coordinator forgets only transactions that have ended
	}
	return err.plain()
}

func (t *Transaction) failureNow() *Error {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.failure
}

// enter counts a call, which must end with answered.
func (t *Transaction) enter(of *Client, what string) *Error {
	// Another client may be connected to another cluster, where the id means a different transaction or nothing.
	if of != t.life.client {
		return t.fail(refusal(ReasonInvalidRequest, "the %s belongs to another client: use the transaction's client", what))
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.isEnding {
		return closedError("transaction")
	}
	t.unanswered++
	return nil
}

// expectBatch counts a batch, which must end with answered.
func (t *Transaction) expectBatch() {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.unanswered++
}

// answered ends a call or a batch, and returns the error for its callers.
func (t *Transaction) answered(err *Error) *Error {
	if err != nil {
		err = t.fail(err)
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.unanswered--; t.unanswered == 0 && t.drained != nil {
		close(t.drained)
		t.drained = nil
	}
	return err
}

// fail records that the transaction cannot commit, and returns the error for the caller: aborted, unless the same work would fail
// again. The first cause counts.
func (t *Transaction) fail(cause *Error) *Error {
	t.mu.Lock()
	defer t.mu.Unlock()
	switch {
	case t.isRequested:
		return cause
	case t.failure != nil:
		return t.failure
	}
	t.failure = cause
	transient := []Reason{ReasonProducerExpired, ReasonTxnNotOpen, ReasonTxnUnknown}
	if cause.Reason == ReasonInvalidHandle || cause.Reason == ReasonTxnConflict {
		t.failure = refusal(ReasonTxnAborted, "transaction %s cannot commit: a message that it accepted was settled before, or taken from "+
			"this consumer; only unsettled messages are redelivered", t.id)
	} else if cause.Retry != RetryNever || slices.Contains(transient, cause.Reason) {
		t.failure = refusal(ReasonTxnAborted, "transaction %s cannot commit; repeat its work: %s", t.id, cause.words())
		t.failure.cause = cause.cause
	}
	close(t.failed)
	return t.failure
}
