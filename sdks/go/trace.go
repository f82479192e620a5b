package geminga

import (
	"context"
	"slices"

	"go.opentelemetry.io/otel/baggage"
	"go.opentelemetry.io/otel/propagation"
	"go.opentelemetry.io/otel/trace"
)

const (
	headerTraceparent = "traceparent"
	headerBaggage     = "baggage"
)

// carrier shows headers to OpenTelemetry.
type carrier struct{ headers []Header }

func (c *carrier) Get(name string) string {
	value, _ := (&Message{Headers: c.headers}).Header(name)
	return string(value)
}

func (c *carrier) Set(name, value string) {
	// Clipped, so that the caller's slice stays as it is.
	c.headers = append(slices.Clip(c.headers), Header{name, []byte(value)})
}

func (c *carrier) Keys() (names []string) {
	for _, h := range c.headers {
		names = append(names, h.Name)
	}
	return names
}

// putTrace gives a message the trace and the baggage of ctx, each unless it has its own. It returns the traceparent of a recorded trace.
func putTrace(ctx context.Context, m *Message) string {
	if _, given := m.Header(headerBaggage); !given && baggage.FromContext(ctx).Len() > 0 {
		c := carrier{m.Headers}
		propagation.Baggage{}.Inject(ctx, &c)
		m.Headers = c.headers
	}
	if _, given := m.Header(headerTraceparent); !given {
		if !trace.SpanContextFromContext(ctx).IsValid() {
			return ""
		}
		c := carrier{m.Headers}
		propagation.TraceContext{}.Inject(ctx, &c)
		m.Headers = c.headers
	}
	c := carrier{m.Headers}
	if !trace.SpanContextFromContext(propagation.TraceContext{}.Extract(context.Background(), &c)).IsSampled() {
		return ""
	}
	return c.Get(headerTraceparent)
}

// Context returns ctx with the W3C trace context of the send as its remote span, and with its baggage; ctx itself if the message has neither.
func (m *Stored) Context(ctx context.Context) context.Context {
	if _, given := m.Header(headerBaggage); given {
		ctx = propagation.Baggage{}.Extract(ctx, &carrier{m.Headers})
	}
	if _, given := m.Header(headerTraceparent); given {
		return propagation.TraceContext{}.Extract(ctx, &carrier{m.Headers})
	}
	if m.traceparent != "" {
		return propagation.TraceContext{}.Extract(ctx, propagation.MapCarrier{headerTraceparent: m.traceparent})
	}
	return ctx
}
