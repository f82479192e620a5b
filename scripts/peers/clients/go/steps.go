package main

import (
	"context"
	"crypto/rand"
	"errors"
	"flag"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	geminga "geminga.io/sdks/go"
)

// step writes a topic of one partition, or reads it from its start, so that the clients of one protocol can read what those of the other wrote.
type step struct {
	address, topic string
	count, size    int
	lz4            bool
}

// The first two are franz-go's, the others the SDK's.
var steps = map[string]func(step, context.Context) error{
	"produce": step.produce, "fetch": step.fetch, "publish": step.publish, "read": step.read,
}

func runStep(name string, args []string) error {
	var s step
	flags := flag.NewFlagSet(name, flag.ExitOnError)
	flags.IntVar(&s.count, "count", 100_000, "messages")
	flags.IntVar(&s.size, "size", 1024, "bytes of a message")
	flags.BoolVar(&s.lz4, "lz4", false, "compress what is written")
	if len(args) < 2 || flags.Parse(args[2:]) != nil || s.count < 1 || s.size < 0 {
		return errors.New("usage: bench produce|fetch|publish|read ADDRESS TOPIC --count N --size BYTES [--lz4]")
	}
	s.address, s.topic = args[0], args[1]
	ctx, cancel := context.WithTimeout(context.Background(), 10*time.Minute)
	defer cancel()
	return steps[name](s, ctx)
}

// values are half random and half zero, and repeat beyond the reach of lz4, which so halves them.
func (s step) values() func() []byte {
	pool := make([][]byte, 1024)
	for i := range pool {
		pool[i] = make([]byte, s.size)
		rand.Read(pool[i][:s.size/2])
	}
	next := 0
	return func() []byte {
		next++
		return pool[next%len(pool)]
	}
}

func (s step) produce(ctx context.Context) error {
	codec := kgo.NoCompression()
	if s.lz4 {
		codec = kgo.Lz4Compression()
	}
	client, err := kgo.NewClient(kgo.SeedBrokers(s.address), kgo.DefaultProduceTopic(s.topic), kgo.RequiredAcks(kgo.AllISRAcks()),
		kgo.ProducerBatchCompression(codec), kgo.MaxBufferedRecords(unanswered), kgo.MetadataMinAge(100*time.Millisecond))
	if err != nil {
		return err
	}
	defer client.Close()
	request := kmsg.NewPtrCreateTopicsRequest()
	request.Topics = []kmsg.CreateTopicsRequestTopic{{Topic: s.topic, NumPartitions: 1, ReplicationFactor: -1}}
	reply, err := request.RequestWith(ctx, client)
	if err == nil {
		err = kerr.ErrorForCode(reply.Topics[0].ErrorCode)
	}
	if err != nil {
		return err
	}
	// One record before the clock runs: then the partition has its leader, and the producer its id.
	value := s.values()
	if err := client.ProduceSync(ctx, kgo.SliceRecord(value())).FirstErr(); err != nil {
		return err
	}
	var failed atomic.Pointer[error]
	done := func(_ *kgo.Record, err error) {
		if err != nil {
			failed.Store(new(err))
		}
	}
	return measure("produce", s.count, func() error {
		for range s.count {
			client.Produce(ctx, kgo.SliceRecord(value()), done)
		}
		if err := client.Flush(ctx); err != nil || failed.Load() == nil {
			return err
		}
		return *failed.Load()
	})
}

func (s step) fetch(ctx context.Context) error {
	return measure("fetch", s.count, func() error {
		client, err := kgo.NewClient(kgo.SeedBrokers(s.address), kgo.ConsumeTopics(s.topic), kgo.FetchMaxPartitionBytes(8<<20))
		if err != nil {
			return err
		}
		defer client.Close()
		for seen := 0; seen < s.count; {
			fetches := client.PollFetches(ctx)
			if err := fetches.Err(); err != nil {
				return err
			}
			seen += fetches.NumRecords()
		}
		return nil
	})
}

func (s step) publish(ctx context.Context) error {
	// Its subscription holds the messages.
	opened, err := openGeminga(ctx, s.address, s.topic)
	if err != nil {
		return err
	}
	client := opened.(gemingaSystem).client
	defer client.Close(ctx)
	var options geminga.ProducerOptions
	if s.lz4 {
		options.Compression = geminga.LZ4
	}
	producer, err := client.Producer(ctx, s.topic, &options)
	if err != nil {
		return err
	}
	value := s.values()
	send := func() (geminga.Pending, error) { return producer.SendAsync(ctx, geminga.Message{Value: value()}) }
	return measure("publish", s.count, func() error {
		return pipeline(s.count, unanswered, send, func(p geminga.Pending) error {
			_, err := p.Wait(ctx)
			return err
		})
	})
}

func (s step) read(ctx context.Context) error {
	client, err := geminga.NewClient(s.address, nil)
	if err != nil {
		return err
	}
	defer client.Close(ctx)
	return measure("read", s.count, func() error {
		reader, err := client.Reader(ctx, s.topic, nil)
		for seen := 0; seen < s.count && err == nil; seen++ {
			_, err = reader.Receive(ctx)
		}
		return err
	})
}
