// The steps of test_transactions.py with Go's clients. Arguments: franz-go or sarama, the bootstrap address and the topic.
// With follow- before its name, a client prints the offsets and values of a partition until it is killed.
package main

import (
	"context"
	"fmt"
	"os"
	"slices"
	"strings"

	"github.com/IBM/sarama"
	"github.com/twmb/franz-go/pkg/kgo"
)

func main() {
	map[string]func(string, string){
		"franz-go": withFranz, "sarama": withSarama, "follow-franz-go": followFranz, "follow-sarama": followSarama,
	}[os.Args[1]](os.Args[2], os.Args[3])
}

func check(err error) {
	if err != nil {
		panic(err)
	}
}

func must[T any](value T, err error) T {
	check(err)
	return value
}

func withFranz(address, topic string) {
	ctx := context.Background()
	with := func(more ...kgo.Opt) []kgo.Opt {
		return append(more, kgo.SeedBrokers(address), kgo.DefaultProduceTopic(topic))
	}
	readUntil := func(poll func(context.Context) kgo.Fetches, last string) (values []string) {
		for !slices.Contains(values, last) {
			fetches := poll(ctx)
			check(fetches.Err())
			fetches.EachRecord(func(record *kgo.Record) { values = append(values, string(record.Value)) })
		}
		return values
	}
	begin := func(client *kgo.Client, value string) {
		check(client.BeginTransaction())
		check(client.ProduceSync(ctx, kgo.StringRecord(value)).FirstErr())
	}

	// A session commits the offsets of the records that it has polled.
	member := must(kgo.NewGroupTransactSession(with(
		kgo.TransactionalID(topic), kgo.ConsumerGroup(topic), kgo.ConsumeTopics(topic), kgo.FetchIsolationLevel(kgo.ReadCommitted()),
	)...))
	transact := func(value string, end kgo.TransactionEndTry) bool {
		check(member.Begin())
		check(member.ProduceSync(ctx, kgo.StringRecord(value)).FirstErr())
		return must(member.End(ctx, end))
	}
	transact("first", kgo.TryCommit)
	readUntil(member.PollFetches, "first")
	transact("second", kgo.TryCommit)
	readUntil(member.PollFetches, "second")
	transact("aborted", kgo.TryAbort)
	member.Close()

	old, successor := must(kgo.NewClient(with(kgo.TransactionalID(topic))...)), must(kgo.NewClient(with(kgo.TransactionalID(topic))...))
	begin(old, "zombie")
	begin(successor, "last")
	fmt.Println("fenced:", old.EndTransaction(ctx, kgo.TryCommit))
	check(successor.EndTransaction(ctx, kgo.TryCommit))

	for name, level := range map[string]kgo.IsolationLevel{"read_committed": kgo.ReadCommitted(), "read_uncommitted": kgo.ReadUncommitted()} {
		reader := must(kgo.NewClient(with(kgo.ConsumeTopics(topic), kgo.FetchIsolationLevel(level))...))
		fmt.Println(name+":", strings.Join(readUntil(reader.PollFetches, "last"), " "))
	}
}

func withSarama(address, topic string) {
	producer := func() sarama.SyncProducer {
		config := sarama.NewConfig()
		config.Version = sarama.V3_0_0_0
		config.Net.MaxOpenRequests = 1
		config.Producer.Idempotent, config.Producer.Return.Successes = true, true
		config.Producer.RequiredAcks = sarama.WaitForAll
		config.Producer.Transaction.ID = topic
		return must(sarama.NewSyncProducer([]string{address}, config))
	}
	begin := func(producer sarama.SyncProducer, value string, offsets ...int64) {
		check(producer.BeginTxn())
		_, _, err := producer.SendMessage(&sarama.ProducerMessage{Topic: topic, Value: sarama.StringEncoder(value)})
		check(err)
		for _, offset := range offsets {
			check(producer.AddOffsetsToTxn(map[string][]*sarama.PartitionOffsetMetadata{topic: {{Offset: offset}}}, topic))
		}
	}

	old := producer()
	begin(old, "first")
	check(old.CommitTxn())
	begin(old, "second", 1)
	check(old.CommitTxn())
	begin(old, "aborted", 2)
	check(old.AbortTxn())
	begin(old, "zombie")
	successor := producer()
	fmt.Println("fenced:", old.CommitTxn())
	begin(successor, "last")
	check(successor.CommitTxn())

	for name, level := range map[string]sarama.IsolationLevel{"read_committed": sarama.ReadCommitted, "read_uncommitted": sarama.ReadUncommitted} {
		config := sarama.NewConfig()
		config.Version, config.Consumer.IsolationLevel = sarama.V3_0_0_0, level
		messages := must(must(sarama.NewConsumer([]string{address}, config)).ConsumePartition(topic, 0, sarama.OffsetOldest)).Messages()
		var values []string
		for !slices.Contains(values, "last") {
			values = append(values, string((<-messages).Value))
		}
		fmt.Println(name+":", strings.Join(values, " "))
	}
}

func followFranz(address, topic string) {
	reader := must(kgo.NewClient(kgo.SeedBrokers(address), kgo.ConsumeTopics(topic)))
	for {
		fetches := reader.PollFetches(context.Background())
		check(fetches.Err())
		fetches.EachRecord(func(record *kgo.Record) { fmt.Println(record.Offset, string(record.Value)) })
	}
}

func followSarama(address, topic string) {
	for message := range must(must(sarama.NewConsumer([]string{address}, nil)).ConsumePartition(topic, 0, sarama.OffsetOldest)).Messages() {
		fmt.Println(message.Offset, string(message.Value))
	}
}
