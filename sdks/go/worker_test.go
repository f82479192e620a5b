package geminga_test

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"time"

	geminga "geminga.io/sdks/go"
)

func TestABusyReceiverLeavesTheOtherMessagesToOneThatPolls(t *testing.T) {
	ctx, client := served(t)
	publish(ctx, client, 10, 10)
	must(subscribe(ctx, client, geminga.Settings{Type: geminga.Shared}).Receive(ctx))
	second := subscribe(ctx, client, geminga.Settings{})
	for left, poll := 9, time.Tick(5*time.Millisecond); left > 0; <-poll {
		check(ctx.Err())
		short, cancel := context.WithTimeout(ctx, 100*time.Microsecond)
		if m, err := second.Receive(short); err == nil {
			want(t, m.Attempt, 1)
			left--
		}
		cancel()
	}
}

func TestAWorkerHasActiveSegmentsCumulativeAcksAndSeeks(t *testing.T) {
	ctx, client := served(t)
	publish(ctx, client, 10, 1)
	consumer := subscribe(ctx, client, geminga.Settings{Type: geminga.Failover})
	_, err := consumer.ReceiveBatch(ctx, 0, 0)
	wantError(t, err, geminga.ReasonInvalidRequest)
	batch := must(consumer.ReceiveBatch(ctx, 6, time.Hour))
	want(t, fmt.Sprint(consumer.ActiveSegments()), "[0]")
	check(batch[4].AcceptUpTo(ctx))
	want(t, backlog(ctx, client), 5)
	want(t, len(must(consumer.ReceiveBatch(ctx, 4, time.Hour))), 4)
	must(client.Seek(ctx, "t", "s", geminga.Earliest()))
	want(t, must(consumer.Receive(ctx)).ID.Offset, 0)
	wantError(t, batch[5].Accept(ctx), geminga.ErrNotHeld)
}

func TestAFailedBatchComesAgainInOrderWithAndWithoutPrefetch(t *testing.T) {
	ctx, client := served(t)
	publish(ctx, client, 100, 1)
	for _, kind := range []geminga.SubscriptionType{geminga.Exclusive, geminga.KeyShared} {
		for _, window := range []int{0, 1000} {
			consumer := must(client.Consumer(ctx, "t", fmt.Sprintf("s%d-%d", kind, window), &geminga.ConsumerOptions{
				Start: geminga.StartEarliest, Settings: geminga.Settings{Type: kind}, WindowMessages: window,
			}))
			running, stop := context.WithCancel(ctx)
			calls, next := 0, uint64(0)
			check(consumer.RunBatches(running, 8, 20*time.Millisecond, func(_ context.Context, batch []*geminga.Received) error {
				defer clear(batch)
				if calls++; calls == 5 {
					return errors.New("on purpose")
				}
				for _, m := range batch {
					want(t, m.ID.Offset, next)
					if next++; next == 100 {
						stop()
					}
				}
				return nil
			}, nil))
			stop()
			want(t, next, 100)
		}
	}
}

func TestScatteredMessagesOfABatchArriveWithTheirOwnValuesAndTimes(t *testing.T) {
	ctx, client := served(t)
	now := time.Now().Truncate(time.Second)
	message := func(n uint64) geminga.Message {
		m := geminga.Message{Value: fmt.Appendf(nil, "%0100d", n), DeliverAt: now.Add(time.Hour)}
		if n%7 == 0 {
			m.DeliverAt = now.Add(-time.Duration(n) * time.Second)
		}
		return m
	}
	for _, compression := range []geminga.Compression{geminga.Uncompressed, geminga.Zstd} {
		topic := must(client.Admin().CreateTopic(ctx, fmt.Sprint("t", int(compression)), 1)).Name
		producer := must(client.Producer(ctx, topic, &geminga.ProducerOptions{Compression: compression}))
		for n := range uint64(350) {
			must(producer.SendAsync(ctx, message(n)))
		}
		check(producer.Flush(ctx))
		for _, window := range []int{0, 100} {
			consumer := must(client.Consumer(ctx, topic, fmt.Sprint("s", window), &geminga.ConsumerOptions{
				Start: geminga.StartEarliest, Settings: geminga.Settings{Type: geminga.Shared}, WindowMessages: window,
			}))
			for range 50 {
				m := must(consumer.Receive(ctx))
				sent := message(m.ID.Offset)
				want(t, string(m.Value), string(sent.Value))
				want(t, m.DeliverAt.UnixMilli(), sent.DeliverAt.UnixMilli())
				check(m.Accept(ctx))
			}
		}
	}
}

func TestARestartOfTheServerKeepsTheMessagesInWork(t *testing.T) {
	t.Parallel()
	s := startServer(t)
	ctx, client := connect(t, s.address, nil)
	publish(ctx, client, 2, 2)
	consumer := subscribe(ctx, client, geminga.Settings{Type: geminga.Shared})
	batch := must(consumer.ReceiveBatch(ctx, 2, time.Hour))
	s.kill()
	accepted := batch[0].AcceptAsync()
	s.start()
	wantError(t, errors.Join(accepted.Wait(ctx), batch[1].Extend(ctx, 0), batch[1].Accept(ctx)), nil)
	want(t, backlog(ctx, client), 0)
}
