package apptest

import (
	"context"
	"errors"
	"log/slog"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	geminga "geminga.io/sdks/go"
	"geminga.io/sdks/go/gemingatest"
	"geminga.io/sdks/go/jsonserde"
)

func TestAValueIsSentWithTheRestOfItsMessageAndAnIncompatibleOneIsNot(t *testing.T) {
	ctx, client := served(t)
	orders := must(client.Typed("t", jsonserde.For[Order]()))
	producer := must(orders.Producer(ctx, nil))
	rest := &geminga.Message{Key: []byte("k"), Headers: []geminga.Header{{Name: "__value_schema_id", Value: []byte{0, 0, 0, 0, 9}}, {Name: "h", Value: []byte("v")}}}
	must(producer.Send(ctx, Order{ID: 1<<62 + 1}, rest))
	want(t, rest.Headers[0].Name, "__value_schema_id")

	type Other struct {
		ID string `json:"id"`
	}
	others := must(must(client.Typed("t", jsonserde.For[Other]())).Producer(ctx, nil))
	wantError(t, errorOf(others.Send(ctx, Other{}, nil)), geminga.ReasonIncompatibleSchema, "id")
	check(client.InTransaction(ctx, nil, func(txn *geminga.Transaction) error {
		wantError(t, errorOf(others.SendIn(ctx, txn, Other{}, nil)), geminga.ReasonIncompatibleSchema, "")
		return errorOf(producer.SendIn(ctx, txn, Order{ID: 2, Items: []string{"tea"}}, nil))
	}))
	check(producer.Close(ctx))

	reader := must(client.Reader(ctx, "t", nil))
	first := must(reader.Receive(ctx))
	want(t, first.Message, geminga.Message{
		Key: []byte("k"), Headers: rest.Headers[1:], Value: []byte("\x00\x00\x00\x00\x01" + `{"id":4611686018427387905,"customer":"","items":[]}`),
	})
	want(t, must(orders.Decode(ctx, &first.Message)).ID, 1<<62+1)
	want(t, must(orders.Decode(ctx, &must(reader.Receive(ctx)).Message)), Order{ID: 2, Items: []string{"tea"}})
	want(t, must(client.Schemas("").Version(ctx, "t-value", 0)).Version, 1)
}

func TestAValueThatCannotBeDecodedIsADeadLetterAndTheRestIsHandled(t *testing.T) {
	ctx, client := served(t)
	bad := []struct{ value, cause string }{
		{"no JSON", "invalid character"}, {"", "it is null (a tombstone)"}, {"\x00\x00\x00\x00\x63{}", "SCHEMA_NOT_FOUND"},
		{`{"id": 7}`, `the field "customer" is missing`}, {`{"id": 1` + strings.Repeat("0", 300) + "}", "cannot unmarshal"},
	}
	for topic, kind := range map[string]geminga.SubscriptionType{"single": geminga.Shared, "batches": geminga.Exclusive} {
		orders := must(client.Typed(topic, jsonserde.For[Order]()))
		producer := must(orders.Producer(ctx, nil))
		for n, one := range bad {
			m := geminga.Message{}
			if one.value != "" {
				m.Value = []byte(one.value)
			}
			must(producer.Untyped().SendAsync(ctx, m))
			must(producer.SendAsync(ctx, Order{ID: int64(n)}, nil))
		}
		check(producer.Flush(ctx))
		consumer := subscribe(ctx, client, topic, kind)
		running, stop := context.WithCancel(ctx)
		var handled []int64
		handle := func(_ context.Context, order Order, m *geminga.Received) error {
			want(t, m.ID.Offset, uint64(2*order.ID+1))
			if handled = append(handled, order.ID); len(handled) == len(bad) {
				stop()
			}
			return nil
		}
		if topic == "single" {
			check(consumer.Run(running, orders.Handler(handle), &geminga.RunOptions{Concurrency: 1}))
		} else {
			check(consumer.RunBatches(running, 2*len(bad), time.Second, orders.BatchHandler(func(ctx context.Context, batch []geminga.Decoded[Order]) error {
				for _, one := range batch {
					check(handle(ctx, one.Value, one.Message))
				}
				return nil
			}), nil))
		}
		stop()
		check(consumer.Close(ctx))
		want(t, handled, []int64{0, 1, 2, 3, 4})
		awaitDeadLetters(ctx, client, topic, len(bad))
		letters := must(client.Admin().ListDeadLetters(ctx, topic, "s", 100, nil))
		want(t, len(letters), len(bad))
		for _, letter := range letters {
			cause := bad[letter.Origin.Offset/2].cause
			if !strings.Contains(letter.Reason, "the value cannot be decoded: ") || !strings.Contains(letter.Reason, cause) {
				t.Errorf("the reason is %q, want %q", letter.Reason, cause)
			}
		}
	}
}

func awaitDeadLetters(ctx context.Context, client *geminga.Client, topic string, count int) {
	must(client.Admin().CreateTopic(ctx, topic+"~s~dlq", 1))
	reader := must(client.Reader(ctx, topic+"~s~dlq", nil))
	for range count {
		must(reader.Receive(ctx))
	}
}

// onWrite calls a function for each line of a log.
type onWrite func(line string)

func (on onWrite) Write(line []byte) (int, error) {
	on(string(line))
	return len(line), nil
}

