package geminga_test

import (
	"bufio"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"sync"
	"testing"
	"time"

	"go.uber.org/goleak"

	geminga "geminga.io/sdks/go"
)

// testTimeout bounds a test that would hang; nothing is expected to take as long.
const testTimeout = 2 * time.Minute

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

func executable(t *testing.T) string {
	path := os.Getenv("GEMINGA_EXECUTABLE")
	if path == "" {
		t.Fatal("this test needs a server: set GEMINGA_EXECUTABLE to the path of the geminga executable")
	}
	return path
}

// server is a standalone on a free port, with data of its own.
type server struct {
	t             *testing.T
	address, data string
	flags         []string
	process       *os.Process
	kill          func()
}

func startServer(t *testing.T, flags ...string) *server {
	s := &server{t: t, address: "127.0.0.1:0", data: t.TempDir(), flags: flags}
	s.start()
	t.Cleanup(func() { s.kill() })
	return s
}

// start takes the same port and data again after a kill.
func (s *server) start() {
	args := []string{"standalone", "--kafka-listen=off", "--pulsar-listen=off", "--amqp-listen=off", "--rocketmq-listen=off", "-o", "json", "--listen", s.address, "--health-listen", "127.0.0.1:0", "--data-dir", s.data}
	command := exec.Command(executable(s.t), append(args, s.flags...)...)
	log := must(os.CreateTemp(s.t.TempDir(), "log"))
	defer log.Close()
	command.Stderr = log
	out := must(command.StdoutPipe())
	check(command.Start())
	s.process = command.Process
	s.kill = sync.OnceFunc(func() { _, _ = command.Process.Kill(), command.Wait() })
	defer time.AfterFunc(testTimeout, s.kill).Stop()
	var ready struct{ Listen string }
	line, _ := bufio.NewReader(out).ReadBytes('\n')
	if err := json.Unmarshal(line, &ready); err != nil {
		s.kill()
		s.t.Fatalf("the server did not start: %s", must(os.ReadFile(log.Name())))
	}
	s.address = ready.Listen
}

func connect(t *testing.T, address string, options *geminga.Options) (context.Context, *geminga.Client) {
	ctx, cancel := context.WithTimeout(context.Background(), testTimeout)
	client := must(geminga.NewClient(address, options))
	t.Cleanup(func() {
		cancel()
		_ = client.Close(ctx) // cuts off what the test has left
	})
	return ctx, client
}

// served is a client of a new server.
func served(t *testing.T) (context.Context, *geminga.Client) {
	t.Parallel()
	return connect(t, startServer(t).address, nil)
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

func ended() context.Context {
	ctx, cancel := context.WithCancel(context.Background())
	cancel()
	return ctx
}

// publish sends 0 to count-1 to the topic "t", under so many keys.
func publish(ctx context.Context, client *geminga.Client, count, keys int) {
	producer := must(client.Producer(ctx, "t", &geminga.ProducerOptions{BatchMessagesMax: 16}))
	var pending []geminga.Pending
	for i := range count {
		pending = append(pending, must(producer.SendAsync(ctx, geminga.Message{Key: fmt.Append(nil, i%keys), Value: fmt.Append(nil, i)})))
	}
	check(producer.Close(ctx))
	for _, p := range pending {
		must(p.Wait(ctx))
	}
}

// subscribe consumes the subscription "s" of "t" from its beginning.
func subscribe(ctx context.Context, client *geminga.Client, settings geminga.Settings) *geminga.Consumer {
	return must(client.Consumer(ctx, "t", "s", &geminga.ConsumerOptions{Start: geminga.StartEarliest, Settings: settings, CreateTopic: true}))
}

func backlog(ctx context.Context, client *geminga.Client) (messages uint64) {
	for _, cursor := range must(client.Admin().Subscription(ctx, "t", "s")).Cursors {
		messages += cursor.BacklogMessages
	}
	return messages
}

func wantError(t *testing.T, err error, targets ...error) {
	t.Helper()
	for _, target := range targets {
		if !errors.Is(err, target) {
			t.Errorf("got %v, want %v", err, target)
		}
	}
}

func want[T comparable](t *testing.T, got, wanted T) {
	t.Helper()
	if got != wanted {
		t.Errorf("got %v, want %v", got, wanted)
	}
}
