package geminga_test

import (
	"context"
	"errors"
	"sync/atomic"
	"testing"
	"time"

	geminga "geminga.io/sdks/go"
)

// outputIs checks that the topic "out" has these messages and no other.
func outputIs(ctx context.Context, t *testing.T, client *geminga.Client, values ...string) {
	t.Helper()
	must(must(client.Producer(ctx, "out", nil)).Send(ctx, geminga.Message{Value: []byte("end")}))
	reader := must(client.Reader(ctx, "out", &geminga.ReaderOptions{Start: geminga.Earliest()}))
	for _, value := range append(values, "end") {
		want(t, string(must(reader.Receive(ctx)).Value), value)
	}
}

func TestATransactionIsAbortedByItsContextAnErrorAPanicAndTheCloseOfItsClient(t *testing.T) {
	t.Parallel()
	address := startServer(t).address
	ctx, client := connect(t, address, nil)
	out, long := must(client.Producer(ctx, "out", nil)), &geminga.TransactionOptions{Timeout: time.Hour}
	store := func(txn *geminga.Transaction, p *geminga.Producer, value string) {
		must(must(txn.Send(ctx, p, geminga.Message{Value: []byte(value)})).Wait(ctx))
	}

	short, cancel := context.WithCancel(ctx)
	cancelled := must(client.Transaction(short, long))
	store(cancelled, out, "cancelled")
	cancel()

	failed := errors.New("the work failed")
	wantError(t, client.InTransaction(ctx, long, func(txn *geminga.Transaction) error {
		store(txn, out, "failed")
		return failed
	}), failed)

	func() {
		defer func() { want(t, recover(), any(failed)) }()
		_ = client.InTransaction(ctx, long, func(txn *geminga.Transaction) error {
			store(txn, out, "panicked")
			panic(failed)
		})
	}()

	_, other := connect(t, address, nil)
	store(must(other.Transaction(ctx, long)), must(other.Producer(ctx, "out", nil)), "closed")
	foreign := must(other.Transaction(ctx, long))
	_, err := foreign.Send(ctx, out, geminga.Message{})
	wantError(t, err, geminga.ReasonInvalidRequest)
	check(other.Close(ctx))

	committed := must(client.Transaction(ctx, long))
	store(committed, out, "committed")
	check(committed.Commit(ctx))
	wantError(t, committed.Abort(ctx), geminga.ReasonTxnCommitted)
	_, err = committed.Send(ctx, out, geminga.Message{})
	wantError(t, err, geminga.ErrClosed)

	outputIs(ctx, t, client, "committed")
	wantError(t, cancelled.Commit(ctx), geminga.ReasonTxnAborted)
}

func TestRunLeavesAMessageToItsTransactionEvenIfTheHandlerReturnsNil(t *testing.T) {
	ctx, client := served(t)
	publish(ctx, client, 3, 1)
	out, consumer := must(client.Producer(ctx, "out", nil)), subscribe(ctx, client, geminga.Settings{})
	running, stop := context.WithCancel(ctx)
	defer stop()
	var commits atomic.Int32
	check(consumer.Run(running, func(_ context.Context, m *geminga.Received) error {
		err := client.InTransaction(ctx, nil, func(txn *geminga.Transaction) error {
			check(txn.Accept(m))
			if _, err := txn.Send(ctx, out, geminga.Message{Value: m.Value}); err != nil || m.ID.Offset > 0 || m.Attempt > 1 {
				return err
			}
			return errors.New("the first attempt fails")
		})
		if err == nil && commits.Add(1) == 3 {
			stop()
		}
		return nil
	}, nil))
	outputIs(ctx, t, client, "0", "1", "2")
}
