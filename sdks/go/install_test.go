package geminga_test

import (
	"archive/zip"
	"bufio"
	"bytes"
	"io"
	"io/fs"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"syscall"
	"testing"

	geminga "geminga.io/sdks/go"
)

const module = "geminga.io/sdks/go"

// outside is a module outside the checkout. Its dependencies come from the module cache, as files.
type outside struct {
	t   *testing.T
	dir string
	env []string
}

func newOutside(t *testing.T, proxies ...string) outside {
	cache := strings.TrimSpace(string(must(exec.Command("go", "env", "GOMODCACHE").Output())))
	proxy := strings.Join(append(proxies, "file://"+cache+"/cache/download"), ",")
	o := outside{t, t.TempDir(), []string{"GOPROXY=" + proxy, "GOSUMDB=off", "CGO_ENABLED=0", "CHECKOUT=" + must(filepath.Abs("../.."))}}
	o.shell("go mod init example.com/outside")
	return o
}

func (o outside) shell(script string) string {
	o.t.Helper()
	command := exec.Command("sh", "-ec", script)
	var complaints bytes.Buffer
	command.Dir, command.Env, command.Stderr = o.dir, append(os.Environ(), o.env...), &complaints
	out, err := command.Output()
	if err != nil {
		o.t.Fatalf("%s: %v\n%s", script, err, &complaints)
	}
	return string(out)
}

// run checks that a program prints what its comments say.
func (o outside) run(program string) {
	o.t.Helper()
	write(filepath.Join(o.dir, "main.go"), []byte(strings.ReplaceAll(program, "127.0.0.1:8650", startServer(o.t).address)))
	want(o.t, o.shell("go run ."), strings.Join(matches(`// prints: (.*\n)`, program), ""))
}

func write(path string, content []byte) {
	check(os.MkdirAll(filepath.Dir(path), 0o755))
	check(os.WriteFile(path, content, 0o644))
}

func matches(pattern, text string) (found []string) {
	for _, match := range regexp.MustCompile(pattern).FindAllStringSubmatch(text, -1) {
		found = append(found, match[1])
	}
	return found
}

// blocks returns the code blocks of the SDK's page, and then those of the pages that all SDKs share and of its README.
func blocks(language string) (found []string) {
	var pages []string
	for _, name := range []string{"go", "queues", "requests", "schemas", "transactional-messages"} {
		pages = append(pages, "../../docs/clients/"+name+".md")
	}
	for _, page := range slices.Concat(pages, must(filepath.Glob("../../docs/guides/*.md")), []string{"README.md"}) {
		found = append(found, blocksOf(page, language)...)
	}
	return found
}

func blocksOf(page, language string) []string {
	return matches("(?s)```"+language+"\n(.*?)```", string(must(os.ReadFile(page))))
}

// importsOf lists the packages that fragments use, beside these.
func importsOf(fragments []string, beside ...string) (imports string) {
	known := []string{"context", "errors", "fmt", "os/signal", "strings", "sync/atomic", "syscall", "testing", "time"}
	for _, own := range []string{"avroserde", "gemingatest", "jsonserde", "protoserde"} {
		known = append(known, module+"/"+own)
	}
	for _, path := range known {
		isUsed := regexp.MustCompile(`\b` + filepath.Base(path) + `\.[A-Z]`).MatchString(strings.Join(fragments, ""))
		if isUsed && !slices.Contains(beside, path) {
			imports += `"` + path + `"; `
		}
	}
	return imports
}

// framed puts fragments in place of what the first program does with its client.
func framed(fragments ...string) string {
	opening, rest, _ := strings.Cut(blocks("go")[0], "\tproducer :=")
	_, helpers, _ := strings.Cut(rest, "\n}\n")
	return strings.Replace(opening, `"fmt"`, importsOf(fragments, "context"), 1) + "{\n" + strings.Join(fragments, "}\n{\n") + "}\n}\n" + helpers
}

