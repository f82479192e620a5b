package main

import (
	"bufio"
	"context"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"os"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
)

// load is a workload of franz-go on many partitions, or one of native.go. It consists of steps, of which the first ones are not counted.
type load struct {
	address, topic, zone           string
	first, partitions, groups      int
	size, batch, rate, lead, steps int
	fetchMiB, consumerCount, zones int
	spread, linger                 time.Duration
	keyless, commits, deletes      bool
}

// A workload prepares itself, and returns the function that takes a number of steps.
type workload func(*traffic, context.Context) (func(steps int) error, error)

var workloads = map[string]workload{
	"steady": (*traffic).steady, "single": (*traffic).single, "fill": (*traffic).fill, "drain": (*traffic).drain,
	"delayed": (*traffic).delayed, "compressed": (*traffic).compressed, "waiting": (*traffic).waiting, "zones": (*traffic).fromZones,
	"commit":   func(t *traffic, ctx context.Context) (func(int) error, error) { return t.commit(ctx, 1) },
	"recommit": func(t *traffic, ctx context.Context) (func(int) error, error) { return t.commit(ctx, 0) },
}

// runLoad prints a line before and after the counted steps. Each time it waits for a line or the end of its input, with its
// connections open, so that the caller can read the servers' counters.
func runLoad(args []string) error {
	var l load
	flags := flag.NewFlagSet("load", flag.ExitOnError)
	flags.IntVar(&l.partitions, "partitions", 100, "partitions of the topic; drain reads this many")
	flags.IntVar(&l.first, "first", 0, "the first partition that drain reads")
	flags.IntVar(&l.fetchMiB, "fetch-mib", 1, "the most that drain fetches of a partition at a time; 1 is franz-go's default")
	flags.DurationVar(&l.spread, "spread", 0, "the time over which drain spreads its messages")
	flags.BoolVar(&l.keyless, "keyless", false, "steady and single send no keys")
	flags.BoolVar(&l.deletes, "delete", false, "delete the topic that franz-go wrote at the end")
	flags.IntVar(&l.consumerCount, "consumers", 1, "consumers of compressed and waiting")
	flags.IntVar(&l.groups, "groups", 0, "consumer groups")
	flags.StringVar(&l.zone, "zone", "", "the consumers' zone")
	flags.IntVar(&l.zones, "zones", 0, "the zones over which clients are spread")
	flags.DurationVar(&l.linger, "linger", time.Millisecond, "the linger of the workload zones")
	flags.BoolVar(&l.commits, "commits", false, "the groups commit every 5 s")
	flags.IntVar(&l.size, "size", 1024, "bytes of a message")
	flags.IntVar(&l.batch, "batch", 1, "messages in a step of single, and for each partition in a step of fill")
	flags.IntVar(&l.rate, "rate", 1000, "steps a second of steady, zones and delayed")
	flags.IntVar(&l.lead, "lead", 0, "steps that are not counted")
	flags.IntVar(&l.steps, "steps", 1, "counted steps")
	if len(args) < 3 || workloads[args[0]] == nil || flags.Parse(args[3:]) != nil || l.size < stampBytes || min(l.partitions, l.rate, l.steps) < 1 {
		return errors.New("usage: bench load steady|zones|single|fill|drain|commit|recommit|delayed|compressed|waiting ADDRESS TOPIC [FLAG]...")
	}
	l.address, l.topic = args[1], args[2]
	limited, stop := context.WithTimeout(context.Background(), 5*time.Minute+time.Duration((l.lead+l.steps)/l.rate)*time.Second)
	defer stop()
	ctx, fail := context.WithCancelCause(limited)
	defer fail(nil)
	err := newTraffic(l, fail).run(ctx, workloads[args[0]])
	return errors.Join(context.Cause(ctx), err)
}

