package geminga

import (
	"context"
	"slices"
	"strings"
	"sync/atomic"

	"go.opentelemetry.io/otel"
	"go.opentelemetry.io/otel/attribute"
	"go.opentelemetry.io/otel/metric"
	"go.opentelemetry.io/otel/metric/noop"
)

// failedInHandler is the error.type of a handler's error or panic.
const failedInHandler = "handler"

// instruments follow OpenTelemetry's conventions for messaging. They are those of the global meter provider when a client is made, or
// of the first one that is set later.
type instruments struct {
	meter                   metric.Meter
	sent, consumed, retries metric.Int64Counter
	operations, handlers    metric.Float64Histogram
	usage, limit            metric.Int64ObservableUpDownCounter
}

func newInstruments() *instruments {
	meter := otel.Meter("geminga")
	counter := func(name, unit, text string) metric.Int64Counter {
		made, err := meter.Int64Counter(name, metric.WithUnit(unit), metric.WithDescription(text))
		return usable[metric.Int64Counter](made, err, noop.Int64Counter{})
	}
	seconds := func(name, text string) metric.Float64Histogram {
		buckets := metric.WithExplicitBucketBoundaries(0.005, 0.01, 0.025, 0.05, 0.075, 0.1, 0.25, 0.5, 0.75, 1, 2.5, 5, 7.5, 10)
		made, err := meter.Float64Histogram(name, metric.WithUnit("s"), metric.WithDescription(text), buckets)
		return usable[metric.Float64Histogram](made, err, noop.Float64Histogram{})
	}
	bytes := func(name, text string) metric.Int64ObservableUpDownCounter {
		made, err := meter.Int64ObservableUpDownCounter(name, metric.WithUnit("By"), metric.WithDescription(text))
		return usable[metric.Int64ObservableUpDownCounter](made, err, noop.Int64ObservableUpDownCounter{})
	}
	return &instruments{
		meter:      meter,
		sent:       counter("messaging.client.sent.messages", "{message}", "Messages that are stored or have failed."),
		consumed:   counter("messaging.client.consumed.messages", "{message}", "Messages that were handed to the application."),
		retries:    counter("geminga.client.retries", "{retry}", "Batches and streams that are tried again after a failure."),
		operations: seconds("messaging.client.operation.duration", "The time of a batch that is sent, a pull, or a wait for a settle."),
		handlers:   seconds("messaging.process.duration", "The time of a call of a handler."),
		usage:      bytes("geminga.client.buffer.usage", "The memory of a producer's unanswered messages."),
		limit:      bytes("geminga.client.buffer.limit", "The memory at which a producer's sends wait."),
	}
}

// usable reports a provider's error, which is no reason for a client to fail.
func usable[I any](made I, err error, standIn I) I {
	if err != nil {
		otel.Handle(err)
	}
	if any(made) == nil {
		return standIn
	}
	return made
}

func topicAttributes(topic string) []attribute.KeyValue {
	return []attribute.KeyValue{attribute.String("messaging.system", "geminga"), attribute.String("messaging.destination.name", topic)}
}

func (i *instruments) send(topic string) *operation {
	return i.prepare("send", topic, "", i.sent, i.operations)
}

// receive takes no subscription for a reader.
func (i *instruments) receive(topic, subscription string) *operation {
	return i.prepare("receive", topic, subscription, i.consumed, i.operations)
}

func (i *instruments) process(topic, subscription string) *operation {
	return i.prepare("process", topic, subscription, noop.Int64Counter{}, i.handlers)
}

func (i *instruments) settle(topic, subscription string) *operation {
	return i.prepare("settle", topic, subscription, noop.Int64Counter{}, i.operations)
}

func (i *instruments) prepare(name, topic, subscription string, messages metric.Int64Counter, duration metric.Float64Histogram) *operation {
	all := append(topicAttributes(topic), attribute.String("messaging.operation.name", name), attribute.String("messaging.operation.type", name))
	if subscription != "" {
		all = append(all, attribute.String("messaging.destination.subscription.name", subscription))
	}
	set := metric.WithAttributeSet(attribute.NewSet(all...))
	return &operation{
		messages: messages, retries: i.retries, duration: duration,
		attributes: all, counted: []metric.AddOption{set}, timed: []metric.RecordOption{set},
	}
}

// observe reports a producer's memory until stop is called. The provider adds up the producers of a topic.
func (i *instruments) observe(topic string, m *memory) (stop func()) {
	attributes := metric.WithAttributes(topicAttributes(topic)...)
	registration, err := i.meter.RegisterCallback(func(_ context.Context, observer metric.Observer) error {
		observer.ObserveInt64(i.usage, m.used.Load(), attributes)
		observer.ObserveInt64(i.limit, m.limit, attributes)
		return nil
	}, i.usage, i.limit)
	if err != nil {
		otel.Handle(err)
	}
	return func() {
		if registration != nil {
			_ = registration.Unregister() // nothing else could remove it
		}
	}
}

// operation has the instruments and attributes of one kind of work on a topic, so that a success allocates nothing. A nil one records
// nothing. A failure is the value of error.type, and empty for a success.
type operation struct {
	messages, retries metric.Int64Counter
	duration          metric.Float64Histogram
	attributes        []attribute.KeyValue
	counted           []metric.AddOption
	timed             []metric.RecordOption
}

func (o *operation) failed(failure string) metric.MeasurementOption {
	return metric.WithAttributeSet(attribute.NewSet(append(slices.Clip(o.attributes), attribute.String("error.type", failure))...))
}

func (o *operation) count(messages int, failure string) {
	switch ctx := context.Background(); {
	case o == nil || messages == 0 || !o.messages.Enabled(ctx):
	case failure == "":
		o.messages.Add(ctx, int64(messages), o.counted...)
	default:
		o.messages.Add(ctx, int64(messages), o.failed(failure))
	}
}

// begin returns the time for end. It does not read the clock without a provider.
func (o *operation) begin() instant {
	if o == nil || !o.duration.Enabled(context.Background()) {
		return never
	}
	return monotonic()
}

// end records an operation that ends now.
func (o *operation) end(since instant, failure string) {
	switch ctx := context.Background(); {
	case o == nil || since == never || !o.duration.Enabled(ctx):
	case failure == "":
		o.duration.Record(ctx, monotonic().since(since).Seconds(), o.timed...)
	default:
		o.duration.Record(ctx, monotonic().since(since).Seconds(), o.failed(failure))
	}
}

func (o *operation) onRetry(cause *Error) {
	if o != nil {
		o.retries.Add(context.Background(), 1, o.failed(cause.errorType()))
	}
}

// errorType is a refusal's reason, or else the kind; empty for nil.
func (e *Error) errorType() string {
	switch {
	case e == nil:
		return ""
	case e.Kind == ErrRefused:
		return string(e.Reason)
	}
	return strings.ReplaceAll(string(e.Kind), " ", "_")
}

// tally counts the messages that are handed out, and records those of a delivery together.
type tally struct {
	operation *operation
	messages  atomic.Int64
}

func (t *tally) add(isLastOfDelivery bool) {
	if t.messages.Add(1); isLastOfDelivery {
		t.record()
	}
}

func (t *tally) record() {
	if t.messages.Load() > 0 {
		t.operation.count(int(t.messages.Swap(0)), "")
	}
}
