// The Go libraries for Kafka.
package main

import (
	"context"
	"fmt"
	"log"
	"os"
	"time"

	"github.com/IBM/sarama"
	"github.com/segmentio/kafka-go"
	"github.com/twmb/franz-go/pkg/kgo"
)

const pause = 500 * time.Millisecond

var name, address, ctx = os.Args[1], os.Args[2], context.Background()

func main() {
	map[string]func(){"kafka-franz": withFranz, "kafka-go": withKafkaGo, "kafka-sarama": withSarama}[name]()
}

func must[T any](value T, err error) T {
	if err != nil {
		log.Fatal(err)
	}
	return value
}

func got(value []byte) { fmt.Printf("got %s\n", value) }

func run(send func([]byte) error, receive func() error) {
	go func() {
		for {
			if err := receive(); err != nil {
				log.Print(err)
				time.Sleep(pause)
			}
		}
	}()
	for range time.Tick(pause) {
		value := fmt.Append(nil, time.Now().UnixMilli())
		if err := send(value); err != nil {
			log.Print(err)
		} else {
			fmt.Printf("sent %s\n", value)
		}
	}
}

func withFranz() {
	producer := must(kgo.NewClient(kgo.SeedBrokers(address)))
	consumer := must(kgo.NewClient(kgo.SeedBrokers(address), kgo.ConsumerGroup(name), kgo.ConsumeTopics(name)))
	run(func(value []byte) error {
		return producer.ProduceSync(ctx, &kgo.Record{Topic: name, Value: value}).FirstErr()
	}, func() error {
		fetches := consumer.PollFetches(ctx)
		fetches.EachRecord(func(record *kgo.Record) { got(record.Value) })
		return fetches.Err()
	})
}

func withKafkaGo() {
	writer := &kafka.Writer{Addr: kafka.TCP(address), Topic: name, RequiredAcks: kafka.RequireAll}
	reader := kafka.NewReader(kafka.ReaderConfig{Brokers: []string{address}, GroupID: name, Topic: name})
	run(func(value []byte) error {
		return writer.WriteMessages(ctx, kafka.Message{Value: value})
	}, func() error {
		message, err := reader.FetchMessage(ctx)
		if err != nil {
			return err
		}
		got(message.Value)
		return reader.CommitMessages(ctx, message)
	})
}

func withSarama() {
	config := sarama.NewConfig()
	config.Producer.Return.Successes, config.Consumer.Offsets.Initial = true, sarama.OffsetOldest
	producer := must(sarama.NewSyncProducer([]string{address}, config))
	group := must(sarama.NewConsumerGroup([]string{address}, name, config))
	run(func(value []byte) error {
		_, _, err := producer.SendMessage(&sarama.ProducerMessage{Topic: name, Value: sarama.ByteEncoder(value)})
		return err
	}, func() error { return group.Consume(ctx, []string{name}, handler{}) })
}

type handler struct{}

func (handler) Setup(sarama.ConsumerGroupSession) error   { return nil }
func (handler) Cleanup(sarama.ConsumerGroupSession) error { return nil }

func (handler) ConsumeClaim(session sarama.ConsumerGroupSession, claim sarama.ConsumerGroupClaim) error {
	for message := range claim.Messages() {
		got(message.Value)
		session.MarkMessage(message, "")
	}
	return nil
}
