package main

import (
	"cmp"
	"context"
	"log"
	"log/slog"
	"os"
	"runtime"
	"sync"

	geminga "geminga.io/sdks/go"
)

var ctx = context.Background()

type driver struct {
	// turns has, for each producer and source, the end of its last request's turn. Only the reader of the lines uses it.
	turns map[uint64]chan struct{}

	mu      sync.Mutex
	client  *geminga.Client
	objects map[uint64]any
}

type closer interface{ Close(context.Context) error }

// begin does what must happen in the order of the lines, and returns the rest.
func (d *driver) begin(r *request) func() (object, error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if r.Txn != nil {
		return d.inTransaction(d.objects[*r.Txn].(*geminga.Transaction), r)
	}
	if r.Half != nil {
		producer := d.objects[*r.Half].(*geminga.HalfProducer)
		return func() (object, error) { return useHalf(producer, r) }
	}
	if r.Registry != nil {
		registry, message := d.objects[*r.Registry].(*geminga.Schemas), d.objects[r.Message]
		return func() (object, error) { return useRegistry(registry, message, r) }
	}
	switch r.Op {
	case "connect":
		var err error
		d.client, err = geminga.NewClient(r.Servers, &geminga.Options{
			Token: r.Token, TokenFile: r.TokenFile, CAFile: r.CAFile, CertFile: r.CertFile, KeyFile: r.KeyFile,
			Heartbeat: r.HeartbeatMs.option(), OpenTimeout: r.OpenTimeoutMs.duration(),
			Logger: logger(), Zone: r.Zone,
		})
		return func() (object, error) { return nil, err }
	case "finish":
		d.objects[*r.Job].(*job).result <- r
		delete(d.objects, *r.Job)
		return func() (object, error) { return nil, nil }
	case "cancelled":
		j := d.objects[*r.Job].(*job)
		return func() (object, error) { <-j.cancelled; return nil, nil }
	case "reply":
		m := d.received(r)
		return func() (object, error) {
			taken, err := m.Reply(ctx, r.message())
			return object{"taken": taken}, err
		}
	case "settle":
		wait := d.settle(r)
		return func() (object, error) { return nil, wait(ctx) }
	}
	client, of := d.client, cmp.Or(r.Producer, r.Source, r.Worker, r.Object)
	if of == nil {
		return func() (object, error) { return d.call(client, r) }
	}
	target, before, turn := d.objects[*of], d.turns[*of], make(chan struct{})
	if _, isProducer := target.(*geminga.Producer); r.Op == "close" && !isProducer {
		before = nil // it ends a receive that waits
	}
	d.turns[*of] = turn
	ctx := d.contextOf(r)
	return func() (object, error) {
		if before != nil {
			<-before
		}
		pass := sync.OnceFunc(func() { close(turn) })
		defer pass()
		return d.use(ctx, target, r, pass)
	}
}

// logger is for whoever mends a row: the suite shows all that its drivers write.
func logger() *slog.Logger {
	if os.Getenv("GEMINGA_DRIVER_LOG") == "" {
		return nil
	}
	return slog.New(slog.NewTextHandler(os.Stderr, &slog.HandlerOptions{Level: slog.LevelDebug}))
}

func (d *driver) keep(r *request, made any, err error) (object, error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if err == nil {
		d.objects[r.ID] = made
	}
	return nil, err
}

// use is a request to a producer or a source; pass ends its turn.
func (d *driver) use(ctx context.Context, target any, r *request, pass func()) (object, error) {
	switch r.Op {
	case "send":
		pending, err := target.(*geminga.Producer).SendAsync(ctx, r.message())
		if err != nil || r.Unobserved {
			return nil, err
		}
		pending.Done() // observed before a flush can begin
		pass()
		return showReceipt(pending)
	case "job":
		started, err := target.(*pool).nextJob()
		if _, err := d.keep(r, started, err); err != nil {
			return nil, err
		}
		return started.show(), nil
	case "receive_batch":
		batch, err := target.(*geminga.Consumer).ReceiveBatch(ctx, r.MessagesMax, r.WaitMs.duration())
		_, err = d.keep(r, batch, err)
		return object{"messages": showAll(batch)}, err
	case "flush":
		return nil, target.(*geminga.Producer).Flush(ctx)
	case "close":
		return nil, target.(closer).Close(ctx)
	}
	if reader, isReader := target.(*geminga.Reader); isReader {
		m, err := reader.Receive(ctx)
		if err != nil {
			return nil, err
		}
		return show(m, 0), nil
	}
	m, err := target.(*geminga.Consumer).Receive(ctx)
	if _, err := d.keep(r, m, err); err != nil {
		return nil, err
	}
	return show(&m.Stored, m.Attempt), nil
}

