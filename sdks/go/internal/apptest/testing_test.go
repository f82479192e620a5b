package apptest

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	geminga "geminga.io/sdks/go"
	"geminga.io/sdks/go/gemingatest"
)

func TestAConstructedMessageRecordsItsFirstSettleAndItsReplies(t *testing.T) {
	ctx := t.Context()
	for wanted, handle := range map[gemingatest.Outcome]func(*geminga.Received) error{
		{Verdict: gemingatest.Accepted}:                      func(m *geminga.Received) error { return m.Extend(ctx, 0) },
		{Verdict: gemingatest.Released, Reason: "no luck"}:   func(*geminga.Received) error { return errors.New("no luck") },
		{Verdict: gemingatest.Released}:                      func(m *geminga.Received) error { return m.Release(ctx) },
		{Verdict: gemingatest.Released, Delay: time.Hour}:    func(m *geminga.Received) error { return m.ReleaseAfter(ctx, time.Hour) },
		{Verdict: gemingatest.Released, Delay: geminga.None}: func(m *geminga.Received) error { return m.ReleaseAfter(ctx, 0) },
		{Verdict: gemingatest.GivenBack, Delay: time.Hour}:   func(m *geminga.Received) error { return m.GiveBack(ctx, time.Hour) },
		{Verdict: gemingatest.Rejected, Reason: "no order"}:  func(m *geminga.Received) error { return m.Reject(ctx, "no order") },
	} {
		handler := func(_ context.Context, m *geminga.Received) error { return handle(m) }
		want(t, gemingatest.Handle(ctx, handler, gemingatest.Received(geminga.Message{})), wanted)
	}
	m, reply := gemingatest.Received(geminga.Message{Key: []byte("k")}), geminga.Message{Value: []byte("pong")}
	want(t, m.Attempt, 1)
	want(t, must(m.Reply(ctx, reply)), true)
	want(t, gemingatest.Replies(m), []geminga.Message{reply})
	wantError(t, m.Reject(ctx, strings.Repeat("x", 257)), geminga.ReasonInvalidRequest, "256")
	want(t, gemingatest.OutcomeOf(m).Verdict, gemingatest.Unsettled)
}

// It is not parallel, because it sets variables.
func TestAStandaloneHasItsResourcesAndLeavesNothingBehind(t *testing.T) {
	ctx, directory := bounded(t), t.TempDir()
	t.Setenv("TMPDIR", directory)
	t.Setenv("GEMINGA_AUTH_MODE", "on")
	server := must(gemingatest.StartStandalone(ctx, &gemingatest.Options{Resources: "kind: Topic\nmetadata: {name: orders}\n"}))
	defer server.Close()
	want(t, must(server.Client.Admin().DescribeTopic(ctx, "orders")).Name, "public/default/orders")
	consumer := subscribe(ctx, server.Client, "orders", geminga.Shared)
	check(server.Close())
	wantError(t, errorOf(consumer.Receive(ctx)), geminga.ErrClosed, "")

	start := func(ctx context.Context, options gemingatest.Options) error {
		return errorOf(gemingatest.StartStandalone(ctx, &options))
	}
	wantError(t, start(ctx, gemingatest.Options{Resources: "kind: Nonsense\n"}), nil, "Nonsense")
	wantError(t, start(ctx, gemingatest.Options{Executable: filepath.Join(directory, "missing")}), os.ErrNotExist, "GEMINGA_EXECUTABLE")
	ended, cancel := context.WithCancel(ctx)
	cancel()
	wantError(t, start(ended, gemingatest.Options{}), context.Canceled, "not ready")
	want(t, len(must(os.ReadDir(directory))), 0)
}