func (t *traffic) run(ctx context.Context, prepare workload) error {
	take, err := prepare(t, ctx)
	if err == nil && t.lead > 0 {
		err = take(t.lead)
	}
	if err != nil {
		return err
	}
	t.takeDelays()
	t.takeReceipts()
	caller := bufio.NewScanner(os.Stdin)
	fmt.Println("ready")
	caller.Scan()
	began := time.Now()
	if err := take(t.steps); err != nil {
		return err
	}
	seconds := time.Since(began).Seconds()
	report := percentiles(t.takeDelays())
	report["seconds"], report["publishP99"] = seconds, percentiles(t.takeReceipts())["p99"]
	if err := json.NewEncoder(os.Stdout).Encode(report); err != nil {
		return err
	}
	caller.Scan()
	return t.leave(ctx)
}

// percentiles are in milliseconds. It sorts the delays.
func percentiles(delays []time.Duration) map[string]float64 {
	found := make(map[string]float64)
	slices.Sort(delays)
	for name, thousandths := range map[string]int{"p50": 500, "p99": 990, "p999": 999} {
		if len(delays) > 0 {
			found[name] = float64(delays[(len(delays)-1)*thousandths/1000]) / float64(time.Millisecond)
		}
	}
	return found
}

// steady sends messages at a fixed rate.
func (t *traffic) steady(ctx context.Context) (func(int) error, error) {
	return func(steps int) error {
		began := time.Now()
		for step := range steps {
			due := began.Add(time.Second * time.Duration(step) / time.Duration(t.rate))
			time.Sleep(time.Until(due))
			t.sendNext(ctx, due)
		}
		return t.finish(ctx)
	}, t.open(ctx, kgo.ProducerLinger(time.Millisecond))
}

// single sends the messages of a step when every group has those before them.
func (t *traffic) single(ctx context.Context) (func(int) error, error) {
	return repeated(func() error {
		for range t.batch {
			t.sendNext(ctx, time.Now())
		}
		return t.finish(ctx)
	}), t.open(ctx, kgo.ManualFlushing())
}

// fill stores a batch on every partition in each step.
func (t *traffic) fill(ctx context.Context) (func(int) error, error) {
	return repeated(func() error {
		_, err := t.sendToAll(ctx, t.batch)
		return err
	}), t.open(ctx, kgo.ManualFlushing())
}

// drain reads partitions from their start, without a group. A step is a message.
func (t *traffic) drain(ctx context.Context) (func(int) error, error) {
	starts := make(map[int32]kgo.Offset)
	for n := range t.partitions {
		starts[int32(t.first+n)] = kgo.NewOffset().AtStart()
	}
	return func(messages int) error {
		client, err := t.connect(kgo.ConsumePartitions(map[string]map[int32]kgo.Offset{t.topic: starts}),
			kgo.FetchMaxPartitionBytes(int32(t.fetchMiB)<<20))
		for began, seen := time.Now(), 0; seen < messages && err == nil; {
			time.Sleep(time.Until(began.Add(t.spread / time.Duration(messages) * time.Duration(seen))))
			fetches := client.PollFetches(ctx)
			seen, err = seen+fetches.NumRecords(), fetches.Err()
		}
		return err
	}, nil
}

// commit has a group's member commit all partitions in each step, each time so many messages further.
func (t *traffic) commit(ctx context.Context, further int) (func(int) error, error) {
	t.groups = 1
	if err := t.open(ctx, kgo.ManualFlushing()); err != nil {
		return nil, err
	}
	records, err := t.sendToAll(ctx, 1+further*(t.lead+t.steps))
	return repeated(func() error {
		began := time.Now()
		records = records[further*t.partitions:]
		err := t.consumers[0].CommitRecords(ctx, records[:t.partitions]...)
		t.noteDelays(time.Since(began))
		return err
	}), err
}

func repeated(step func() error) func(int) error {
	return func(steps int) (err error) {
		for ; steps > 0 && err == nil; steps-- {
			err = step()
		}
		return err
	}
}
