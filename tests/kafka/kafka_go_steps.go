// The steps of test_kafka_go.py. Arguments: a step, the bootstrap address, the topic, and those of the step.
package main

import (
	"context"
	"fmt"
	"os"
	"strconv"
	"time"

	"github.com/segmentio/kafka-go"
)

func main() {
	map[string]func(string, string, []string){"write": write, "join": join, "fetch": fetch, "follow": follow}[os.Args[1]](os.Args[2], os.Args[3], os.Args[4:])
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

// write takes a codec and the values.
func write(address, topic string, words []string) {
	writer := kafka.Writer{Addr: kafka.TCP(address), Topic: topic, RequiredAcks: kafka.RequireAll, BatchTimeout: time.Millisecond}
	check(writer.Compression.UnmarshalText([]byte(words[0])))
	var messages []kafka.Message
	for _, value := range words[1:] {
		messages = append(messages, kafka.Message{Value: []byte(value)})
	}
	check(writer.WriteMessages(context.Background(), messages...))
	check(writer.Close())
}

// join prints and commits the values that a group gets, up to the one that it is given.
func join(address, topic string, words []string) {
	reader := kafka.NewReader(kafka.ReaderConfig{Brokers: []string{address}, Topic: topic, GroupID: topic, MaxWait: time.Second})
	for value := ""; value != words[0]; {
		value = string(must(reader.ReadMessage(context.Background())).Value)
		fmt.Println(value)
	}
	check(reader.Close())
}

// follow prints the offsets and values of the first partition until it is killed.
func follow(address, topic string, _ []string) {
	reader := kafka.NewReader(kafka.ReaderConfig{Brokers: []string{address}, Topic: topic, MaxWait: time.Second})
	for {
		message := must(reader.ReadMessage(context.Background()))
		fmt.Println(message.Offset, string(message.Value))
	}
}

// fetch prints the values of one response from an offset, and then the offset at which the client would go on. A second word makes
// it read only committed records.
func fetch(address, topic string, words []string) {
	connection := must(kafka.DialLeader(context.Background(), "tcp", address, topic, 0))
	must(connection.Seek(must(strconv.ParseInt(words[0], 10, 64)), kafka.SeekAbsolute))
	config := kafka.ReadBatchConfig{MinBytes: 1, MaxBytes: 1 << 20, MaxWait: 100 * time.Millisecond}
	if len(words) > 1 {
		config.IsolationLevel = kafka.ReadCommitted
	}
	batch := connection.ReadBatchWith(config)
	for message, err := batch.ReadMessage(); err == nil; message, err = batch.ReadMessage() {
		fmt.Println(string(message.Value))
	}
	check(batch.Close())
	fmt.Println(batch.Offset())
}
