// Code generated from docs/reference/errors.md by scripts/sdks/go generate. DO NOT EDIT.

package geminga

import "google.golang.org/grpc/codes"

// The reasons for which a server refuses. Each is a target for errors.Is.
const (
	// ReasonInvalidName: A tenant, namespace, topic, subscription, producer or consumer name is not allowed.
	ReasonInvalidName Reason = "INVALID_NAME"
	// ReasonInvalidRequest: A field of the request is missing, out of range, or contradicts another.
	ReasonInvalidRequest Reason = "INVALID_REQUEST"
	// ReasonUnexpectedFrame: A stream frame came out of turn, for instance a batch before the open frame was answered.
	ReasonUnexpectedFrame Reason = "UNEXPECTED_FRAME"
	// ReasonTenantNotFound: The tenant does not exist.
	ReasonTenantNotFound Reason = "TENANT_NOT_FOUND"
	// ReasonNamespaceNotFound: The namespace does not exist.
	ReasonNamespaceNotFound Reason = "NAMESPACE_NOT_FOUND"
	// ReasonTopicNotFound: The topic does not exist, and its namespace does not create topics on first use.
	ReasonTopicNotFound Reason = "TOPIC_NOT_FOUND"
	// ReasonSubscriptionNotFound: The subscription does not exist.
	ReasonSubscriptionNotFound Reason = "SUBSCRIPTION_NOT_FOUND"
	// ReasonSegmentNotFound: The topic has no segment of this number.
	ReasonSegmentNotFound Reason = "SEGMENT_NOT_FOUND"
	// ReasonAlreadyExists: Something of this name exists with other parameters.
	ReasonAlreadyExists Reason = "ALREADY_EXISTS"
	// ReasonNotEmpty: It still contains something and is not deleted.
	ReasonNotEmpty Reason = "NOT_EMPTY"
	// ReasonLayoutChanged: The topic's layout is newer than the one the request was routed by.
	ReasonLayoutChanged Reason = "LAYOUT_CHANGED"
	// ReasonNotOwner: This broker does not own the segment; the details carry the owner where it is known.
	ReasonNotOwner Reason = "NOT_OWNER"
	// ReasonSegmentLoading: The segment is being recovered and will be served soon.
	ReasonSegmentLoading Reason = "SEGMENT_LOADING"
	// ReasonSegmentFenced: Another owner took the segment, or its ledger could not be closed; what was in flight is of unknown outcome.
	ReasonSegmentFenced Reason = "SEGMENT_FENCED"
	// ReasonNotEnoughBookies: Fewer bookies are writable than a new ledger needs.
	ReasonNotEnoughBookies Reason = "NOT_ENOUGH_BOOKIES"
	// ReasonMetadataUnavailable: The metadata store does not answer; changes wait, traffic on open ledgers goes on.
	ReasonMetadataUnavailable Reason = "METADATA_UNAVAILABLE"
	// ReasonOutOfSequence: The batch does not follow the last one accepted of this producer.
	ReasonOutOfSequence Reason = "OUT_OF_SEQUENCE"
	// ReasonSequenceConflict: The batch overlaps stored or pending sequences with other bounds.
	ReasonSequenceConflict Reason = "SEQUENCE_CONFLICT"
	// ReasonProducerFenced: A newer stream of the same producer was opened.
	ReasonProducerFenced Reason = "PRODUCER_FENCED"
	// ReasonProducerExists: Another producer has the segment for itself, or is there while this one wants it for itself.
	ReasonProducerExists Reason = "PRODUCER_EXISTS"
	// ReasonUnexpectedOffset: The batch would not get the offset it was to be stored at; the details carry the one it would get.
	ReasonUnexpectedOffset Reason = "UNEXPECTED_OFFSET"
	// ReasonProducerExpired: The session producer to resume is no longer remembered; what was in flight is of unknown outcome.
	ReasonProducerExpired Reason = "PRODUCER_EXPIRED"
	// ReasonTooManyProducers: The segment has as many producers as it may, or remembers as many.
	ReasonTooManyProducers Reason = "TOO_MANY_PRODUCERS"
	// ReasonMessageTooLarge: A message or batch is larger than the limit in the details.
	ReasonMessageTooLarge Reason = "MESSAGE_TOO_LARGE"
	// ReasonCreditExceeded: More was sent than the granted totals allow.
	ReasonCreditExceeded Reason = "CREDIT_EXCEEDED"
	// ReasonBusy: A byte or request budget of the server is used up.
	ReasonBusy Reason = "BUSY"
	// ReasonBacklogQuota: More waits for the slowest subscription of the segment than its quota allows; nothing of the batch was stored.
	ReasonBacklogQuota Reason = "BACKLOG_QUOTA"
	// ReasonRateLimited: The topic's publish rate is used up; nothing of the batch was stored.
	ReasonRateLimited Reason = "RATE_LIMITED"
	// ReasonTooManyTopics: The namespace has as many topics as it may.
	ReasonTooManyTopics Reason = "TOO_MANY_TOPICS"
	// ReasonTooManySubscriptions: The topic has as many subscriptions as it may.
	ReasonTooManySubscriptions Reason = "TOO_MANY_SUBSCRIPTIONS"
	// ReasonTooManyStreams: The connection or the server has as many streams as it may.
	ReasonTooManyStreams Reason = "TOO_MANY_STREAMS"
	// ReasonConsumerExists: An exclusive subscription is already being consumed.
	ReasonConsumerExists Reason = "CONSUMER_EXISTS"
	// ReasonConsumerReplaced: Another consumer of the same name attached; it goes on in this one's place.
	ReasonConsumerReplaced Reason = "CONSUMER_REPLACED"
	// ReasonTooManyConsumers: The subscription has as many consumers on the segment as it may.
	ReasonTooManyConsumers Reason = "TOO_MANY_CONSUMERS"
	// ReasonInvalidHandle: The handle was never given, or its messages are no longer held under it: settled, released, or delivered again.
	ReasonInvalidHandle Reason = "INVALID_HANDLE"
	// ReasonCursorLimit: The subscription has as many holes in its acknowledgements as it may.
	ReasonCursorLimit Reason = "CURSOR_LIMIT"
	// ReasonNoColdStorage: The segment's broker has no cold storage to offload to or to read from.
	ReasonNoColdStorage Reason = "NO_COLD_STORAGE"
	// ReasonReadDamaged: No readable copy of a stored entry was found; its ledger and entry are in the message.
	ReasonReadDamaged Reason = "READ_DAMAGED"
	// ReasonPermissionDenied: The principal may not do this.
	ReasonPermissionDenied Reason = "PERMISSION_DENIED"
	// ReasonNewerVersion: A newer version of the server stored this, and the one that was asked does not know it.
	ReasonNewerVersion Reason = "NEWER_VERSION"
	// ReasonStreamSilent: Nothing came on the stream for three of the heartbeat intervals that its open frame promised.
	ReasonStreamSilent Reason = "STREAM_SILENT"
	// ReasonShuttingDown: The server is stopping; what was in flight is of unknown outcome.
	ReasonShuttingDown Reason = "SHUTTING_DOWN"
	// ReasonDeadlineExceeded: The request was not finished in time and may still take effect.
	ReasonDeadlineExceeded Reason = "DEADLINE_EXCEEDED"
	// ReasonInternal: The server met a defect in itself.
	ReasonInternal Reason = "INTERNAL"
	// ReasonUnauthenticated: No token or certificate was shown, it does not count, or the connection lacks TLS; the message says which.
	ReasonUnauthenticated Reason = "UNAUTHENTICATED"
	// ReasonAccessEnded: The token or the grant under which the stream was opened has ended; what was in flight is of unknown outcome.
	ReasonAccessEnded Reason = "ACCESS_ENDED"
)

