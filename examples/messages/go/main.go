// Sends orders to Geminga, or works on them, with nothing but generated stubs.
package main

import (
	"cmp"
	"context"
	"crypto/rand"
	"fmt"
	"log"
	"net/url"
	"os"
	"os/signal"
	"strconv"
	"syscall"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"

	pb "orders/gemingav1"
)

const (
	topic        = "public/default/orders"
	subscription = "billing"
)

func send(ctx context.Context, stub pb.MessagesClient) error {
	// With a name and a sequence, a repeated call stores nothing twice.
	request := &pb.SendRequest{Topic: topic, ProducerName: rand.Text(), FirstSequence: 1}
	for n := 1; n <= 5; n++ {
		message := &pb.Message{Key: fmt.Appendf(nil, "customer-%d", n%2), Value: fmt.Append(nil, n*100)}
		request.Messages = append(request.Messages, message)
	}
	sent, err := stub.Send(ctx, request)
	if err != nil {
		return err
	}
	for _, receipt := range sent.Receipts {
		if receipt.Reason != "" {
			return fmt.Errorf("refused: %s: %s", receipt.Reason, receipt.Message)
		}
		fmt.Println("stored in segment", receipt.Segment)
	}
	return nil
}

func worker(ctx context.Context, stub pb.MessagesClient) error {
	// One message a call: after a release, the later messages of its key must not be processed.
	// A stop waits for this call, since a cancelled one may leave its message leased.
	request := &pb.ReceiveRequest{Topic: topic, Subscription: subscription, MessagesMax: 1, WaitMs: 2_000}
	running, stop := signal.NotifyContext(ctx, syscall.SIGTERM)
	defer stop()
	for running.Err() == nil {
		answer, err := stub.Receive(ctx, request)
		if err != nil {
			return err
		}
		for _, received := range answer.Messages {
			done := &pb.DoneRequest{Topic: topic, Subscription: subscription}
			if err := handle(received.Message); err == nil {
				done.Accept = []string{received.Id}
			} else {
				log.Printf("attempt %d failed: %v", received.Attempt, err)
				done.Release = []*pb.DoneRequest_Release{{Id: received.Id, Reason: err.Error()}}
			}
			settled, err := stub.Done(ctx, done)
			if err != nil {
				return err
			}
			for _, outcome := range settled.Outcomes {
				if outcome.Reason != "" {
					log.Printf("may come again: %s: %s", outcome.Reason, outcome.Message)
				}
			}
		}
	}
	return nil
}

// handle is your work. It may see a message twice.
func handle(message *pb.Message) error {
	amount, err := strconv.Atoi(string(message.Value))
	if err != nil {
		return err
	}
	fmt.Printf("billed %s %d\n", message.Key, amount)
	return nil
}

// call gives each call a deadline and the token, and repeats it while the server is away or busy.
func call(ctx context.Context, method string, request, response any, channel *grpc.ClientConn, invoke grpc.UnaryInvoker, options ...grpc.CallOption) error {
	if token := os.Getenv("GEMINGA_TOKEN"); token != "" {
		ctx = metadata.AppendToOutgoingContext(ctx, "authorization", "Bearer "+token)
	}
	for ctx.Err() == nil {
		attempt, cancel := context.WithTimeout(ctx, 30*time.Second)
		err := invoke(attempt, method, request, response, channel, options...)
		cancel()
		switch status.Code(err) {
		case codes.Unavailable, codes.DeadlineExceeded, codes.ResourceExhausted:
			log.Printf("trying again: %v", err)
			time.Sleep(time.Second)
		default:
			return err
		}
	}
	return ctx.Err()
}

func connect() (*grpc.ClientConn, error) {
	server, err := url.Parse(cmp.Or(os.Getenv("GEMINGA_SERVER"), "http://127.0.0.1:8650"))
	if err != nil {
		return nil, err
	}
	security := insecure.NewCredentials()
	if server.Scheme == "https" {
		security = credentials.NewTLS(nil)
	}
	return grpc.NewClient(server.Host, grpc.WithTransportCredentials(security), grpc.WithUnaryInterceptor(call),
		grpc.WithDefaultCallOptions(grpc.MaxCallRecvMsgSize(8<<20)))
}

func main() {
	log.SetFlags(0)
	parts := map[string]func(context.Context, pb.MessagesClient) error{"send": send, "worker": worker}
	if len(os.Args) != 2 || parts[os.Args[1]] == nil {
		log.Fatal("usage: orders send|worker")
	}
	channel, err := connect()
	if err != nil {
		log.Fatal(err)
	}
	defer channel.Close()
	if err := parts[os.Args[1]](context.Background(), pb.NewMessagesClient(channel)); err != nil {
		log.Fatal(err)
	}
}
