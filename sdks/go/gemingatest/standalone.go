package gemingatest

import (
	"bufio"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	geminga "geminga.io/sdks/go"
)

const (
	startTimeout = time.Minute
	// quotedLines of the log's end are in an error.
	quotedLines = 20
)

// Options are the settings of a standalone. They may be nil.
type Options struct {
	// Executable is the server's. Default: the variable GEMINGA_EXECUTABLE, or else geminga on the PATH.
	Executable string
	// Resources are the topics, subscriptions and schemas to create first: the text of a file for `geminga apply`.
	Resources string
	// Client has the settings of [Server.Client].
	Client *geminga.Options
}

// Server is a `geminga standalone` on free loopback ports and a temporary directory. It serves the SDKs and REST, and inherits no
// GEMINGA_ variable. On Linux it also ends when the test's process crashes.
type Server struct {
	// Address is for [geminga.NewClient].
	Address string
	// Client is closed with the server.
	Client *geminga.Client

	directory string
	command   *exec.Cmd
	// ended is closed when the process has ended.
	ended chan struct{}
	close func() error
}

// Standalone starts a server that lives as long as the test. If it cannot, the test fails with the last lines of the server's log.
func Standalone(t testing.TB, options *Options) *Server {
	t.Helper()
	server, err := StartStandalone(t.Context(), options)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := server.Close(); err != nil {
			t.Error(err)
		}
	})
	return server
}

// StartStandalone is [Standalone] for a server that several tests share, as in TestMain. It returns when the server is ready, and
// waits for that until ctx ends, or at most a minute. Call [Server.Close] at the end.
func StartStandalone(ctx context.Context, options *Options) (*Server, error) {
	o := *cmp.Or(options, new(Options))
	directory, err := os.MkdirTemp("", "geminga-")
	if err != nil {
		return nil, fmt.Errorf("gemingatest: %w", err)
	}
	s := &Server{directory: directory}
	s.close = sync.OnceValue(s.stop)
	listen, err := s.spawn(o)
	if err == nil {
		s.Address, err = s.awaitReady(ctx, listen)
	}
	if err == nil {
		s.Client, err = geminga.NewClient(s.Address, o.Client)
	}
	if err != nil {
		return nil, errors.Join(fmt.Errorf("gemingatest: %w", err), s.Close())
	}
	return s, nil
}

// spawn returns a channel that gets the server's host:port once it is ready.
func (s *Server) spawn(o Options) (<-chan string, error) {
	executable := cmp.Or(o.Executable, os.Getenv("GEMINGA_EXECUTABLE"), "geminga")
	// The server chooses its ports itself, so no other process can take them first.
	command := exec.Command(executable, "standalone", "-o", "json", "--data-dir", filepath.Join(s.directory, "data"),
		"--listen=127.0.0.1:0", "--health-listen=127.0.0.1:0",
		"--kafka-listen=off", "--pulsar-listen=off", "--amqp-listen=off", "--rocketmq-listen=off")
	command.Env = slices.DeleteFunc(os.Environ(), func(variable string) bool { return strings.HasPrefix(variable, "GEMINGA_") })
	if o.Resources != "" {
		path := filepath.Join(s.directory, "resources.yaml")
		if err := os.WriteFile(path, []byte(o.Resources), 0o600); err != nil {
			return nil, err
		}
		command.Args = append(command.Args, "--apply", path)
	}
	log, err := os.Create(filepath.Join(s.directory, "log"))
	if err != nil {
		return nil, err
	}
	defer log.Close()
	output, writer := io.Pipe()
	command.Stdout, command.Stderr, command.WaitDelay = writer, log, time.Second
	endWithParent(command)
	started, ended, listen := make(chan error), make(chan struct{}), make(chan string, 1)
	go func() {
		runtime.LockOSThread() // Linux takes the end of this thread for the end of the parent
		defer runtime.UnlockOSThread()
		defer close(ended)
		defer writer.Close()
		started <- command.Start()
		_ = command.Wait() // its ProcessState has the result
	}()
	if err := <-started; err != nil {
		return nil, fmt.Errorf("%s cannot be started: %w; put geminga on the PATH, or name it in GEMINGA_EXECUTABLE", executable, err)
	}
	s.command, s.ended = command, ended
	go readAddress(output, listen)
	return listen, nil
}

// readAddress reads the output to its end, since a pipe that nobody reads would block the server.
func readAddress(output io.Reader, listen chan<- string) {
	for lines := bufio.NewScanner(output); lines.Scan(); {
		var ready struct{ Listen string }
		if json.Unmarshal(lines.Bytes(), &ready) == nil && ready.Listen != "" {
			listen <- ready.Listen
			break
		}
	}
	_, _ = io.Copy(io.Discard, output) // the pipe has no other error than its end
}

func (s *Server) awaitReady(ctx context.Context, listen <-chan string) (string, error) {
	ctx, cancel := context.WithTimeout(ctx, startTimeout)
	defer cancel()
	select {
	case address := <-listen:
		return "http://" + address, nil
	case <-s.ended:
		return "", fmt.Errorf("the standalone has ended (%v); its log ends with:\n%s", s.command.ProcessState, s.endOfLog())
	case <-ctx.Done():
		return "", fmt.Errorf("the standalone is not ready: %w; its log ends with:\n%s", ctx.Err(), s.endOfLog())
	}
}

func (s *Server) endOfLog() string {
	log, err := os.ReadFile(filepath.Join(s.directory, "log"))
	if err != nil {
		return err.Error()
	}
	lines := slices.Collect(strings.Lines(string(log)))
	return strings.TrimSpace(strings.Join(lines[max(len(lines)-quotedLines, 0):], ""))
}

// Close cuts off the client, stops the server, and deletes its data. It may be called again.
func (s *Server) Close() error { return s.close() }

func (s *Server) stop() error {
	if s.Client != nil {
		now, cancel := context.WithCancel(context.Background())
		cancel()
		_ = s.Client.Close(now) // it fails only for what the test has left open
	}
	if s.command != nil {
		// Its data is thrown away, so it needs no time to drain.
		if err := s.command.Process.Kill(); err != nil && !errors.Is(err, os.ErrProcessDone) {
			return fmt.Errorf("gemingatest: the standalone cannot be stopped: %w", err)
		}
		<-s.ended
	}
	return os.RemoveAll(s.directory)
}
