// The Kafka side of the conformance rows and of the cluster tests: franz-go unmodified, driven by commands in lines of JSON.
//
// The arguments are the seeds. Each line of standard input is an order, and is answered by one line, {"ok": ...} or
// {"error": "..."}, before the next is read. The driver waits as long as it takes: the tests set the timeouts.
package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log"
	"os"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// An order has the fields that its op needs.
type order struct {
	Op        string          `json:"op"`
	Key       int16           `json:"key"`
	Body      json.RawMessage `json:"body"`
	Topic     string          `json:"topic"`
	Partition int32           `json:"partition"`
	Offset    int64           `json:"offset"`
	End       int64           `json:"end"`
	Codec     string          `json:"codec"`
	Records   []record        `json:"records"`
	Member    string          `json:"member"`
	Group     string          `json:"group"`
	KIP848    bool            `json:"kip848"`
	Commits   bool            `json:"commits"`
	KIP890    bool            `json:"kip890"`
	Input     string          `json:"input"`
}

type driver struct {
	seeds   []string
	admin   *kgo.Client
	members map[string]*member
	flow    *flow
	holder  *holder
}

func (d *driver) client(more ...kgo.Opt) (*kgo.Client, error) {
	return kgo.NewClient(d.options(more...)...)
}

// options are the library's defaults, except that a client tries again sooner and more often.
func (d *driver) options(more ...kgo.Opt) []kgo.Opt {
	options := []kgo.Opt{
		kgo.SeedBrokers(d.seeds...),
		kgo.MetadataMinAge(100 * time.Millisecond),
		kgo.RetryBackoffFn(func(int) time.Duration { return 100 * time.Millisecond }),
		kgo.UnknownTopicRetries(-1),
		// A broker that is killed, or a balancer without one, closes a new connection: by default that is taken for missing TLS.
		kgo.AlwaysRetryEOF(),
		kgo.FetchMaxWait(500 * time.Millisecond),
	}
	if os.Getenv("KAFKA_CLIENT_LOG") != "" {
		now := func() string { return time.Now().Format("15:04:05.000 ") }
		options = append(options, kgo.WithLogger(kgo.BasicLogger(os.Stderr, kgo.LogLevelInfo, now)))
	}
	return append(options, more...)
}

// request sends any request, with the field names of kmsg, to the broker that the library chooses for it.
func (d *driver) request(ctx context.Context, o order) (kmsg.Response, error) {
	request := kmsg.RequestForKey(o.Key)
	if request == nil {
		return nil, fmt.Errorf("no request has the key %d", o.Key)
	}
	if err := json.Unmarshal(o.Body, request); err != nil {
		return nil, err
	}
	return d.admin.Request(ctx, request)
}

func (d *driver) obey(ctx context.Context, o order) (any, error) {
	member := d.members[o.Member]
	switch {
	case o.Op == "request":
		return d.request(ctx, o)
	case o.Op == "produce":
		return d.produce(ctx, o)
	case o.Op == "read":
		return d.read(ctx, o)
	case o.Op == "join":
		return nil, d.join(ctx, o)
	case o.Op == "seen" && member != nil:
		return member.report(), nil
	case o.Op == "commit" && member != nil:
		return nil, member.commit(ctx, o)
	case o.Op == "leave" && member != nil:
		delete(d.members, o.Member)
		return nil, member.leave(ctx)
	case o.Op == "flow":
		return nil, d.startFlow(ctx, o)
	case o.Op == "acknowledged" && d.flow != nil:
		return d.flow.acknowledged()
	case o.Op == "pause" && d.flow != nil:
		return d.flow.pause(ctx)
	case o.Op == "hold":
		return nil, d.hold(o)
	case o.Op == "poll" && d.holder != nil:
		return d.holder.poll(ctx)
	case o.Op == "begin" && d.holder != nil:
		return nil, d.holder.client.BeginTransaction()
	case o.Op == "send" && d.holder != nil:
		return nil, d.holder.send(ctx, o)
	case o.Op == "end" && d.holder != nil:
		return d.holder.end(ctx, o)
	}
	return nil, fmt.Errorf("%q is no order, or not now", o.Op)
}

func main() {
	if len(os.Args) < 2 {
		log.Fatal("usage: driver HOST:PORT...")
	}
	d := driver{seeds: os.Args[1:], members: map[string]*member{}}
	var err error
	if d.admin, err = d.client(); err != nil {
		log.Fatal(err)
	}
	orders, answers := json.NewDecoder(os.Stdin), json.NewEncoder(os.Stdout)
	orders.DisallowUnknownFields()
	for {
		var o order
		if err := orders.Decode(&o); errors.Is(err, io.EOF) {
			return
		} else if err != nil {
			log.Fatal(err)
		}
		result, err := d.obey(context.Background(), o)
		answer := map[string]any{"ok": result}
		if err != nil {
			answer = map[string]any{"error": err.Error()}
		}
		if err := answers.Encode(answer); err != nil {
			log.Fatal(err)
		}
	}
}
