package geminga

import "context"

// Pending is the receipt of one message, to come. To drop it abandons the answer, not the message. If that fails and nobody has
// called Wait or Done, [Producer.Flush] or [Producer.Close] returns the error.
type Pending struct {
	outcome *outcome
	place   int
}

// Done is closed when Wait has its answer.
func (p Pending) Done() <-chan struct{} {
	if p.outcome == nil {
		return alreadyDone
	}
	p.observe()
	return p.outcome.done
}

// Wait returns the receipt, or why there is none; the message timeout bounds it. If ctx ends first the error is [ErrIndeterminate],
// and Wait may be called again.
func (p Pending) Wait(ctx context.Context) (Receipt, error) {
	if p.outcome == nil {
		return Receipt{}, failure(ErrNotSent, "the message was not taken")
	}
	if err := await(ctx, p.Done()); err != nil {
		return Receipt{}, interrupted(ErrIndeterminate, err, "the message has no receipt yet")
	}
	return p.result()
}

func (p Pending) result() (Receipt, error) {
	for _, invalid := range p.outcome.invalid {
		if invalid.place == p.place {
			return Receipt{}, invalid.err
		}
		if invalid.place < p.place {
			p.place--
		}
	}
	if p.outcome.moved != nil {
		return p.outcome.moved[p.place].result()
	}
	receipt := p.outcome.receipt
	if receipt.Duplicate && len(p.outcome.invalid) > 0 { // the stored copy may have more messages
		receipt.Offset, receipt.HasOffset = 0, false
	}
	if receipt.HasOffset {
		receipt.Offset += uint64(p.place)
	}
	return receipt, p.outcome.err.plain()
}

// Settling is the confirmation of a settle, to come: with it the settle is durable. To drop it abandons the answer, not the settle.
// The server may need up to a second longer to make an accept durable, until Wait or Done is called or the consumer is closed.
type Settling struct {
	source  *source
	request *request
}

func settlingFailed(err *Error) Settling {
	return Settling{request: &request{answered: true, err: err}}
}

// Done is closed when Wait has its answer.
func (s Settling) Done() <-chan struct{} {
	if s.source == nil {
		return alreadyDone
	}
	s.source.mu.Lock()
	defer s.source.mu.Unlock()
	if s.request.answered {
		return alreadyDone
	}
	if s.request.done == nil {
		s.request.done = make(chan struct{})
		s.source.settles.urgent = true
		s.source.wake.notify()
	}
	return s.request.done
}

// Wait returns nil once the settle is durable; after a minute, or if ctx ends first, the error is [ErrIndeterminate] and the settle
// goes on. After ctx, Wait may be called again.
func (s Settling) Wait(ctx context.Context) error {
	if s.request == nil {
		return notHeld()
	}
	var settling *operation
	if s.source != nil {
		settling = s.source.feed.settling
	}
	since := settling.begin()
	err := s.wait(ctx)
	settling.end(since, err.errorType())
	return err.plain()
}

func (s Settling) wait(ctx context.Context) *Error {
	if err := await(ctx, s.Done()); err != nil {
		return interrupted(ErrIndeterminate, err, "the settle is not confirmed yet")
	}
	return s.request.err
}
