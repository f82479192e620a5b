package geminga

import (
	"cmp"
	"context"
	"strings"
	"time"

	"google.golang.org/protobuf/proto"

	pb "geminga.io/sdks/go/gemingav1"
)

const (
	defaultNamespace = "public/default"
	// attemptTimeout ends one attempt of a call to a coordinator, since its broker may be waiting for one that is frozen.
	attemptTimeout = 10 * time.Second
	// commitRetryMax bounds the repeats of a commit after the open timeout. Coordinators forget an outcome after 15 minutes.
	commitRetryMax = 10 * time.Minute
	// holdAfter spares short transactions the Hold call. That is repeated holdPause after it has ended, or was silent for holdSilenceMax.
	holdAfter      = 500 * time.Millisecond
	holdPause      = 100 * time.Millisecond
	holdSilenceMax = 3 * time.Second
)

// transactionalID is an id in its namespace.
type transactionalID struct{ namespace, id string }

// heldID is a client's use of a transactional id.
type heldID struct {
	// turn is full while a transaction is open, since the next Begin would abort that one. It guards the epoch.
	turn chan struct{}
	// epoch is kept after fencing, so that the client stays fenced.
	epoch *uint64
}

// takeTurn waits until the client has no open transaction with this id. Without an id there is nothing to wait for.
func (c *Client) takeTurn(ctx context.Context, key transactionalID) (*heldID, *Error) {
	held := &heldID{turn: make(chan struct{}, 1)}
	if key.id != "" {
		c.mu.Lock()
		held = cmp.Or(c.heldIDs[key], held)
		c.heldIDs[key] = held
		c.mu.Unlock()
	}
	select {
	case held.turn <- struct{}{}:
		return held, nil
	default:
	}
	select {
	case held.turn <- struct{}{}:
		return held, nil
	case <-ctx.Done():
		return nil, refusal(ReasonBusy, "this client has another open transaction with the transactional id %q: end it first, or use another id or none", key.id)
	}
}

func (h *heldID) endTurn() { <-h.turn }

// beginTransaction also returns the turn, which the caller must end with the transaction.
func (c *Client) beginTransaction(ctx context.Context, o TransactionOptions) (*pb.BeginTransactionResponse, *heldID, *Error) {
	key := transactionalID{cmp.Or(o.Namespace, defaultNamespace), o.TransactionalID}
	if !strings.Contains(key.namespace, "/") {
		key.namespace = "public/" + key.namespace
	}
	held, err := c.takeTurn(ctx, key)
	if err != nil {
		return nil, nil, err
	}
	request := &pb.BeginTransactionRequest{
		Namespace: key.namespace, TransactionalId: key.id, TimeoutMs: toMillis(o.Timeout), HeldEpoch: held.epoch, Held: !o.Detached,
	}
	begun := new(pb.BeginTransactionResponse)
	switch err = c.callCoordinator(ctx, c.openTimeout, pb.Transactions_Begin_FullMethodName, request, begun); {
	case err == nil && begun.Txn != "":
		held.epoch = &begun.Epoch
		return begun, held, nil
	case err == nil: // its sends would belong to no transaction
		err = refusal(ReasonUnexpectedFrame, "the server answered without a transaction id")
	case err.isUnknownCall:
		err = refusal(ReasonInvalidRequest, "the server does not support transactions: upgrade it to version 0.3.0 or later")
	case err.Reason == ReasonPermissionDenied && key.namespace == defaultNamespace:
		err.Message = "a transaction uses the namespace public/default unless you set its Namespace: " + err.Message
	}
	held.endTurn()
	return nil, nil, err
}

// keepAlive keeps a Hold call open until the transaction has ended. It reports no error, since the commit does.
func (t *Transaction) keepAlive() {
	request := &pb.HoldTransactionRequest{Txn: t.id}
	for pause := holdAfter; sleep(t.life.ctx, pause); pause = holdPause {
		n := startLine[pb.HoldTransactionRequest, pb.HoldTransactionReply](t.life, target{watch: true}, pb.Transactions_Hold_FullMethodName, request, 0)
		silent := time.AfterFunc(holdSilenceMax, func() { n.cut(errSilent) })
		for range n.in {
			silent.Reset(holdSilenceMax)
		}
		silent.Stop()
		switch orZero(n.err).Reason {
		case ReasonTxnNotOpen, ReasonTxnUnknown, ReasonPermissionDenied, ReasonInvalidRequest:
			return
		}
	}
}

func (c *Client) commitTransaction(ctx context.Context, id string, timeoutAt instant) *Error {
	timeout := c.openTimeout + min(max(timeoutAt.since(monotonic()), 0), commitRetryMax)
	request := &pb.EndTransactionRequest{Txn: id, Commit: true}
	err := c.callCoordinator(ctx, timeout, pb.Transactions_End_FullMethodName, request, new(pb.EndTransactionResponse))
	if err == nil || err.Reason == ReasonTxnAborted || err.Reason == ReasonTxnFenced {
		return err
	}
	unknown := failure(ErrIndeterminate, "the commit of transaction %s: %s", id, err.words())
	unknown.cause = ctx.Err()
	return unknown
}

// callCoordinator repeats a call until it is answered for good. Any broker forwards it.
func (c *Client) callCoordinator(ctx context.Context, timeout time.Duration, method string, request, reply proto.Message) *Error {
	limited, cancel := c.within(ctx, timeout)
	defer cancel()
	unsure := false
	last := retry(limited, func() *Error {
		attempt, cancel := context.WithTimeout(limited, attemptTimeout)
		defer cancel()
		reached, err := c.pool.invoke(attempt, method, request, reply)
		unsure = unsure || (reached && isUnsure(err))
		return err
	})
	return callError(request, unsure, last)
}
