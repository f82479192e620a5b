package geminga_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	geminga "geminga.io/sdks/go"
	"geminga.io/sdks/go/gemingav1"
)

func TestAnUpdateChangesOnlyItsFieldsAndAConsumerWithTheOldOnesIsWarnedOnce(t *testing.T) {
	t.Parallel()
	var logged bytes.Buffer
	ctx, client := connect(t, startServer(t).address, &geminga.Options{Logger: slog.New(slog.NewTextHandler(&logged, nil))})
	admin, old := client.Admin(), geminga.Settings{Type: geminga.Shared, AttemptsMax: 3, Lease: time.Minute}
	must(admin.CreateTopic(ctx, "t", 3))
	must(admin.CreateSubscriptionWith(ctx, "t", "s", geminga.StartEarliest, old, geminga.QueueSettings{PriorityMax: 4, TTL: time.Hour}))
	got := must(admin.UpdateSubscriptionFields(ctx, "t", "s", geminga.SubscriptionChanges{AttemptsMax: new(uint32(5)), TTL: new(time.Duration)}))
	want(t, fmt.Sprint(got.Settings.LeaseMs, got.Queue.PriorityMax, got.Queue.TtlMs), "60000 4 <nil>")
	for window := range 2 {
		consumer := must(client.Consumer(ctx, "t", "s", &geminga.ConsumerOptions{Start: geminga.StartEarliest, Settings: old, WindowMessages: window}))
		want(t, consumer.Settings().AttemptsMax, 5)
		want(t, strings.Count(logged.String(), "attempts_max is 5, requested 3"), window+1)
	}
	zero := new(time.Duration)
	got = must(admin.UpdateSubscriptionFields(ctx, "t", "s", geminga.SubscriptionChanges{
		Lease: zero, Backoff: zero, BackoffMax: zero, Expires: zero, DeadLetterTopic: new(""), Filter: new(""), PriorityMax: new(uint8),
		BacklogMaxMessages: new(int64), BacklogMaxBytes: new(int64), DeadLetterExpired: new(false), RejectWhenFull: new(false), KeepsActive: new(false),
	}))
	want(t, fmt.Sprint(got.Settings.Retry.AttemptsMax, got.Queue.GetPriorityMax()), "5 0")
}

func TestEachInvalidValueFailsOnlyItsOwnSend(t *testing.T) {
	ctx, client := served(t)
	topic := must(client.Admin().CreateTopic(ctx, "t", 1)).Name
	writer := must(client.Schemas("public/default").Writer(ctx, "t-value", geminga.JSONSchema(`{"type": "object"}`)))
	must(client.Admin().SetPolicies(ctx, topic, &gemingav1.Policies{SchemaValidation: gemingav1.SchemaValidation_SCHEMA_VALIDATION_ID.Enum()}))
	producer := must(client.Producer(ctx, "t", &geminga.ProducerOptions{BatchMessagesMax: 5, Compression: geminga.Zstd}))
	isValid := func(n int) bool { return n%3 > 0 && n/10 != 2 }
	var sends []geminga.Pending
	for n := range 40 {
		m := geminga.Message{Key: fmt.Append(nil, n), Value: fmt.Appendf(nil, "%300s", "{}"), Priority: uint8(n%7 + 1)}
		if isValid(n) {
			m.Value = writer.Frame(m.Value)
		}
		sends = append(sends, must(producer.SendAsync(ctx, m)))
	}
	reader := must(client.Reader(ctx, "t", nil))
	for n, send := range sends {
		if receipt, err := send.Wait(ctx); !isValid(n) {
			wantError(t, err, geminga.ErrRefused)
		} else if err != nil {
			t.Fatalf("message %d: %v", n, err)
		} else {
			m := must(reader.Receive(ctx))
			want(t, fmt.Sprintln(string(m.Key), m.ID.Offset, m.Priority), fmt.Sprintln(n, receipt.Offset, n%7+1))
		}
	}
}

func TestARequestThatNeedsASubscriptionFailsAtOnceWithoutOne(t *testing.T) {
	ctx, client := served(t)
	must(client.Admin().CreateTopic(ctx, "t", 1))
	_, err := client.RequestWith(ctx, "t", geminga.Message{}, &geminga.RequestOptions{NeedsSubscription: true})
	wantError(t, err, geminga.ReasonSubscriptionNotFound)
}

func TestATransactionLivesAsLongAsItsClientUnlessItIsDetached(t *testing.T) {
	t.Parallel()
	address := startServer(t).address
	ctx, client := connect(t, address, nil)
	alive := must(client.Transaction(ctx, nil))
	detached := must(client.Transaction(ctx, &geminga.TransactionOptions{Detached: true}))
	var isCutOff atomic.Bool
	_, dying := connect(t, address, &geminga.Options{TokenFunc: func(context.Context) (string, error) {
		if isCutOff.Load() {
			return "", errors.New("no abort gets out")
		}
		return "any", nil
	}})
	lost := must(dying.Transaction(ctx, &geminga.TransactionOptions{Timeout: time.Hour}))
	must(must(lost.Send(ctx, must(dying.Producer(ctx, "out", nil)), geminga.Message{})).Wait(ctx))
	isCutOff.Store(true)
	_ = dying.Close(ended())
	outputIs(ctx, t, client)
	wantError(t, errors.Join(alive.Commit(ctx), detached.Commit(ctx)), nil)
}
