package geminga_test

import (
	"runtime"
	"testing"
	"time"

	geminga "geminga.io/sdks/go"
)

// The test is not parallel, because it counts the allocations of the whole process.
func TestAMessageOfABatchHasNoAllocationOfItsOwnAndIsAllocatedOnce(t *testing.T) {
	const count, size = 20_000, 1000
	ctx, client := connect(t, startServer(t).address, nil)
	check(subscribe(ctx, client, geminga.Settings{}).Close(ctx)) // the subscription stays, and holds the messages
	cost := func(what string, allocationsMax, copiesMax float64, work func()) {
		var before, after runtime.MemStats
		runtime.ReadMemStats(&before)
		work()
		runtime.ReadMemStats(&after)
		allocations, copies := float64(after.Mallocs-before.Mallocs)/count, float64(after.TotalAlloc-before.TotalAlloc)/count/size
		t.Logf("%s: %.2f allocations and %.2f times its size for a message", what, allocations, copies)
		if allocations > allocationsMax || copies > copiesMax {
			t.Errorf("%s: the limits are %v and %v", what, allocationsMax, copiesMax)
		}
	}

	producer, value := must(client.Producer(ctx, "t", &geminga.ProducerOptions{MemoryBytes: 1 << 20, Linger: time.Minute})), make([]byte, size)
	cost("publish", 1, 1.5, func() {
		for range count {
			must(producer.SendAsync(ctx, geminga.Message{Value: value}))
		}
		check(producer.Close(ctx))
	})
	cost("consume", 1, 2.5, func() {
		consumer := subscribe(ctx, client, geminga.Settings{})
		for range count {
			must(consumer.Receive(ctx)).AcceptAsync()
		}
		check(consumer.Close(ctx))
	})
	want(t, backlog(ctx, client), 0)
}
