// Command bench publishes and then consumes with the Go client of one system, and prints a JSON line for each phase:
//
//	bench geminga|worker|kafka|nats ADDRESS --count N --size BYTES
//
// With a step in the place of the system it does that alone, and leaves the topic: see steps.go. The rows on clusters use
// load.go and store.go.
package main

import (
	"context"
	"crypto/rand"
	"encoding/json"
	"flag"
	"fmt"
	"log"
	"os"
	"runtime"
	"runtime/pprof"
	"syscall"
	"time"
)

// system has one fresh topic, partition or stream.
type system interface {
	// publish returns when all are acknowledged.
	publish(ctx context.Context, count int, value []byte) error
	// consume returns when the server has confirmed that all are done.
	consume(ctx context.Context, count int) error
	// close deletes the topic.
	close(ctx context.Context) error
}

var systems = map[string]func(ctx context.Context, address, topic string) (system, error){
	"geminga": openGeminga, "worker": openWorker, "kafka": openKafka, "nats": openNATS,
}

var commands = map[string]func(args []string) error{"load": runLoad, "slow-store": serveSlowStore, "get": getObjects}

func main() {
	log.SetFlags(0)
	if err := run(); err != nil {
		log.Fatal(err)
	}
}

func run() error {
	if len(os.Args) > 1 && steps[os.Args[1]] != nil {
		return runStep(os.Args[1], os.Args[2:])
	}
	if len(os.Args) > 1 && commands[os.Args[1]] != nil {
		return commands[os.Args[1]](os.Args[2:])
	}
	flags := flag.NewFlagSet("bench", flag.ExitOnError)
	count := flags.Int("count", 100_000, "messages")
	size := flags.Int("size", 1024, "bytes of a message")
	timeout := flags.Duration("timeout", 10*time.Minute, "time for everything")
	profile := flags.String("cpuprofile", "", "file for a CPU profile")
	if len(os.Args) < 3 || systems[os.Args[1]] == nil || flags.Parse(os.Args[3:]) != nil || *count < 1 || *size < 0 {
		return fmt.Errorf("usage: bench geminga|worker|kafka|nats ADDRESS --count N --size BYTES")
	}
	if *profile != "" {
		file, err := os.Create(*profile)
		if err == nil {
			err = pprof.StartCPUProfile(file)
		}
		if err != nil {
			return err
		}
		defer pprof.StopCPUProfile()
	}
	ctx, cancel := context.WithTimeout(context.Background(), *timeout)
	defer cancel()
	s, err := systems[os.Args[1]](ctx, os.Args[2], "bench-"+rand.Text())
	if err != nil {
		return err
	}
	value := make([]byte, *size)
	rand.Read(value)
	if err := measure("publish", *count, func() error { return s.publish(ctx, *count, value) }); err != nil {
		return err
	}
	if err := measure("consume", *count, func() error { return s.consume(ctx, *count) }); err != nil {
		return err
	}
	return s.close(ctx)
}

func measure(phase string, count int, work func() error) error {
	runtime.GC() // the garbage of the phase before is not this one's
	began, cpu := time.Now(), cpuSeconds()
	if err := work(); err != nil {
		return fmt.Errorf("%s: %w", phase, err)
	}
	return json.NewEncoder(os.Stdout).Encode(struct {
		System   string  `json:"system"`
		Phase    string  `json:"phase"`
		Messages int     `json:"messages"`
		Seconds  float64 `json:"seconds"`
		CPU      float64 `json:"cpu_s"`
	}{os.Args[1], phase, count, time.Since(began).Seconds(), cpuSeconds() - cpu})
}

func cpuSeconds() float64 {
	var usage syscall.Rusage
	if err := syscall.Getrusage(syscall.RUSAGE_SELF, &usage); err != nil {
		log.Fatal(err)
	}
	return time.Duration(usage.Utime.Nano() + usage.Stime.Nano()).Seconds()
}
