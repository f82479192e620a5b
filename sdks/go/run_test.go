package geminga_test

import (
	"bytes"
	"context"
	"errors"
	"log"
	"os"
	"os/exec"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	geminga "geminga.io/sdks/go"
)

// The test starts itself as the worker.
func TestAMessageThatCrashesRunTakesNoneOfItsOtherJobsAlong(t *testing.T) {
	if address := os.Getenv("GEMINGA_TEST_WORKER"); address != "" {
		ctx, client := connect(t, address, nil)
		consumer := must(client.Consumer(ctx, "t", "s", &geminga.ConsumerOptions{Name: "worker"}))
		go func() {
			for backlog(ctx, client) > 0 {
				time.Sleep(20 * time.Millisecond)
			}
			os.Exit(0)
		}()
		check(consumer.Run(ctx, func(_ context.Context, m *geminga.Received) error {
			if time.Sleep(50 * time.Millisecond); string(m.Value) == "5" {
				os.Exit(137)
			}
			time.Sleep(50 * time.Millisecond)
			return nil
		}, &geminga.RunOptions{Concurrency: 8}))
		t.Fatal("the backlog is not worked off")
	}
	t.Parallel()
	address := startServer(t).address
	ctx, client := connect(t, address, nil)
	must(client.Admin().CreateTopic(ctx, "t", 3))
	must(client.Admin().CreateSubscription(ctx, "t", "s", geminga.StartEarliest, geminga.Settings{Type: geminga.KeyShared, AttemptsMax: 1}))
	publish(ctx, client, 40, 10)
	for crashes := 0; ; crashes++ {
		worker := exec.Command(os.Args[0], "-test.run", t.Name())
		worker.Env = append(os.Environ(), "GEMINGA_TEST_WORKER="+address)
		if output, err := worker.CombinedOutput(); err == nil {
			break
		} else if worker.ProcessState.ExitCode() != 137 || crashes == 6 {
			t.Fatalf("after %d crashes: %v: %s", crashes, err, output)
		}
	}
	letters := must(client.Consumer(ctx, "t~s~dlq", "count", &geminga.ConsumerOptions{Start: geminga.StartEarliest}))
	want(t, string(must(letters.Receive(ctx)).Value), "5")
	want(t, must(client.Admin().Subscription(ctx, "t~s~dlq", "count")).Cursors[0].BacklogMessages, 1)
}

func TestRunKeepsTheOrderOfEachKeyThoughHandlersFailAndPanic(t *testing.T) {
	for i, kind := range slices.Repeat([]geminga.SubscriptionType{geminga.Exclusive, geminga.Failover, geminga.KeyShared}, 2) {
		options := &geminga.ConsumerOptions{Start: geminga.StartEarliest, Settings: geminga.Settings{Type: kind}, WindowMessages: i / 3 * 1000}
		t.Run(kind.String()+"/window="+strconv.Itoa(options.WindowMessages), func(t *testing.T) {
			const count, keys = 600, 10
			ctx, client := served(t)
			must(client.Admin().CreateTopic(ctx, "t", 3))
			publish(ctx, client, count, keys)
			consumer := must(client.Consumer(ctx, "t", "s", options))
			running, stop := context.WithCancel(ctx)
			defer stop()
			var mu sync.Mutex
			next, failed, done := map[int]int{}, map[int]int{}, 0
			check(consumer.Run(running, func(_ context.Context, m *geminga.Received) error {
				runtime.Gosched()
				mu.Lock()
				defer mu.Unlock()
				n := must(strconv.Atoi(string(m.Value)))
				if n/keys != next[n%keys] || m.Attempt != failed[n]+1 {
					t.Errorf("message %d comes as attempt %d when %d of its key are done", n, m.Attempt, next[n%keys])
					stop()
				}
				if m.Attempt == 1 && n%37 == 0 {
					switch failed[n]++; n % 3 {
					case 0:
						panic("on purpose")
					case 1:
						m.ReleaseAsync()
						return nil
					}
					return errors.New("on purpose")
				}
				next[n%keys]++
				if done++; done == count {
					stop()
				}
				return nil
			}, nil))
			want(t, done, count)
			check(consumer.Close(ctx))
			want(t, backlog(ctx, client), 0)
		})
	}
}

func TestRunHasAsManyHandlersAsConfiguredAndGivesBackWhatTheStopInterrupts(t *testing.T) {
	ctx, client := served(t)
	publish(ctx, client, 20, 20)
	consumer := subscribe(ctx, client, geminga.Settings{Type: geminga.Shared})
	running, stop := context.WithCancel(ctx)
	defer stop()
	var begun atomic.Int32
	check(consumer.Run(running, func(ctx context.Context, _ *geminga.Received) error {
		if begun.Add(1) == 4 {
			wantError(t, consumer.Run(ctx, func(context.Context, *geminga.Received) error { return nil }, nil), geminga.ReasonInvalidRequest)
			stop()
		}
		<-ctx.Done()
		return ctx.Err()
	}, &geminga.RunOptions{Concurrency: 4}))
	want(t, begun.Load(), 4)
	for range 20 {
		want(t, must(consumer.Receive(ctx)).Attempt, 1)
	}
}

