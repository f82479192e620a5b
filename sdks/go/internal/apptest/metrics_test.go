package apptest

import (
	"context"
	"errors"
	"maps"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"go.opentelemetry.io/otel"
	"go.opentelemetry.io/otel/attribute"
	"go.opentelemetry.io/otel/metric/noop"
	"go.opentelemetry.io/otel/sdk/metric"
	"go.opentelemetry.io/otel/sdk/metric/metricdata"

	geminga "geminga.io/sdks/go"
	"geminga.io/sdks/go/gemingatest"
)

// collect returns sums, and the counts of histograms, by instrument, unit, operation, subscription and error.
func collect(t *testing.T, reader metric.Reader) map[string]int64 {
	var collected metricdata.ResourceMetrics
	check(reader.Collect(t.Context(), &collected))
	want(t, collected.ScopeMetrics[0].Scope.Name, "geminga")
	values := map[string]int64{}
	for _, m := range collected.ScopeMetrics[0].Metrics {
		add := func(attributes attribute.Set, value int64) {
			text := func(key attribute.Key) string { value, _ := attributes.Value(key); return value.AsString() }
			want(t, text("messaging.system")+" "+text("messaging.destination.name"), "geminga public/default/t")
			want(t, text("messaging.operation.type"), text("messaging.operation.name"))
			name := []string{m.Name, m.Unit, text("messaging.operation.name"), text("messaging.destination.subscription.name"), text("error.type")}
			values[strings.Join(strings.Fields(strings.Join(name, " ")), " ")] = value
		}
		switch data := m.Data.(type) {
		case metricdata.Sum[int64]:
			for _, point := range data.DataPoints {
				add(point.Attributes, point.Value)
			}
		case metricdata.Histogram[float64]:
			for _, point := range data.DataPoints {
				want(t, point.Bounds[:3], []float64{0.005, 0.01, 0.025})
				add(point.Attributes, int64(point.Count))
			}
		}
	}
	return values
}

// It is not parallel, because the provider is the whole process's.
func TestMetricsFollowTheConventions(t *testing.T) {
	reader := metric.NewManualReader()
	otel.SetMeterProvider(metric.NewMeterProvider(metric.WithReader(reader)))
	defer otel.SetMeterProvider(noop.NewMeterProvider())
	// A stream waits for its token, and the first one that has waited fails.
	var isHeld atomic.Bool
	free, options := make(chan struct{}), quiet()
	options.Client.TokenFunc = func(ctx context.Context) (string, error) {
		if isHeld.Load() {
			select {
			case <-free:
			case <-ctx.Done():
			}
			return "", errors.New("not yet")
		}
		return "any", nil
	}
	ctx, client := bounded(t), gemingatest.Standalone(t, options).Client
	producer := must(client.Producer(ctx, "t", &geminga.ProducerOptions{MemoryBytes: 1 << 20, Linger: time.Minute}))
	idle := must(client.Producer(ctx, "t", &geminga.ProducerOptions{MemoryBytes: 1 << 20}))
	isHeld.Store(true)
	for range 4 {
		must(producer.SendAsync(ctx, geminga.Message{Value: make([]byte, 10_000)}))
	}
	waiting := collect(t, reader)
	want(t, waiting["geminga.client.buffer.usage By"]/10_000, 4)
	want(t, waiting["geminga.client.buffer.limit By"], 2<<20)
	free <- struct{}{}
	isHeld.Store(false)
	close(free)
	check(producer.Flush(ctx))
	wantError(t, errorOf(producer.Send(ctx, geminga.Message{Value: make([]byte, geminga.MessageBytesMax)})), geminga.ReasonMessageTooLarge, "")
	want(t, collect(t, reader)["geminga.client.buffer.usage By"], 0)
	check(errors.Join(producer.Close(ctx), idle.Close(ctx)))

	consumer := subscribe(ctx, client, "t", geminga.Shared)
	running, stop := context.WithCancel(ctx)
	defer stop()
	calls := 0
	check(consumer.Run(running, func(_ context.Context, m *geminga.Received) error {
		switch calls++; calls {
		case 1:
			return errors.New("no luck")
		case 5:
			stop()
			return m.Accept(ctx)
		}
		return nil
	}, &geminga.RunOptions{Concurrency: 1}))
	check(consumer.Close(ctx))
	history := must(client.Reader(ctx, "t", nil))
	must(history.Receive(ctx))
	check(history.Close(ctx))
	must(client.Admin().CreateSubscription(ctx, "t", "pulls", geminga.StartEarliest, geminga.Settings{Type: geminga.Shared}))
	check(must(client.Pull(ctx, "t", "pulls", &geminga.PullOptions{MessagesMax: 1, Wait: 30 * time.Second}))[0].Accept(ctx))

	got := collect(t, reader)
	maps.DeleteFunc(got, func(name string, value int64) bool { return value == 0 })
	const retries = "geminga.client.retries {retry} send unavailable"
	want(t, got, map[string]int64{
		"messaging.client.sent.messages {message} send":                   4,
		"messaging.client.sent.messages {message} send MESSAGE_TOO_LARGE": 1,
		"messaging.client.operation.duration s send":                      1,
		retries: max(got[retries], 1),
		"messaging.client.consumed.messages {message} receive s":     5,
		"messaging.process.duration s process s":                     4,
		"messaging.process.duration s process s handler":             1,
		"messaging.client.operation.duration s settle s":             1,
		"messaging.client.consumed.messages {message} receive":       1,
		"messaging.client.consumed.messages {message} receive pulls": 1,
		"messaging.client.operation.duration s receive pulls":        1,
		"messaging.client.operation.duration s settle pulls":         1,
	})
}
