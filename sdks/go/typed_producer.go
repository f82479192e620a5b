package geminga

import "context"

// TypedProducer publishes values to one topic. Each send takes the key, headers, delay and all else from rest, which may be nil. It
// fails as [Typed.Encode] does, before anything is sent, or as the send of a [Producer].
type TypedProducer[T any] struct {
	typed    *Typed[T]
	producer *Producer
}

// Producer opens a producer, as [Client.Producer] does.
func (t *Typed[T]) Producer(ctx context.Context, options *ProducerOptions) (*TypedProducer[T], error) {
	producer, err := t.client.Producer(ctx, t.topic, options)
	if err != nil {
		return nil, err
	}
	return &TypedProducer[T]{t, producer}, nil
}

// Send publishes a value and waits for its receipt, as [Producer.Send] does.
func (p *TypedProducer[T]) Send(ctx context.Context, value T, rest *Message) (Receipt, error) {
	pending, err := p.SendAsync(ctx, value, rest)
	if err != nil {
		return Receipt{}, err
	}
	return pending.Wait(ctx)
}

// SendAsync queues a value, as [Producer.SendAsync] does.
func (p *TypedProducer[T]) SendAsync(ctx context.Context, value T, rest *Message) (Pending, error) {
	m, err := p.typed.Encode(ctx, value, rest)
	if err != nil {
		return Pending{}, err
	}
	return p.producer.SendAsync(ctx, m)
}

// SendIn queues a value in a transaction, as [Transaction.Send] does. A value that cannot be encoded leaves the transaction as it was.
func (p *TypedProducer[T]) SendIn(ctx context.Context, txn *Transaction, value T, rest *Message) (Pending, error) {
	m, err := p.typed.Encode(ctx, value, rest)
	if err != nil {
		return Pending{}, err
	}
	return txn.Send(ctx, p.producer, m)
}

// Flush is as [Producer.Flush].
func (p *TypedProducer[T]) Flush(ctx context.Context) error { return p.producer.Flush(ctx) }

// Close is as [Producer.Close].
func (p *TypedProducer[T]) Close(ctx context.Context) error { return p.producer.Close(ctx) }

// Untyped returns the producer that sends the encoded messages.
func (p *TypedProducer[T]) Untyped() *Producer { return p.producer }
