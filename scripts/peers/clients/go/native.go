package main

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"math/rand/v2"
	"time"

	geminga "geminga.io/sdks/go"
)

// The workloads of this file use the SDK on a new topic of one segment, and take no uncounted steps.

// delayed publishes all messages beforehand, in random order of their due times. A step is the delivery of one.
func (t *traffic) delayed(ctx context.Context) (func(int) error, error) {
	s, err := subscribe(ctx, t.address, t.topic, geminga.Settings{Type: geminga.Shared})
	if err != nil {
		return nil, err
	}
	first := time.Now().Add(5*time.Second + time.Duration(t.steps)*time.Second/50_000).Truncate(time.Millisecond)
	waits := shuffledWaits(t.steps, t.rate)
	err = s.publishEach(ctx, nil, t.steps, func(n int) geminga.Message {
		due := first.Add(waits[n])
		return geminga.Message{Value: binary.LittleEndian.AppendUint64(nil, uint64(due.UnixNano())), DeliverAt: due}
	})
	if err != nil {
		return nil, err
	}
	consumer, err := s.client.Consumer(ctx, t.topic, "bench", &geminga.ConsumerOptions{WindowMessages: 10_000})
	if err != nil {
		return nil, err
	}
	// The caller needs a moment to read its counters.
	spare := time.Until(first) - 2*time.Second
	if spare < 0 {
		return nil, errors.New("publishing lasted until the first message was nearly due")
	}
	time.Sleep(spare)
	return func(steps int) error {
		late := make([]time.Duration, steps)
		var last geminga.Settling
		for n := range late {
			m, err := consumer.Receive(ctx)
			if err != nil {
				return err
			}
			late[n] = time.Since(dueTime(m.Value))
			last = m.AcceptAsync()
		}
		t.noteDelays(late...)
		return last.Wait(ctx)
	}, nil
}

// shuffledWaits spaces count times evenly at this rate, in whole milliseconds as a broker keeps them.
func shuffledWaits(count, rate int) []time.Duration {
	waits := make([]time.Duration, count)
	for n, place := range rand.New(rand.NewPCG(1, 1)).Perm(count) {
		waits[n] = time.Duration(place*1000/rate) * time.Millisecond
	}
	return waits
}

// compressed sends zstd batches to the prefetching consumers of a key-shared subscription. A step is a message with a new key.
func (t *traffic) compressed(ctx context.Context) (func(int) error, error) {
	s, err := subscribe(ctx, t.address, t.topic, geminga.Settings{Type: geminga.KeyShared})
	for n := 0; n < t.consumerCount && err == nil; n++ {
		err = t.acceptAll(ctx, s.client, "bench", geminga.ConsumerOptions{WindowMessages: 1000})
	}
	return func(steps int) error {
		t.owed.Add(int64(steps))
		err := s.publishEach(ctx, &geminga.ProducerOptions{Compression: geminga.Zstd}, steps, func(n int) geminga.Message {
			value := make([]byte, t.size)
			t.noise.Read(value[:t.size/2])
			return geminga.Message{Key: fmt.Append(nil, n), Value: value}
		})
		if err != nil {
			return err
		}
		return t.awaitDeliveries(ctx)
	}, err
}

// waiting has workers that got one job, each on a subscription of its own, and get no other. A step is a second.
func (t *traffic) waiting(ctx context.Context) (func(int) error, error) {
	shared := geminga.Settings{Type: geminga.Shared}
	s, err := subscribe(ctx, t.address, t.topic, shared)
	for n := 0; n < t.consumerCount && err == nil; n++ {
		err = t.acceptAll(ctx, s.client, fmt.Sprint("worker-", n), geminga.ConsumerOptions{Start: geminga.StartEarliest, Settings: shared})
	}
	if err == nil {
		t.owed.Add(int64(t.consumerCount))
		err = s.publish(ctx, 1, make([]byte, t.size))
	}
	if err == nil {
		err = t.awaitDeliveries(ctx)
	}
	if err != nil {
		return nil, err
	}
	time.Sleep(3 * time.Second) // the accepts are stored meanwhile
	return repeated(func() error {
		time.Sleep(time.Second)
		return nil
	}), nil
}

// acceptAll opens a consumer that accepts messages until the load ends.
func (t *traffic) acceptAll(ctx context.Context, client *geminga.Client, subscription string, options geminga.ConsumerOptions) error {
	consumer, err := client.Consumer(ctx, t.topic, subscription, &options)
	if err != nil {
		return err
	}
	go func() {
		for m, err := range consumer.Messages(ctx) {
			if err != nil {
				t.fail(err)
				return
			}
			m.AcceptAsync()
			t.noteDeliveries(1)
		}
	}()
	return nil
}
