package main

import (
	"context"
	"errors"
	"sync/atomic"

	geminga "geminga.io/sdks/go"
)

// unanswered is how many answers the bench keeps to look at later; more than the SDK's own bounds let be in flight.
const unanswered = 1 << 16

// gemingaSystem has the SDK's defaults, and accepts each message by itself.
type gemingaSystem struct {
	client *geminga.Client
	topic  string
}

func openGeminga(ctx context.Context, address, topic string) (system, error) {
	return subscribe(ctx, address, topic, geminga.Settings{})
}

func subscribe(ctx context.Context, address, topic string, settings geminga.Settings) (gemingaSystem, error) {
	client, err := geminga.NewClient(address, nil)
	if err == nil {
		_, err = client.Admin().CreateTopic(ctx, topic, 1)
	}
	if err == nil {
		_, err = client.Admin().CreateSubscription(ctx, topic, "bench", geminga.StartEarliest, settings)
	}
	return gemingaSystem{client, topic}, err
}

// pipeline begins count things, and waits for each when it has begun depth more.
func pipeline[T any](count, depth int, begin func() (T, error), wait func(T) error) (err error) {
	ring := make([]T, min(count, depth))
	for i := 0; i < count+len(ring) && err == nil; i++ {
		if i >= len(ring) {
			err = wait(ring[i%len(ring)])
		}
		if i < count && err == nil {
			ring[i%len(ring)], err = begin()
		}
	}
	return err
}

func (s gemingaSystem) publish(ctx context.Context, count int, value []byte) error {
	return s.publishEach(ctx, nil, count, func(int) geminga.Message { return geminga.Message{Value: value} })
}

func (s gemingaSystem) publishEach(ctx context.Context, options *geminga.ProducerOptions, count int, message func(int) geminga.Message) error {
	producer, err := s.client.Producer(ctx, s.topic, options)
	if err != nil {
		return err
	}
	sent := 0
	send := func() (geminga.Pending, error) {
		sent++
		return producer.SendAsync(ctx, message(sent-1))
	}
	return pipeline(count, unanswered, send, func(p geminga.Pending) error {
		_, err := p.Wait(ctx)
		return err
	})
}

func (s gemingaSystem) consume(ctx context.Context, count int) error {
	consumer, err := s.client.Consumer(ctx, s.topic, "bench", nil)
	if err != nil {
		return err
	}
	accept := func() (geminga.Settling, error) {
		m, err := consumer.Receive(ctx)
		if err != nil {
			return geminga.Settling{}, err
		}
		return m.AcceptAsync(), nil
	}
	return pipeline(count, unanswered, accept, func(s geminga.Settling) error { return s.Wait(ctx) })
}

func (s gemingaSystem) close(ctx context.Context) error {
	return errors.Join(s.client.Admin().DeleteTopic(ctx, s.topic), s.client.Close(ctx))
}

// workerSystem consumes a shared subscription with the handler pool.
type workerSystem struct{ gemingaSystem }

func openWorker(ctx context.Context, address, topic string) (system, error) {
	s, err := subscribe(ctx, address, topic, geminga.Settings{Type: geminga.Shared})
	return workerSystem{s}, err
}

func (s workerSystem) consume(ctx context.Context, count int) error {
	consumer, err := s.client.Consumer(ctx, s.topic, "bench", nil)
	if err != nil {
		return err
	}
	running, stop := context.WithCancel(ctx)
	defer stop()
	var handled atomic.Int64
	err = consumer.Run(running, func(context.Context, *geminga.Received) error {
		if handled.Add(1) == int64(count) {
			stop()
		}
		return nil
	}, &geminga.RunOptions{Concurrency: 16})
	return errors.Join(err, ctx.Err(), consumer.Close(ctx))
}
