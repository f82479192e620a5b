// Package container starts Geminga's image for a test, with Testcontainers. It is a module of its own, so that other applications do
// not depend on that library.
package container

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/testcontainers/testcontainers-go"
	"github.com/testcontainers/testcontainers-go/wait"

	geminga "geminga.io/sdks/go"
)

const (
	port          = "8650/tcp"
	resourcesPath = "/resources.yaml"
	// quotedLines of the log's end are in an error.
	quotedLines = 20
	// cleanupTimeout bounds the removal of a container that has not become ready.
	cleanupTimeout = 30 * time.Second
)

// Server is a standalone in a container. It has no authentication, and Testcontainers publishes its port on every address of the host.
type Server struct {
	// Address is for [geminga.NewClient].
	Address string
	// Client is closed with the server.
	Client    *geminga.Client
	Container *testcontainers.DockerContainer
}

// WithResources creates topics, subscriptions and schemas before the server is ready. It takes the text of a file for `geminga apply`.
func WithResources(yaml string) testcontainers.CustomizeRequestOption {
	return func(request *testcontainers.GenericContainerRequest) error {
		file := testcontainers.ContainerFile{Reader: strings.NewReader(yaml), ContainerFilePath: resourcesPath, FileMode: 0o644}
		request.Files = append(request.Files, file)
		return testcontainers.WithEnv(map[string]string{"GEMINGA_APPLY": resourcesPath})(request)
	}
}

// Standalone starts an image whose container lives as long as the test. If it cannot, the test fails with the last lines of its log.
func Standalone(t testing.TB, image string, options ...testcontainers.ContainerCustomizer) *Server {
	t.Helper()
	server, err := Run(t.Context(), image, options...)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := server.Close(context.Background()); err != nil {
			t.Error(err)
		}
	})
	return server
}

// Run is [Standalone] for a server that several tests share, as in TestMain. It returns when the server is ready, and leaves no
// container if it fails. Call [Server.Close] at the end.
func Run(ctx context.Context, image string, options ...testcontainers.ContainerCustomizer) (_ *Server, err error) {
	standard := []testcontainers.ContainerCustomizer{
		testcontainers.WithExposedPorts(port),
		testcontainers.WithWaitStrategy(wait.ForLog("geminga is ready"), wait.ForMappedPort(port)),
	}
	s := new(Server)
	if s.Container, err = testcontainers.Run(ctx, image, append(standard, options...)...); err == nil {
		s.Address, err = s.Container.PortEndpoint(ctx, port, "http")
	}
	if err == nil {
		s.Client, err = geminga.NewClient(s.Address, nil)
	}
	if err == nil {
		return s, nil
	}
	if s.Container == nil {
		return nil, fmt.Errorf("the image %s cannot be started: %w", image, err)
	}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), cleanupTimeout)
	defer cancel()
	return nil, errors.Join(fmt.Errorf("the standalone is not ready: %w; its log ends with:\n%s", err, s.endOfLog(ctx)), s.Close(ctx))
}

func (s *Server) endOfLog(ctx context.Context) string {
	reader, err := s.Container.Logs(ctx)
	if err != nil {
		return err.Error()
	}
	defer reader.Close()
	log, _ := io.ReadAll(reader) // a part is better than nothing
	lines := slices.Collect(strings.Lines(string(log)))
	return strings.TrimSpace(strings.Join(lines[max(len(lines)-quotedLines, 0):], ""))
}

// Close cuts off the client, and removes the container with its data.
func (s *Server) Close(ctx context.Context) error {
	if s.Client != nil {
		now, cancel := context.WithCancel(ctx)
		cancel()
		_ = s.Client.Close(now) // it fails only for what the test has left open
	}
	// Its data is thrown away, so it needs no time to drain.
	return testcontainers.TerminateContainer(s.Container, testcontainers.StopContext(ctx), testcontainers.StopTimeout(0))
}