func TestThePageInstallsByAReplaceAndEveryExamplePrintsWhatItSays(t *testing.T) {
	// A strict proxy: unlike "not found", its answer lets nobody else be asked.
	strict := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if strings.HasPrefix(r.URL.Path, "/geminga.io") {
			t.Errorf("the proxy is asked for %s", r.URL.Path)
			w.WriteHeader(http.StatusForbidden)
		} else {
			http.NotFound(w, r)
		}
	}))
	defer strict.Close()
	// tidy reads the tests of dependencies too, whose modules no build puts into the cache.
	outside{t: t, dir: "."}.shell("go mod tidy -diff")
	o := newOutside(t, strict.URL)
	first, install := blocks("go")[0], blocks("sh")[0]
	want(t, blocksOf("README.md", "go")[0], first)
	want(t, blocksOf("README.md", "sh")[0], install)
	write(filepath.Join(o.dir, "main.go"), []byte(first))
	o.shell(install)
	o.run(first)
	for _, optional := range []string{"avro", "jsonschema", "testcontainers"} {
		if strings.Contains(o.shell("cat go.mod go.sum"), optional) {
			t.Errorf("the first program depends on %s", optional)
		}
	}

	var fragments, tests []string
	for _, example := range blocks("go") {
		switch {
		case example == first || isWorker(example):
		case strings.Contains(example, "func Test"):
			tests = append(tests, example)
		default:
			fragments = append(fragments, example)
		}
	}
	write(filepath.Join(o.dir, "main.go"), []byte(framed(fragments...)))
	write(filepath.Join(o.dir, "main_test.go"), []byte("package main\nimport ("+importsOf(tests)+`geminga "`+module+"\")\n"+strings.Join(tests, "")))
	o.shell("go mod tidy; go test -vet=off . >&2")
	o.run(framed(fragments...))
	t.Run("the worker finishes its messages on SIGTERM and costs no attempt", func(t *testing.T) {
		o.t = t
		o.terminate(framed(blocks("go")[slices.IndexFunc(blocks("go"), isWorker)]))
	})
}

func isWorker(example string) bool { return strings.Contains(example, "SIGTERM") }

// terminate sends SIGTERM to a worker that is in the middle of a backlog.
func (o outside) terminate(program string) {
	const count = 500
	address := startServer(o.t).address
	ctx, client := connect(o.t, address, nil)
	publish(ctx, client, count, count)
	check(subscribe(ctx, client, geminga.Settings{Type: geminga.Shared}).Close(ctx))
	write(filepath.Join(o.dir, "main.go"), []byte(strings.NewReplacer("127.0.0.1:8650", address, `"jobs", "workers"`, `"t", "s"`).Replace(program)))
	o.shell("go build -o worker .")
	worker := exec.CommandContext(ctx, filepath.Join(o.dir, "worker"))
	worker.Stderr = os.Stderr
	out := bufio.NewReader(must(worker.StdoutPipe()))
	check(worker.Start())
	said := must(out.ReadString('\n'))
	check(worker.Process.Signal(syscall.SIGTERM))
	said += string(must(io.ReadAll(out)))
	check(worker.Wait())
	finished := matches(`finished (\d+)`, said)
	want(o.t, len(finished), strings.Count(said, "started"))
	want(o.t, backlog(ctx, client), uint64(count-len(finished)))
	next := must(client.Consumer(ctx, "t", "s", nil))
	for range count - len(finished) {
		m := must(next.Receive(ctx))
		want(o.t, m.Attempt, 1)
		m.AcceptAsync()
	}
}

func TestTheModuleInstallsFromAFileProxy(t *testing.T) {
	const version = "v0.1.0"
	var archive bytes.Buffer
	files := zip.NewWriter(&archive)
	check(filepath.WalkDir(".", func(path string, entry fs.DirEntry, err error) error {
		if _, missing := os.Stat(filepath.Join(path, "go.mod")); missing == nil && path != "." {
			return fs.SkipDir // another module
		}
		if err == nil && !entry.IsDir() {
			_, err = must(files.Create(module + "@" + version + "/" + filepath.ToSlash(path))).Write(must(os.ReadFile(path)))
		}
		return err
	}))
	check(files.Close())
	proxy := t.TempDir()
	versions := filepath.Join(proxy, module, "@v")
	write(filepath.Join(versions, "list"), []byte(version+"\n"))
	write(filepath.Join(versions, version+".info"), []byte(`{"Version":"`+version+`"}`))
	write(filepath.Join(versions, version+".mod"), must(os.ReadFile("go.mod")))
	write(filepath.Join(versions, version+".zip"), archive.Bytes())

	o := newOutside(t, "file://"+proxy)
	// A cache of its own: the machine's must not remember a version that was never released.
	o.env = append(o.env, "GOMODCACHE="+t.TempDir(), "GOFLAGS="+os.Getenv("GOFLAGS")+" -modcacherw")
	o.shell("go get " + module)
	o.run(blocks("go")[0])
}