func TestARegistryThatDoesNotAnswerCostsNoAttemptAndNoProcessingTime(t *testing.T) {
	t.Parallel()
	ctx, server := bounded(t), gemingatest.Standalone(t, nil)
	m := encoded(ctx, server.Client, jsonserde.For[Order](), Order{ID: 7})
	must(must(server.Client.Producer(ctx, "t", nil)).Send(ctx, *m))

	// Only the registry's client is cut off, until it has given a message back.
	var isBack atomic.Bool
	cutOff := must(geminga.NewClient(server.Address, &geminga.Options{
		OpenTimeout: 3 * time.Second,
		Logger:      slog.New(slog.NewTextHandler(onWrite(func(line string) { isBack.Store(strings.Contains(line, "the registry gives no schema")) }), nil)),
		TokenFunc: func(context.Context) (string, error) {
			if !isBack.Load() {
				return "", errors.New("cut off")
			}
			return "any", nil
		},
	}))
	defer cutOff.Close(ctx)
	orders := must(cutOff.Typed("t", jsonserde.For[Order]()))
	brief, cancel := context.WithTimeout(ctx, time.Millisecond)
	defer cancel()
	wantError(t, errorOf(orders.Decode(brief, m)), geminga.ErrUnavailable, "")
	wantError(t, errorOf(orders.Encode(brief, Order{}, nil)), geminga.ErrUnavailable, "")

	consumer := must(server.Client.Consumer(ctx, "t", "s", &geminga.ConsumerOptions{Start: geminga.StartEarliest, ProcessingTimeMax: 2500 * time.Millisecond}))
	running, stop := context.WithCancel(ctx)
	defer stop()
	var got []int
	check(consumer.Run(running, orders.Handler(func(_ context.Context, order Order, m *geminga.Received) error {
		got = []int{int(order.ID), m.Attempt}
		stop()
		return nil
	}), nil))
	want(t, got, []int{7, 1})
	want(t, must(orders.Encode(ctx, Order{ID: 7}, nil)).Value, m.Value) // the failed registration is not kept
}

func TestMessagesThatWaitForTheRegistryShareOneWarning(t *testing.T) {
	ctx, warnings := bounded(t), 0
	cutOff := must(geminga.NewClient(gemingatest.Standalone(t, nil).Address, &geminga.Options{
		OpenTimeout: time.Millisecond,
		Logger:      slog.New(slog.NewTextHandler(onWrite(func(line string) { warnings += strings.Count(line, "the registry gives no schema") }), nil)),
		TokenFunc:   func(context.Context) (string, error) { return "", errors.New("cut off") },
	}))
	defer cutOff.Close(ctx)
	handler := must(cutOff.Typed("t", jsonserde.For[Order]())).Handler(func(context.Context, Order, *geminga.Received) error { return nil })
	for range 3 {
		m := gemingatest.Received(geminga.Message{Value: []byte("\x00\x00\x00\x00\x01{}")})
		want(t, gemingatest.Handle(ctx, handler, m).Verdict, gemingatest.GivenBack)
	}
	want(t, warnings, 1)
}

// fragile is a serde of another library.
type fragile struct{}

func (fragile) Definition() (geminga.SchemaDefinition, error) {
	return geminga.SchemaDefinition{Schema: geminga.JSONSchema(`{"type": "integer"}`)}, nil
}

func (fragile) Encode(digit byte) ([]byte, error) { return []byte{digit}, nil }

func (fragile) Decoder(*geminga.WrittenSchema) (geminga.Decoder[byte], error) {
	return func(data []byte) (byte, error) { return data[0], nil }, nil
}

func TestTombstonesOwnSerdesAndBadArguments(t *testing.T) {
	ctx, client := served(t)
	optional := must(client.Typed("t", geminga.Optional(jsonserde.For[*Order]())))
	tombstone := must(optional.Encode(ctx, nil, &geminga.Message{Key: []byte("k"), Value: []byte("old")}))
	want(t, tombstone, geminga.Message{Key: []byte("k")})
	want(t, must(optional.Decode(ctx, &tombstone)), nil)
	want(t, must(optional.Decode(ctx, new(must(optional.Encode(ctx, &Order{ID: 3}, nil))))).ID, 3)
	required := must(client.Typed("t", jsonserde.For[*Order]()))
	wantError(t, errorOf(required.Encode(ctx, nil, nil)), geminga.ReasonInvalidRequest, "geminga.Optional")

	digits := must(client.Typed("digits", fragile{}))
	batch := []*geminga.Received{
		gemingatest.Received(geminga.Message{Value: []byte{}}), gemingatest.Received(must(digits.Encode(ctx, '7', nil))),
	}
	var got []geminga.Decoded[byte]
	handler := digits.BatchHandler(func(_ context.Context, batch []geminga.Decoded[byte]) error {
		got = slices.Clone(batch)
		return errors.New("no luck")
	})
	check(handler(ctx, batch[:1]))
	wantError(t, handler(ctx, batch), nil, "no luck")
	want(t, got, []geminga.Decoded[byte]{{Value: '7', Message: batch[1]}})
	want(t, strings.HasPrefix(gemingatest.OutcomeOf(batch[0]).Reason, "the value cannot be decoded: panic: "), true)

	wantError(t, errorOf(client.Typed("a/b", fragile{})), geminga.ReasonInvalidName, "")
	wantError(t, errorOf(client.Typed[int]("t", nil)), geminga.ReasonInvalidRequest, "need a serde")
	must(client.Admin().CreateTopic(ctx, "t", 1))
	wantError(t, subscribe(ctx, client, "t", geminga.Shared).Run(ctx, digits.Handler(nil), nil), geminga.ReasonInvalidRequest, "needs a handler")
}
