// Package geminga is the Go client of Geminga: producers, consumers, readers and administration.
//
// A [Client] holds the connections. [Client.Producer] publishes, [Client.Consumer] consumes a subscription, [Client.Reader] reads
// without one. All of them may be used by several goroutines at once, and reconnect broken streams automatically.
//
// Options are structs whose zero values are the defaults; nil is valid for all of them, and [None] is a duration of no time at all. The
// SDK's timeouts apply even if a context allows more time. Errors are of the type [*Error], and errors.Is compares them with a [Kind] or
// a [Reason].
//
// [NewClient] takes addresses with commas between them. Credentials are read again for new streams or connections, so they can be
// rotated. For [Client.Admin], a policy's scope is a full name: a bare one means a tenant.
//
// Received bytes share their memory with their batch, so copy those that you keep for long.
//
// A send takes its span from its context. Outside [Consumer.Run], m.Context(ctx) continues a message's trace. The SDK starts no spans.
//
// [Client.Typed] sends and receives values, with a serde of the package jsonserde, avroserde or protoserde. The package gemingatest helps
// to test an application. Metrics go to OpenTelemetry's global meter provider, under the scope "geminga".
//
// The packages gemingav1 and adminv1 are the generated stubs.
package geminga