func showReceipt(pending geminga.Pending) (object, error) {
	receipt, err := pending.Wait(ctx)
	shown := object{"segment": receipt.Segment, "offset": nil, "duplicate": receipt.Duplicate}
	if receipt.HasOffset {
		shown["offset"] = receipt.Offset
	}
	return shown, err
}

// inTransaction is begin for a request that names a transaction.
func (d *driver) inTransaction(txn *geminga.Transaction, r *request) func() (object, error) {
	switch r.Op {
	case "send":
		pending, err := txn.Send(d.contextOf(r), d.objects[*r.Producer].(*geminga.Producer), r.message())
		if err != nil {
			return func() (object, error) { return nil, err }
		}
		return func() (object, error) { return showReceipt(pending) }
	case "settle":
		if pulled, isPull := d.objects[r.Message].([]*geminga.Pulled); isPull {
			return func() (object, error) { return nil, txn.AcceptPulled(ctx, pulled[r.Index]) }
		}
		err := txn.Accept(d.received(r))
		return func() (object, error) { return nil, err }
	}
	call := map[string]func(context.Context) error{"flush": txn.Flush, "commit": txn.Commit, "abort": txn.Abort}[r.Op]
	return func() (object, error) { return nil, call(ctx) }
}

func (d *driver) received(r *request) *geminga.Received {
	if batch, isBatch := d.objects[r.Message].([]*geminga.Received); isBatch {
		return batch[r.Index]
	}
	return d.objects[r.Message].(*geminga.Received)
}

func (d *driver) settle(r *request) (wait func(context.Context) error) {
	if pulled, isPull := d.objects[r.Message].([]*geminga.Pulled); isPull {
		return func(ctx context.Context) error { return settlePulled(ctx, pulled[r.Index], r) }
	}
	m := d.received(r)
	if r.Verb != "extend" && d.objects[r.Message] == any(m) {
		delete(d.objects, r.Message)
	}
	switch {
	case r.Verb == "accept":
		return m.AcceptAsync().Wait
	case r.Verb == "accept_up_to":
		return m.AcceptUpToAsync().Wait
	case r.Verb == "release" && r.Reason != "":
		return m.ReleaseWithAsync(r.Reason, r.Ms.option()).Wait
	case r.Verb == "release" && r.Ms == nil:
		return m.ReleaseAsync().Wait
	case r.Verb == "release":
		return m.ReleaseAfterAsync(r.Ms.duration()).Wait
	case r.Verb == "give_back":
		return m.GiveBackAsync(r.Ms.duration()).Wait
	case r.Verb == "reject":
		return m.RejectAsync(r.Reason).Wait
	case r.Verb == "extend":
		return m.ExtendAsync(r.Ms.duration()).Wait
	}
	panic(r.Verb + " is no verb")
}

func settlePulled(ctx context.Context, m *geminga.Pulled, r *request) error {
	switch {
	case r.Verb == "accept":
		return m.Accept(ctx)
	case r.Verb == "release" && r.Reason != "":
		return m.ReleaseWith(ctx, r.Reason, r.Ms.option())
	case r.Verb == "release" && r.Ms == nil:
		return m.Release(ctx)
	case r.Verb == "release":
		return m.ReleaseAfter(ctx, r.Ms.duration())
	case r.Verb == "give_back":
		return m.GiveBack(ctx, r.Ms.duration())
	case r.Verb == "reject":
		return m.Reject(ctx, r.Reason)
	case r.Verb == "extend":
		return m.Extend(ctx, r.Ms.duration())
	}
	panic(r.Verb + " is no verb of a pull")
}

