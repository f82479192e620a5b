package geminga_test

import (
	"bytes"
	"context"
	"errors"
	"log"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"reflect"
	"runtime"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"go.opentelemetry.io/otel/trace"
	"go.uber.org/goleak"
	"google.golang.org/protobuf/proto"

	geminga "geminga.io/sdks/go"
	"geminga.io/sdks/go/gemingav1"
)

func TestClosingTheClientAloneAnswersEverythingAndLeavesNoGoroutine(t *testing.T) {
	s := startServer(t)
	before := goleak.IgnoreCurrent()
	ctx, client := connect(t, s.address, nil)
	must(client.Admin().CreateTopic(ctx, "t", 4))
	publish(ctx, client, 1, 1)
	accepted := must(subscribe(ctx, client, geminga.Settings{}).Receive(ctx)).AcceptAsync()
	must(client.Reader(ctx, "t", nil))
	pending := must(must(client.Producer(ctx, "t", nil)).SendAsync(ctx, geminga.Message{}))
	check(client.Close(ctx))
	check(accepted.Wait(ended()))
	must(pending.Wait(ended()))
	goleak.VerifyNone(t, before)
}

func TestAClientThatIsCutOffFromAFrozenServerLeavesNobodyWaitingAndNoGoroutine(t *testing.T) {
	s := startServer(t)
	before := goleak.IgnoreCurrent()
	ctx, client := connect(t, s.address, nil)
	producer := must(client.Producer(ctx, "t", nil))
	must(producer.Send(ctx, geminga.Message{}))
	consumer := subscribe(ctx, client, geminga.Settings{})
	m := must(consumer.Receive(ctx))
	freeze(s)
	pending, accepted := must(producer.SendAsync(ctx, geminga.Message{})), m.AcceptAsync()
	var waiting sync.WaitGroup
	waiting.Go(func() { _, err := consumer.Receive(ctx); wantError(t, err, geminga.ErrClosed) })
	waiting.Go(func() { _, err := client.Reader(ctx, "t", nil); wantError(t, err, geminga.ErrClosed) })
	waiting.Go(func() { _, err := client.Admin().Tenants(ctx); wantError(t, err, geminga.ErrClosed) })
	wantError(t, client.Close(ended()), context.Canceled)
	waiting.Wait()
	_, err := pending.Wait(ended())
	for _, err := range []error{err, accepted.Wait(ended())} {
		if errors.Is(err, context.Canceled) || !(errors.Is(err, geminga.ErrClosed) || errors.Is(err, geminga.ErrIndeterminate)) {
			t.Errorf("got %v, want closed or indeterminate", err)
		}
	}
	goleak.VerifyNone(t, before)
}

// freeze returns when the server has stopped.
func freeze(s *server) {
	check(s.process.Signal(syscall.SIGSTOP))
	must(syscall.Wait4(s.process.Pid, nil, syscall.WUNTRACED, nil))
}

func TestMessagesInFlightCostNoGoroutines(t *testing.T) {
	ctx, client := connect(t, startServer(t).address, nil)
	producer, consumer := must(client.Producer(ctx, "t", nil)), subscribe(ctx, client, geminga.Settings{Type: geminga.Shared})
	must(producer.Send(ctx, geminga.Message{}))
	before := runtime.NumGoroutine()
	for range 5000 {
		must(producer.SendAsync(ctx, geminga.Message{}))
	}
	for range 5000 {
		must(consumer.Receive(ctx)).AcceptAsync()
	}
	if after := runtime.NumGoroutine(); after > before+5 {
		t.Errorf("%d goroutines have become %d", before, after)
	}
}

