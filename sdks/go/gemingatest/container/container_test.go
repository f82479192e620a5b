package container_test

import (
	"archive/tar"
	"compress/gzip"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"path"
	"strings"
	"sync"
	"testing"

	"github.com/testcontainers/testcontainers-go"

	"geminga.io/sdks/go/gemingatest"
	"geminga.io/sdks/go/gemingatest/container"
)

// engine stands in for Docker, which CI lacks. Its one container is a real standalone with the file that GEMINGA_APPLY names.
type engine struct {
	t       *testing.T
	address string

	mu     sync.Mutex
	exists bool
	config struct{ Env []string }
	files  map[string]string
	server *gemingatest.Server
	log    string
}

// Initialize keeps Testcontainers from looking for another engine.
func (e *engine) Initialize(context.Context) (testcontainers.RuntimeConfig, error) {
	return testcontainers.RuntimeConfig{DockerHost: "tcp://" + e.address, DockerSocketPath: "/unused", PublishedHost: "127.0.0.1"}, nil
}

func (e *engine) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	e.mu.Lock()
	defer e.mu.Unlock()
	var err error
	switch call := path.Base(r.URL.Path); {
	case call == "networks":
		fmt.Fprint(w, `[{"Name": "bridge"}]`)
	case call == "create":
		e.exists, e.files, err = true, map[string]string{}, json.NewDecoder(r.Body).Decode(&e.config)
		fmt.Fprint(w, `{"Id": "0123456789abcdef"}`)
	case call == "archive":
		err = e.unpack(r.Body)
	case call == "start":
		e.start(r.Context())
	case call == "logs":
		fmt.Fprint(w, e.log)
	case call == "json" && e.server != nil:
		_, port, _ := strings.CutLast(e.server.Address, ":")
		fmt.Fprintf(w, `{"Config": {"Tty": true}, "HostConfig": {}, "State": {"Running": true, "Status": "running"},
			"NetworkSettings": {"Ports": {"8650/tcp": [{"HostIp": "127.0.0.1", "HostPort": %q}]}}}`, port)
	case call == "json":
		fmt.Fprint(w, `{"Config": {"Tty": true}, "HostConfig": {}, "State": {"Status": "exited", "ExitCode": 1}, "NetworkSettings": {}}`)
	case r.Method == http.MethodDelete:
		if e.server != nil {
			err = e.server.Close()
		}
		e.exists, e.server = false, nil
	default:
		fmt.Fprint(w, "{}")
	}
	if err != nil {
		e.t.Error(err)
	}
}

func (e *engine) unpack(body io.Reader) error {
	unzipped, err := gzip.NewReader(body)
	if err != nil {
		return err
	}
	archive := tar.NewReader(unzipped)
	header, err := archive.Next()
	if err != nil {
		return err
	}
	text, err := io.ReadAll(archive)
	e.files[path.Join("/", header.Name)] = string(text)
	return err
}

func (e *engine) start(ctx context.Context) {
	var options gemingatest.Options
	for _, variable := range e.config.Env {
		if file, isNamed := strings.CutPrefix(variable, "GEMINGA_APPLY="); isNamed {
			options.Resources = e.files[file]
		}
	}
	var err error
	if e.server, err = gemingatest.StartStandalone(ctx, &options); err != nil {
		e.log = err.Error()
	} else {
		e.log = "geminga is ready on 0.0.0.0:8650\n"
	}
}

func (e *engine) wantNoContainer() {
	e.t.Helper()
	e.mu.Lock()
	defer e.mu.Unlock()
	if e.exists {
		e.t.Error("the container is left behind")
	}
}

func TestAContainerHasItsResourcesAndAFailedOneQuotesItsLog(t *testing.T) {
	e := &engine{t: t}
	listening := httptest.NewServer(e)
	defer listening.Close()
	e.address = listening.Listener.Addr().String()
	t.Setenv("HOME", t.TempDir()) // without the user's settings
	t.Setenv("TESTCONTAINERS_PROVIDER", "stand-in")
	t.Setenv("TESTCONTAINERS_RYUK_DISABLED", "true")
	if err := testcontainers.RegisterProvider("stand-in", func() testcontainers.RuntimeProvider { return e }); err != nil {
		t.Fatal(err)
	}

	t.Run("ready", func(t *testing.T) {
		server := container.Standalone(t, "geminga:test", container.WithResources("kind: Topic\nmetadata: {name: orders}\n"))
		if _, err := server.Client.Admin().DescribeTopic(t.Context(), "orders"); err != nil {
			t.Error(err)
		}
	})
	e.wantNoContainer()
	if _, err := container.Run(t.Context(), "geminga:test", container.WithResources("kind: Nonsense\n")); !strings.Contains(fmt.Sprint(err), "Nonsense") {
		t.Errorf("got %v, want the server's complaint", err)
	}
	e.wantNoContainer()
}