func TestAMessageInWorkStaysHeldWhenTheSubscriptionGetsAShorterLease(t *testing.T) {
	ctx, client := served(t)
	publish(ctx, client, 1, 1)
	m := must(must(client.Consumer(ctx, "t", "s", &geminga.ConsumerOptions{
		Start: geminga.StartEarliest, Settings: geminga.Settings{Type: geminga.Shared, Lease: 8 * time.Second}, WindowMessages: 1,
	})).Receive(ctx))
	must(client.Admin().UpdateSubscription(ctx, "t", "s", geminga.Settings{Type: geminga.Shared, Lease: time.Second}))
	time.Sleep(6 * time.Second) // the work itself
	wantError(t, m.Accept(ctx), nil)
}

func TestAHandlerThatEndsItsGoroutineReleasesItsMessageAndEndsRun(t *testing.T) {
	ctx, client := served(t)
	publish(ctx, client, 1, 1)
	consumer := subscribe(ctx, client, geminga.Settings{})
	if consumer.Run(ctx, func(context.Context, *geminga.Received) error { runtime.Goexit(); return nil }, nil) == nil {
		t.Error("Run says nothing")
	}
	want(t, must(consumer.Receive(ctx)).Attempt, 2)
}

func TestWhatIsNeverSettledGoesBackUncountedWithClose(t *testing.T) {
	ctx, client := served(t)
	publish(ctx, client, 1, 1)
	for range 2 {
		consumer := subscribe(ctx, client, geminga.Settings{Type: geminga.Shared})
		want(t, must(consumer.Receive(ctx)).Attempt, 1)
		check(consumer.Close(ctx))
	}
}

func TestTheErrorOrPanicOfAHandlerIsInTheDeadLetter(t *testing.T) {
	ctx, client := served(t)
	publish(ctx, client, 2, 2)
	must(client.Admin().CreateTopic(ctx, "t~s~dlq", 1))
	letters := must(client.Reader(ctx, "t~s~dlq", &geminga.ReaderOptions{Start: geminga.AtOffset(0)}))
	consumer := subscribe(ctx, client, geminga.Settings{Type: geminga.Shared, AttemptsMax: 1})
	ended := make(chan error)
	go func() {
		ended <- consumer.Run(ctx, func(_ context.Context, m *geminga.Received) error {
			if string(m.Value) == "0" {
				panic("on purpose")
			}
			return errors.New("no luck: \xff" + strings.Repeat("é", 200))
		}, nil)
	}()
	for range 2 {
		letter := must(letters.Receive(ctx))
		said := map[string]string{"0": "panic: on purpose", "1": "no luck: éé"}[string(letter.Value)]
		if !slices.ContainsFunc(letter.Headers, func(h geminga.Header) bool {
			return h.Name == "geminga-reason" && bytes.Contains(h.Value, []byte(said))
		}) {
			t.Errorf("%q is not in %q", said, letter.Headers)
		}
	}
	check(consumer.Close(ctx))
	check(<-ended)
}

func TestRunReturnsWhatEndsASegment(t *testing.T) {
	ctx, client := served(t)
	consumer := subscribe(ctx, client, geminga.Settings{})
	check(client.Admin().DeleteTopic(ctx, "t"))
	err := consumer.Run(ctx, func(context.Context, *geminga.Received) error { return nil }, nil)
	wantError(t, err, geminga.ErrRefused)
}

// It is not parallel: the default logger is the whole process's.
func TestRunLogsWhyHandlersFailByDefaultAndNotEachTime(t *testing.T) {
	var logged bytes.Buffer
	defer log.SetOutput(log.Writer())
	log.SetOutput(&logged)
	ctx, client := connect(t, startServer(t).address, nil)
	publish(ctx, client, 1, 1)
	running, stop := context.WithCancel(ctx)
	defer stop()
	began := time.Now()
	check(subscribe(ctx, client, geminga.Settings{Backoff: time.Millisecond, BackoffMax: time.Millisecond}).Run(running, func(_ context.Context, m *geminga.Received) error {
		switch m.Attempt {
		case 1:
			panic("on purpose")
		case 30:
			stop()
		}
		return errors.New("no luck")
	}, nil))
	text := logged.String()
	for _, part := range []string{"WARN a handler failed", "panic: on purpose", "run_test.go", `attempt=2 error="no luck"`} {
		if !strings.Contains(text, part) {
			t.Errorf("%q is not in the log: %s", part, text)
		}
	}
	if time.Since(began) < 10*time.Second {
		want(t, strings.Count(text, "a handler failed"), 10)
	}
}

func TestSettingsWithoutAStartAreRefused(t *testing.T) {
	ctx, client := served(t)
	check(subscribe(ctx, client, geminga.Settings{}).Close(ctx))
	_, err := client.Consumer(ctx, "t", "s", &geminga.ConsumerOptions{Settings: geminga.Settings{AttemptsMax: 3}})
	wantError(t, err, geminga.ReasonInvalidRequest)
}