// call is a request to the client.
func (d *driver) call(client *geminga.Client, r *request) (object, error) {
	switch r.Op {
	case "usage":
		return object{"tasks": runtime.NumGoroutine()}, nil
	case "disconnect":
		return nil, client.Close(ctx)
	case "producer":
		producer, err := client.Producer(ctx, r.Topic, &geminga.ProducerOptions{
			Name: r.Name, Compression: map[string]geminga.Compression{"lz4": geminga.LZ4, "zstd": geminga.Zstd}[r.Compression],
			BatchMessagesMax: r.BatchMessagesMax, Linger: r.LingerMs.option(),
			MessageTimeout: r.MessageTimeoutMs.duration(), MemoryBytes: r.MemoryBytes,
		})
		return d.keep(r, producer, err)
	case "half_producer":
		producer, err := client.HalfProducer(ctx, r.Topic, checkByKey, &geminga.HalfProducerOptions{
			CheckAfter: r.CheckAfterMs.duration(), CheckInterval: r.CheckIntervalMs.duration(),
			ChecksMax: r.ChecksMax, CheckTimeout: r.CheckTimeoutMs.duration(),
		})
		return d.keep(r, producer, err)
	case "consumer", "worker":
		consumer, err := client.Consumer(ctx, r.Topic, r.Subscription, &geminga.ConsumerOptions{
			Name: r.Name, Start: r.start(), Settings: r.settings(), Queue: r.Queue.settings(),
			WindowMessages: r.WindowMessages, WindowBytes: r.WindowBytes, ProcessingTimeMax: r.ProcessingTimeMaxMs.option(),
		})
		if err == nil && r.Op == "worker" {
			return d.keep(r, startPool(client, consumer, r), nil)
		}
		return d.keep(r, consumer, err)
	case "transaction":
		txn, err := client.Transaction(ctx, &geminga.TransactionOptions{
			Namespace: r.Namespace, Timeout: r.TimeoutMs.duration(), TransactionalID: r.TransactionalID,
		})
		return d.keep(r, txn, err)
	case "peek":
		peeked, err := client.Peek(ctx, r.Topic, 0, position(r.From), r.MessagesMax)
		if err != nil {
			return nil, err
		}
		messages := []object{}
		for _, m := range peeked.Messages {
			messages = append(messages, show(m, 0))
		}
		return object{"messages": messages, "stable_offset": peeked.StableOffset}, nil
	case "reader":
		reader, err := client.Reader(ctx, r.Topic, &geminga.ReaderOptions{Start: position(r.From), Filter: r.Filter})
		return d.keep(r, reader, err)
	case "pull":
		options := &geminga.PullOptions{MessagesMax: r.MessagesMax, Wait: r.WaitMs.duration(), Lease: r.LeaseMs.duration()}
		pulled, err := client.Pull(ctx, r.Topic, r.Subscription, options)
		messages := []object{}
		for _, m := range pulled {
			messages = append(messages, show(&m.Stored, m.Attempt))
		}
		_, err = d.keep(r, pulled, err)
		return object{"messages": messages}, err
	case "request":
		reply, err := client.Request(ctx, r.Topic, r.message(), r.TimeoutMs.duration())
		if err != nil {
			return nil, err
		}
		return show(&geminga.Stored{Message: *reply}, 0), nil
	case "send_typed", "receive_typed":
		return useTyped(client, r)
	case "schemas":
		return d.keep(r, client.Schemas(r.Namespace), nil)
	case "seek":
		_, err := client.Seek(ctx, r.Topic, r.Subscription, position(r.To))
		return nil, err
	}
	return administer(client.Admin(), r)
}

func administer(admin geminga.Admin, r *request) (_ object, err error) {
	switch r.Op {
	case "create_topic":
		if r.Partitioner == "kafka" {
			_, err = admin.CreateTopicAs(ctx, r.Topic, r.Segments, geminga.PartitionerKafka)
		} else {
			_, err = admin.CreateTopic(ctx, r.Topic, r.Segments)
		}
	case "grow_topic":
		_, err = admin.GrowTopic(ctx, r.Topic, r.Segments)
	case "split_segment":
		_, err = admin.SplitSegment(ctx, r.Topic, r.Segment, nil)
	case "skip_barrier":
		_, err = admin.SkipBarrier(ctx, r.Topic, r.Subscription)
	case "delete_topic":
		err = admin.DeleteTopic(ctx, r.Topic)
	case "create_subscription":
		_, err = admin.CreateSubscriptionWith(ctx, r.Topic, r.Subscription, r.start(), r.settings(), r.Queue.settings())
	case "update_subscription":
		if r.Queue == nil {
			_, err = admin.UpdateSubscription(ctx, r.Topic, r.Subscription, r.settings())
		} else {
			_, err = admin.UpdateSubscriptionWith(ctx, r.Topic, r.Subscription, r.settings(), r.Queue.settings())
		}
	case "purge":
		purged, err := admin.PurgeSubscription(ctx, r.Topic, r.Subscription)
		return object{"messages": purged}, err
	case "list_topics":
		topics, err := admin.ListTopics(ctx, r.Namespace)
		names := []string{}
		for _, topic := range topics {
			names = append(names, topic.Name)
		}
		return object{"topics": names}, err
	case "backlog":
		messages, err := admin.Backlog(ctx, r.Topic, r.Subscription)
		return object{"messages": messages}, err
	default:
		log.Fatalf("%s is no op", r.Op)
	}
	return nil, err
}