func TestAContextEndsTheWaitAndNotTheWork(t *testing.T) {
	t.Parallel()
	s := startServer(t)
	ctx, client := connect(t, s.address, nil)
	opening, cancel := context.WithCancel(ctx)
	producer := must(client.Producer(opening, "t", &geminga.ProducerOptions{MemoryBytes: 1}))
	consumer := subscribe(opening, client, geminga.Settings{})
	cancel()
	must(producer.Send(ctx, geminga.Message{Value: []byte("a")}))
	_, err := consumer.Receive(ended())
	want(t, err, context.Canceled)
	a := must(consumer.Receive(ctx))

	freeze(s)
	_, err = producer.Send(ended(), geminga.Message{Value: []byte("not taken")})
	wantError(t, err, geminga.ErrNotSent, context.Canceled)
	pending := must(producer.SendAsync(ctx, geminga.Message{Value: []byte("b")}))
	_, err = pending.Wait(ended())
	wantError(t, err, geminga.ErrIndeterminate, context.Canceled)
	short, cancel := context.WithTimeout(ctx, 20*time.Millisecond)
	defer cancel()
	_, err = producer.Send(short, geminga.Message{Value: []byte("no space")})
	wantError(t, err, geminga.ErrNotSent, context.DeadlineExceeded)
	_, err = client.Producer(short, "t", nil)
	wantError(t, err, geminga.ErrUnavailable, context.DeadlineExceeded)
	wantError(t, a.Accept(ended()), geminga.ErrIndeterminate, context.Canceled)
	wantError(t, producer.Flush(ended()), context.Canceled)
	wantError(t, producer.Close(ended()), context.Canceled)

	check(s.process.Signal(syscall.SIGCONT))
	check(producer.Close(ctx))
	want(t, must(pending.Wait(ended())).Offset, 1)
	want(t, string(must(consumer.Receive(ctx)).Value), "b")
	check(consumer.Close(ctx))
	want(t, backlog(ctx, client), 1)
}

func TestReceiversThatGiveUpLoseNoMessageOfTheOthers(t *testing.T) {
	ctx, client := served(t)
	consumer := subscribe(ctx, client, geminga.Settings{Type: geminga.Shared})
	offsets := make(chan uint64)
	var receivers sync.WaitGroup
	for i := range 8 {
		receivers.Go(func() {
			for ctx.Err() == nil {
				short, cancel := context.WithTimeout(ctx, time.Duration(1+i)*300*time.Microsecond)
				m, err := consumer.Receive(short)
				if cancel(); err == nil {
					offsets <- m.ID.Offset
				} else if errors.Is(err, geminga.ErrClosed) {
					return
				}
				time.Sleep(100 * time.Microsecond) // spares the processor
			}
		})
	}
	publish(ctx, client, 1000, 1)
	seen := map[uint64]bool{}
	for i := 0; i < 1000 && ctx.Err() == nil; i++ {
		select {
		case offset := <-offsets:
			seen[offset] = true
		case <-ctx.Done():
		}
	}
	want(t, len(seen), 1000)
	check(consumer.Close(ctx))
	receivers.Wait()
}

func TestAMessageComesBackAsItWasSentThoughItsBytesAreUsedAgain(t *testing.T) {
	ctx, client := served(t)
	messages := []geminga.Message{
		{},
		{Key: []byte{}, Value: []byte{}, EventTime: time.UnixMilli(0)},
		{Value: bytes.Repeat([]byte("x"), geminga.MessageBytesMax-10)},
		{Headers: []geminga.Header{{Name: "b", Value: []byte{0xff}}, {Name: "a", Value: []byte{}}, {Name: "a", Value: []byte("2")}}},
	}
	reader := must(client.Reader(ctx, must(client.Admin().CreateTopic(ctx, "t", 1)).Name, nil))
	for _, compression := range []geminga.Compression{geminga.Uncompressed, geminga.LZ4, geminga.Zstd} {
		producer := must(client.Producer(ctx, "t", &geminga.ProducerOptions{Compression: compression}))
		for i, m := range messages {
			sent := m
			sent.Value = bytes.Clone(m.Value)
			pending := must(producer.SendAsync(ctx, sent))
			clear(sent.Value)
			must(pending.Wait(ctx))
			if got := must(reader.Receive(ctx)); !reflect.DeepEqual(got.Message, m) {
				t.Errorf("compression %d changes message %d", compression, i)
			}
		}
	}
}

func TestTheTraceOfASendIsTheRemoteSpanOfItsHandler(t *testing.T) {
	ctx, client := served(t)
	span := trace.NewSpanContext(trace.SpanContextConfig{
		TraceID: trace.TraceID{1}, SpanID: trace.SpanID{2}, TraceFlags: trace.FlagsSampled, TraceState: must(trace.ParseTraceState("a=b")),
	})
	headers := make([]geminga.Header, 0, 4)
	must(must(client.Producer(ctx, "t", nil)).Send(trace.ContextWithSpanContext(ctx, span), geminga.Message{Headers: headers}))
	want(t, headers[:1][0].Name, "")
	running, stop := context.WithCancel(ctx)
	var got trace.SpanContext
	check(subscribe(ctx, client, geminga.Settings{}).Run(running, func(ctx context.Context, _ *geminga.Received) error {
		got = trace.SpanContextFromContext(ctx)
		stop()
		return nil
	}, nil))
	stop()
	want(t, got.Equal(span.WithRemote(true)), true)
}