var reasons = map[Reason]reasonFacts{
	ReasonInvalidName:          {codes.InvalidArgument, RetryNever, "A tenant, namespace, topic, subscription, producer or consumer name is not allowed.", "Use 1 to 200 characters of A-Z a-z 0-9 . _ ~ - in each part."},
	ReasonInvalidRequest:       {codes.InvalidArgument, RetryNever, "A field of the request is missing, out of range, or contradicts another.", "Correct the field that the message names."},
	ReasonUnexpectedFrame:      {codes.FailedPrecondition, RetryNever, "A stream frame came out of turn, for instance a batch before the open frame was answered.", "Open the stream first; use an SDK that follows the protocol."},
	ReasonTenantNotFound:       {codes.NotFound, RetryNever, "The tenant does not exist.", "Create it: geminga tenant create NAME."},
	ReasonNamespaceNotFound:    {codes.NotFound, RetryNever, "The namespace does not exist.", "Create it: geminga namespace create TENANT/NAMESPACE."},
	ReasonTopicNotFound:        {codes.NotFound, RetryNever, "The topic does not exist, and its namespace does not create topics on first use.", "Create it: geminga topic create TENANT/NAMESPACE/TOPIC."},
	ReasonSubscriptionNotFound: {codes.NotFound, RetryNever, "The subscription does not exist.", "Create it: geminga sub create TOPIC NAME."},
	ReasonSegmentNotFound:      {codes.NotFound, RetryNever, "The topic has no segment of this number.", "Read the layout again: it may have changed."},
	ReasonAlreadyExists:        {codes.AlreadyExists, RetryNever, "Something of this name exists with other parameters.", "Describe it and compare, or choose another name."},
	ReasonNotEmpty:             {codes.FailedPrecondition, RetryNever, "It still contains something and is not deleted.", "Delete what is inside first."},
	ReasonLayoutChanged:        {codes.FailedPrecondition, RetrySafe, "The topic's layout is newer than the one the request was routed by.", "Read the layout again and reopen."},
	ReasonNotOwner:             {codes.Unavailable, RetrySafe, "This broker does not own the segment; the details carry the owner where it is known.", "Reconnect to the owner in the details."},
	ReasonSegmentLoading:       {codes.Unavailable, RetrySafe, "The segment is being recovered and will be served soon.", "Retry after the given delay."},
	ReasonSegmentFenced:        {codes.Unavailable, RetrySameSequence, "Another owner took the segment, or its ledger could not be closed; what was in flight is of unknown outcome.", "Reconnect and resume with the same producer; the server answers what was stored."},
	ReasonNotEnoughBookies:     {codes.Unavailable, RetrySafe, "Fewer bookies are writable than a new ledger needs.", "Bring bookies back or free disk space; the request can be retried."},
	ReasonMetadataUnavailable:  {codes.Unavailable, RetrySafe, "The metadata store does not answer; changes wait, traffic on open ledgers goes on.", "Retry after the given delay."},
	ReasonOutOfSequence:        {codes.FailedPrecondition, RetrySafe, "The batch does not follow the last one accepted of this producer.", "Send again from the sequence after the one given, in order."},
	ReasonSequenceConflict:     {codes.InvalidArgument, RetryNever, "The batch overlaps stored or pending sequences with other bounds.", "Never re-cut a batch: repeat it as it was first sent."},
	ReasonProducerFenced:       {codes.FailedPrecondition, RetryNever, "A newer stream of the same producer was opened.", "Close this producer; give each its own name."},
	ReasonProducerExists:       {codes.FailedPrecondition, RetrySafe, "Another producer has the segment for itself, or is there while this one wants it for itself.", "Wait until it has closed, or open with the access mode exclusive-with-fencing."},
	ReasonUnexpectedOffset:     {codes.FailedPrecondition, RetryNever, "The batch would not get the offset it was to be stored at; the details carry the one it would get.", "Read what was stored meanwhile, and decide again."},
	ReasonProducerExpired:      {codes.FailedPrecondition, RetryNever, "The session producer to resume is no longer remembered; what was in flight is of unknown outcome.", "Open a new producer, and check the last messages before sending them again."},
	ReasonTooManyProducers:     {codes.ResourceExhausted, RetrySafe, "The segment has as many producers as it may, or remembers as many.", "Close unused producers, wait until idle sessions expire, or change the policy: geminga policy set."},
	ReasonMessageTooLarge:      {codes.InvalidArgument, RetryNever, "A message or batch is larger than the limit in the details.", "Send smaller messages, or put the payload elsewhere and send a reference."},
	ReasonCreditExceeded:       {codes.ResourceExhausted, RetryNever, "More was sent than the granted totals allow.", "Wait for credit; use an SDK that follows the protocol."},
	ReasonBusy:                 {codes.ResourceExhausted, RetrySafe, "A byte or request budget of the server is used up.", "Retry after the given delay."},
	ReasonBacklogQuota:         {codes.ResourceExhausted, RetrySafe, "More waits for the slowest subscription of the segment than its quota allows; nothing of the batch was stored.", "Let the subscription catch up, delete it, or change the policy: geminga sub explain, geminga policy set."},
	ReasonRateLimited:          {codes.ResourceExhausted, RetrySafe, "The topic's publish rate is used up; nothing of the batch was stored.", "Retry after the given delay, publish on a stream (it is slowed instead), or change the policy: geminga policy set."},
	ReasonTooManyTopics:        {codes.ResourceExhausted, RetrySafe, "The namespace has as many topics as it may.", "Delete unused topics, or change the policy: geminga policy set."},
	ReasonTooManySubscriptions: {codes.ResourceExhausted, RetrySafe, "The topic has as many subscriptions as it may.", "Delete unused subscriptions, or change the policy: geminga policy set."},
	ReasonTooManyStreams:       {codes.ResourceExhausted, RetrySafe, "The connection or the server has as many streams as it may.", "Close unused streams."},
	ReasonConsumerExists:       {codes.FailedPrecondition, RetrySafe, "An exclusive subscription is already being consumed.", "Stop the other consumer, or use another subscription."},
	ReasonConsumerReplaced:     {codes.FailedPrecondition, RetryNever, "Another consumer of the same name attached; it goes on in this one's place.", "Give each consumer its own name, or stop this one."},
	ReasonTooManyConsumers:     {codes.ResourceExhausted, RetrySafe, "The subscription has as many consumers on the segment as it may.", "Stop some of them, spread them over the segments as a crowd, or change the policy: geminga policy set."},
	ReasonInvalidHandle:        {codes.FailedPrecondition, RetryNever, "The handle was never given, or its messages are no longer held under it: settled, released, or delivered again.", "Consume again: a message that is not settled is delivered with a new handle."},
	ReasonCursorLimit:          {codes.ResourceExhausted, RetrySafe, "The subscription has as many holes in its acknowledgements as it may.", "Settle the oldest unsettled messages."},
	ReasonNoColdStorage:        {codes.FailedPrecondition, RetryNever, "The segment's broker has no cold storage to offload to or to read from.", "Start every broker of the cluster with the same tier.url."},
	ReasonReadDamaged:          {codes.DataLoss, RetrySafe, "No readable copy of a stored entry was found; its ledger and entry are in the message.", "Bring the bookies that hold it back; the server goes on trying."},
	ReasonPermissionDenied:     {codes.PermissionDenied, RetryNever, "The principal may not do this.", "Ask an administrator for the grant that the message names."},
	ReasonNewerVersion:         {codes.FailedPrecondition, RetrySafe, "A newer version of the server stored this, and the one that was asked does not know it.", "Upgrade every server of the cluster; until then ask one that is newer."},
	ReasonStreamSilent:         {codes.Unavailable, RetrySafe, "Nothing came on the stream for three of the heartbeat intervals that its open frame promised.", "Open it again: a producer sends again what it has no receipt for, a consumer presents its claims."},
	ReasonShuttingDown:         {codes.Unavailable, RetrySameSequence, "The server is stopping; what was in flight is of unknown outcome.", "Reconnect, to another server where there is one."},
	ReasonDeadlineExceeded:     {codes.DeadlineExceeded, RetrySameSequence, "The request was not finished in time and may still take effect.", "Retry under the same producer name and sequences."},
	ReasonInternal:             {codes.Internal, RetrySameSequence, "The server met a defect in itself.", "Report it with the server's log."},
	ReasonUnauthenticated:      {codes.Unauthenticated, RetryNever, "No token or certificate was shown, it does not count, or the connection lacks TLS; the message says which.", "Correct what the message names: the token, a certificate, the CA or the server's address."},
	ReasonAccessEnded:          {codes.Unavailable, RetrySameSequence, "The token or the grant under which the stream was opened has ended; what was in flight is of unknown outcome.", "Open the stream again with the current token: it goes on, or the refusal says what is missing."},
}
