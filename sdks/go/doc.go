// Package geminga is the Go client of Geminga: producers, consumers, readers and administration.
//
// A [Client] holds the connections. [Client.Producer] publishes, [Client.Consumer] consumes a subscription, [Client.Reader] reads
// without one. All of them may be used by several goroutines at once, and reconnect broken streams automatically.
//
// Options are structs whose zero values are the defaults; nil is valid for all of them. Errors are of the type [*Error], and
// errors.Is compares them with a [Kind] or a [Reason].
//
// [Client.Typed] sends and receives values, with a serde of the package jsonserde, avroserde or protoserde. The package gemingatest helps
// to test an application. Metrics go to OpenTelemetry's global meter provider, under the scope "geminga".
//
// The packages gemingav1 and adminv1 are the generated stubs.
package geminga