func TestMisuseIsATypedError(t *testing.T) {
	ctx, client := served(t)
	for _, servers := range []string{"", "ftp://localhost", "localhost:0", "localhost:x", "a b", "http://", "http://localhost,https://localhost"} {
		if _, err := geminga.NewClient(servers, nil); !errors.As(err, new(*geminga.Error)) {
			t.Errorf("%q: got %v", servers, err)
		}
	}
	for _, o := range []geminga.Options{{Token: "a\nb"}, {TokenFile: t.TempDir()}, {CAFile: "ca.crt"}} {
		_, err := geminga.NewClient("localhost", &o)
		wantError(t, err, geminga.ReasonUnauthenticated)
	}
	_, err := client.Producer(ctx, "a/b", nil)
	wantError(t, err, geminga.ErrRefused, geminga.ReasonInvalidName)
	_, err = client.Producer(ctx, "t", &geminga.ProducerOptions{Access: geminga.AccessExclusiveWithFencing})
	wantError(t, err, geminga.ReasonInvalidRequest)
	_, err = must(client.Producer(ctx, "t", &geminga.ProducerOptions{Route: func(geminga.Message, []uint32) uint32 { return 7 }})).Send(ctx, geminga.Message{})
	wantError(t, err, geminga.ReasonSegmentNotFound)
	_, err = client.Reader(ctx, "t", &geminga.ReaderOptions{Segments: []uint32{0, 7}})
	wantError(t, err, geminga.ReasonSegmentNotFound)

	producer := must(client.Producer(ctx, "t", nil))
	_, err = producer.Send(ctx, geminga.Message{Value: make([]byte, geminga.MessageBytesMax-9)})
	wantError(t, err, geminga.ReasonMessageTooLarge)
	_, err = producer.SendAsync(ctx, geminga.Message{DeliverAt: time.UnixMilli(time.Now().UnixMicro())})
	wantError(t, err, geminga.ReasonInvalidRequest)
	_, err = producer.Send(ctx, geminga.Message{Headers: []geminga.Header{{Name: "\xff"}}})
	wantError(t, err, geminga.ReasonInvalidRequest)
	_, err = producer.SendExpecting(ctx, geminga.Message{}, 3)
	wantError(t, err, geminga.ReasonUnexpectedOffset)
	must(producer.SendExpecting(ctx, geminga.Message{}, 0))

	consumer := subscribe(ctx, client, geminga.Settings{})
	m := must(consumer.Receive(ctx))
	wantError(t, consumer.Run(ctx, nil, nil), geminga.ReasonInvalidRequest)
	wantError(t, m.Reject(ctx, strings.Repeat("x", 257)), geminga.ReasonInvalidRequest)
	check(errors.Join(m.Accept(ctx), m.Accept(ctx), m.AcceptUpTo(ctx)))
	wantError(t, m.Release(ctx), geminga.ErrNotHeld)
	wantError(t, new(geminga.Received).Accept(ctx), geminga.ErrNotHeld)
	wantError(t, new(geminga.Pulled).Accept(ctx), geminga.ErrNotHeld)
	wantError(t, geminga.Settling{}.Wait(ctx), geminga.ErrNotHeld)
	_, err = geminga.Pending{}.Wait(ctx)
	wantError(t, err, geminga.ErrNotSent)

	check(errors.Join(client.Close(ctx), client.Close(ctx), producer.Close(ctx), producer.Flush(ctx), consumer.Close(ctx)))
	_, err = producer.Send(ctx, geminga.Message{})
	wantError(t, err, geminga.ErrClosed)
	_, err = client.Peek(ctx, "t", 0, geminga.Earliest(), 1)
	wantError(t, err, geminga.ErrClosed)
	wantError(t, m.Accept(ctx), geminga.ErrClosed)
	for range consumer.Messages(ctx) {
		t.Error("a closed consumer yields")
	}
}

