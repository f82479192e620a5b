// Package apptest uses the SDK with its optional libraries. The SDK's own tests must not import those, because `go mod tidy` would
// download them for every application.
package apptest

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"reflect"
	"strings"
	"testing"
	"time"

	"go.uber.org/goleak"

	geminga "geminga.io/sdks/go"
	"geminga.io/sdks/go/gemingatest"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

type Order struct {
	ID       int64    `json:"id" avro:"id"`
	Customer string   `json:"customer" avro:"customer"`
	Items    []string `json:"items" avro:"items"`
}

// bounded ends a test that would hang; nothing is expected to take as long.
func bounded(t *testing.T) context.Context {
	ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
	t.Cleanup(cancel)
	return ctx
}

func quiet() *gemingatest.Options {
	return &gemingatest.Options{Client: &geminga.Options{Logger: slog.New(slog.DiscardHandler)}}
}

// served is a client of a new server.
func served(t *testing.T) (context.Context, *geminga.Client) {
	t.Parallel()
	return bounded(t), gemingatest.Standalone(t, quiet()).Client
}

func subscribe(ctx context.Context, client *geminga.Client, topic string, kind geminga.SubscriptionType) *geminga.Consumer {
	return must(client.Consumer(ctx, topic, "s", &geminga.ConsumerOptions{Start: geminga.StartEarliest, Settings: geminga.Settings{Type: kind}}))
}

// encoded is the message of a value of the topic "t".
func encoded[T any](ctx context.Context, client *geminga.Client, serde geminga.Serde[T], value T) *geminga.Message {
	return new(must(must(client.Typed("t", serde)).Encode(ctx, value, nil)))
}

func check(err error) {
	if err != nil {
		panic(err)
	}
}

func must[T any](value T, err error) T {
	check(err)
	return value
}

func errorOf[T any](_ T, err error) error { return err }

func want[T any](t *testing.T, got, wanted T) {
	t.Helper()
	if !reflect.DeepEqual(got, wanted) {
		t.Errorf("got %#v, want %#v", got, wanted)
	}
}

// wantError skips a nil target.
func wantError(t *testing.T, err, target error, words string) {
	t.Helper()
	if err == nil || (target != nil && !errors.Is(err, target)) || !strings.Contains(fmt.Sprint(err), words) {
		t.Errorf("got %v, want %v with %q", err, target, words)
	}
}