func TestAdminPeekAndExplainReachTheirCalls(t *testing.T) {
	ctx, client := served(t)
	admin := client.Admin()
	must(admin.CreateTenant(ctx, "a"))
	must(admin.CreateNamespace(ctx, "a/b", false))
	must(admin.CreateTopic(ctx, "a/b/c", 1))
	must(admin.CreateSubscription(ctx, "a/b/c", "s", geminga.StartEarliest, geminga.Settings{Type: geminga.Shared}))
	must(admin.UpdateSubscription(ctx, "a/b/c", "s", geminga.Settings{Type: geminga.Shared, AttemptsMax: 3}))
	must(admin.SetPolicies(ctx, "a/b", &gemingav1.Policies{TtlMs: proto.Uint64(1e9)}))
	must(must(client.Producer(ctx, "a/b/c", nil)).Send(ctx, geminga.Message{Value: []byte("v")}))
	want(t, len(must(admin.Tenants(ctx))), 2)
	want(t, must(admin.Tenant(ctx, "a")).GetNamespaces(), 1)
	want(t, must(admin.Namespaces(ctx, "a"))[0].Name, must(admin.Namespace(ctx, "a/b")).Name)
	want(t, must(admin.Topics(ctx, "a/b"))[0].Id, must(admin.Topic(ctx, "a/b/c")).Id)
	want(t, must(admin.Subscriptions(ctx, "a/b/c"))[0].Settings.Retry.AttemptsMax, 3)
	want(t, must(admin.ListTopics(ctx, "a/b"))[0].Id, must(admin.DescribeTopic(ctx, "a/b/c")).Id)
	want(t, must(admin.ListSubscriptions(ctx, "a/b/c"))[0].Name, must(admin.DescribeSubscription(ctx, "a/b/c", "s")).Name)
	want(t, must(admin.Policies(ctx, "a/b/c")).Effective.GetTtlMs(), 1e9)
	must(admin.CreateSubscription(ctx, "a/b/c", "typed", geminga.StartEarliest, geminga.Settings{}))
	shared := geminga.Shared
	want(t, must(admin.UpdateSubscriptionFields(ctx, "a/b/c", "typed", geminga.SubscriptionChanges{Type: &shared})).Settings.Type, shared)
	check(admin.DeleteSubscription(ctx, "a/b/c", "typed"))
	want(t, string(must(client.Peek(ctx, "a/b/c", 0, geminga.Earliest(), 5)).Messages[0].Value), "v")
	want(t, must(client.Explain(ctx, "a/b/c", "s"))[0].NextOffset, 1)
	want(t, must(client.SeekSegment(ctx, "a/b/c", "s", 0, geminga.Latest()))[0], geminga.ID{Offset: 1})
	wantError(t, admin.DeleteTenant(ctx, "a"), geminga.ReasonNotEmpty)
	check(errors.Join(admin.DeleteSubscription(ctx, "a/b/c", "s"), admin.DeleteTopic(ctx, "a/b/c"), admin.DeleteNamespace(ctx, "a/b"), admin.DeleteTenant(ctx, "a")))
}

func TestStrictPublishingIsTurnedOffAndOn(t *testing.T) {
	ctx, client := served(t)
	must(client.Admin().CreateTopic(ctx, "t", 1))
	for _, isStrict := range []bool{false, true} {
		want(t, must(client.Admin().SetStrictPublish(ctx, "t", isStrict)).StrictPublish, isStrict)
	}
}

func TestACheckOfPoliciesSaysWhatTheyWouldDeleteAndSetsNone(t *testing.T) {
	ctx, client := served(t)
	topic := must(client.Admin().CreateTopic(ctx, "t", 1)).Name
	publish(ctx, client, 3, 1)
	checked := must(client.Admin().CheckPolicies(ctx, topic, &gemingav1.Policies{RetentionMs: proto.Uint64(0)}))
	want(t, checked[0].DeletedMessages, 3)
	want(t, proto.Size(must(client.Admin().Policies(ctx, topic)).Own), 0)
}

// It is not parallel: the default logger is the whole process's.
func TestAFailureWhoseReceiptNobodyReadsIsLoggedByDefault(t *testing.T) {
	var logged bytes.Buffer
	defer log.SetOutput(log.Writer())
	log.SetOutput(&logged)
	ctx, client := connect(t, startServer(t).address, nil)
	must(client.Admin().CreateTopic(ctx, "t", 1))
	must(client.Admin().SetPolicies(ctx, "public/default/t", &gemingav1.Policies{SchemaValidation: gemingav1.SchemaValidation_SCHEMA_VALIDATION_ID.Enum()}))
	producer := must(client.Producer(ctx, "t", nil))
	must(producer.SendAsync(ctx, geminga.Message{Value: []byte("no schema")}))
	wantError(t, producer.Close(ctx), geminga.ReasonSchemaViolation)
	for _, part := range []string{"WARN messages failed", "topic=public/default/t", "messages=1", "names no schema"} {
		if !strings.Contains(logged.String(), part) {
			t.Errorf("%q is not in the log: %s", part, &logged)
		}
	}
}

func TestATokenFunctionIsAskedAgainAndTLSMistakesAreNamed(t *testing.T) {
	t.Parallel()
	certs := t.TempDir()
	must(exec.Command(executable(t), "tls", "issue", certs, "--host", "localhost").Output())
	s := startServer(t, "--auth", "on", "--tls-cert-file", certs+"/broker.crt", "--tls-key-file", certs+"/broker.key")
	asked := 0
	var asking sync.Mutex
	ctx, client := connect(t, "https://"+s.address, &geminga.Options{
		CAFile: certs + "/ca.crt", ServerName: "localhost",
		TokenFunc: func(context.Context) (string, error) {
			asking.Lock()
			defer asking.Unlock()
			if asked++; asked == 1 {
				return "", errors.New("not yet")
			}
			token, err := os.ReadFile(filepath.Join(s.data, "admin-token"))
			return string(token), err
		},
	})
	publish(ctx, client, 1, 1)

	_, distrustful := connect(t, "https://"+s.address, nil)
	_, err := distrustful.Producer(ctx, "t", nil)
	wantError(t, err, geminga.ReasonUnauthenticated)
}

func TestAServerThatIsDownIsNamedAndTheNextOneIsTried(t *testing.T) {
	t.Parallel()
	listener := must(net.Listen("tcp", "127.0.0.1:0"))
	up, down := startServer(t).address, listener.Addr().String()
	check(listener.Close())
	ctx, client := connect(t, down, &geminga.Options{OpenTimeout: time.Second})
	_, err := client.Producer(ctx, "t", nil)
	if wantError(t, err, geminga.ErrUnavailable); !strings.Contains(err.Error(), down) {
		t.Errorf("%v does not name %s", err, down)
	}
	_, client = connect(t, down+","+up, nil)
	must(client.Admin().Tenants(ctx))
}

func TestAWatchLeavesAFrozenServerForTheNextOne(t *testing.T) {
	t.Parallel()
	first, second := startServer(t), startServer(t)
	ctx, other := connect(t, second.address, nil)
	must(other.Admin().CreateTopic(ctx, "t", 2))
	_, client := connect(t, first.address+","+second.address, nil)
	segments := 0
	route := func(_ geminga.Message, all []uint32) uint32 { segments = len(all); return 7 } // which is none, so nothing is sent
	producer := must(client.Producer(ctx, "t", &geminga.ProducerOptions{Route: route}))
	freeze(first)
	for poll := time.Tick(50 * time.Millisecond); segments != 2 && ctx.Err() == nil; <-poll {
		_, _ = producer.SendAsync(ctx, geminga.Message{})
	}
	want(t, segments, 2)
}

func TestAReaderFromTheEndOfAnEmptyTopicMissesNothingOverABreak(t *testing.T) {
	t.Parallel()
	s := startServer(t)
	ctx, client := connect(t, s.address, nil)
	must(client.Admin().CreateTopic(ctx, "t", 1))
	_, refused := client.Reader(ctx, "t", &geminga.ReaderOptions{Start: geminga.AtOffset(1), From: geminga.Latest()})
	wantError(t, refused, geminga.ReasonInvalidRequest)
	reader := must(client.Reader(ctx, "t", &geminga.ReaderOptions{From: geminga.Latest()}))
	// The first message is stored while the server is on another port.
	s.kill()
	address := s.address
	s.address = "127.0.0.1:0"
	s.start()
	_, other := connect(t, s.address, nil)
	publish(ctx, other, 1, 1)
	s.kill()
	described := make(chan error, 1)
	go func() { // it waits for the server too
		_, err := client.Admin().DescribeTopic(ctx, "t")
		described <- err
	}()
	s.address = address
	s.start()
	check(<-described)
	want(t, must(reader.Receive(ctx)).ID.Offset, 0)
}
