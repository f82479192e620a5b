// Code generated from docs/reference/errors.md by scripts/sdks/go generate. DO NOT EDIT.

package geminga

import "google.golang.org/grpc/codes"

// The reasons for which a server refuses. Each is a target for errors.Is.
const (
	// ReasonInvalidName: A tenant, namespace, topic, subscription, producer or consumer name is invalid.
	ReasonInvalidName Reason = "INVALID_NAME"
	// ReasonInvalidRequest: A field of the request is missing, out of range, or contradicts another.
	ReasonInvalidRequest Reason = "INVALID_REQUEST"
	// ReasonUnexpectedFrame: A stream frame arrived out of order, for example a batch before the open frame was answered.
	ReasonUnexpectedFrame Reason = "UNEXPECTED_FRAME"
	// ReasonTenantNotFound: The tenant does not exist.
	ReasonTenantNotFound Reason = "TENANT_NOT_FOUND"
	// ReasonNamespaceNotFound: The namespace does not exist.
	ReasonNamespaceNotFound Reason = "NAMESPACE_NOT_FOUND"
	// ReasonTopicNotFound: The topic does not exist, and its namespace does not create topics on first use.
	ReasonTopicNotFound Reason = "TOPIC_NOT_FOUND"
	// ReasonSubscriptionNotFound: The subscription does not exist.
	ReasonSubscriptionNotFound Reason = "SUBSCRIPTION_NOT_FOUND"
	// ReasonExchangeNotFound: The namespace has no AMQP exchange of this name.
	ReasonExchangeNotFound Reason = "EXCHANGE_NOT_FOUND"
	// ReasonSegmentNotFound: The topic has no segment with this number.
	ReasonSegmentNotFound Reason = "SEGMENT_NOT_FOUND"
	// ReasonAlreadyExists: A resource with this name already exists with different parameters.
	ReasonAlreadyExists Reason = "ALREADY_EXISTS"
	// ReasonNotEmpty: The resource is not empty, so it was not deleted.
	ReasonNotEmpty Reason = "NOT_EMPTY"
	// ReasonLayoutChanged: The topic's layout is newer than the one the request was routed by.
	ReasonLayoutChanged Reason = "LAYOUT_CHANGED"
	// ReasonOrderAtRisk: The segment was not split, because the clients that the message names could see the messages of a key out of order.
	ReasonOrderAtRisk Reason = "ORDER_AT_RISK"
	// ReasonClientTooOld: The topic was split, and this client does not know splits: it could lose messages, or see deleted keys again.
	ReasonClientTooOld Reason = "CLIENT_TOO_OLD"
	// ReasonNotOwner: This broker does not own the segment; the error details name the owner if it is known.
	ReasonNotOwner Reason = "NOT_OWNER"
	// ReasonSegmentLoading: The segment is being recovered and will be served soon.
	ReasonSegmentLoading Reason = "SEGMENT_LOADING"
	// ReasonSegmentFenced: Another broker took over the segment, or its ledger could not be closed; the outcome of in-flight requests is unknown.
	ReasonSegmentFenced Reason = "SEGMENT_FENCED"
	// ReasonNotEnoughBookies: Fewer bookies are writable than a new ledger needs.
	ReasonNotEnoughBookies Reason = "NOT_ENOUGH_BOOKIES"
	// ReasonMetadataUnavailable: The metadata store is unreachable; metadata changes must wait, but traffic on open ledgers continues.
	ReasonMetadataUnavailable Reason = "METADATA_UNAVAILABLE"
	// ReasonStandby: A mirror copies the namespace, the topic, the group's offsets or the schemas, so nobody else may change them.
	ReasonStandby Reason = "STANDBY"
	// ReasonOutOfSequence: The batch does not follow the last batch accepted from this producer.
	ReasonOutOfSequence Reason = "OUT_OF_SEQUENCE"
	// ReasonSequenceConflict: The batch overlaps stored or pending sequence numbers, but has different bounds.
	ReasonSequenceConflict Reason = "SEQUENCE_CONFLICT"
	// ReasonProducerFenced: A newer stream of the same producer was opened.
	ReasonProducerFenced Reason = "PRODUCER_FENCED"
	// ReasonProducerExists: Another producer has exclusive access to the segment, or this producer requested exclusive access while another is connected.
	ReasonProducerExists Reason = "PRODUCER_EXISTS"
	// ReasonUnexpectedOffset: The batch would not be stored at its expected offset; the error details give the offset that it would get.
	ReasonUnexpectedOffset Reason = "UNEXPECTED_OFFSET"
	// ReasonProducerExpired: The server no longer remembers the producer session to resume; the outcome of in-flight batches is unknown.
	ReasonProducerExpired Reason = "PRODUCER_EXPIRED"
	// ReasonTooManyProducers: The segment has reached its limit of connected or remembered producers.
	ReasonTooManyProducers Reason = "TOO_MANY_PRODUCERS"
	// ReasonMessageTooLarge: A message or batch exceeds the size limit given in the error details.
	ReasonMessageTooLarge Reason = "MESSAGE_TOO_LARGE"
	// ReasonCreditExceeded: The client sent more than its flow-control credit allows.
	ReasonCreditExceeded Reason = "CREDIT_EXCEEDED"
	// ReasonBusy: The server is overloaded: one of its byte or request budgets is exhausted.
	ReasonBusy Reason = "BUSY"
	// ReasonBacklogQuota: The backlog of the segment's slowest subscription exceeds its quota; nothing of the batch was stored.
	ReasonBacklogQuota Reason = "BACKLOG_QUOTA"
	// ReasonSubscriptionFull: The batch does not fit within a subscription's length limit; nothing of it was stored, and the error details say how much fits.
	ReasonSubscriptionFull Reason = "SUBSCRIPTION_FULL"
	// ReasonInvalidFilter: The filter has a syntax error, or is too long; the error details give the position.
	ReasonInvalidFilter Reason = "INVALID_FILTER"
	// ReasonRateLimited: The publish rate limit of the topic or its tenant is exceeded; nothing of the batch was stored.
	ReasonRateLimited Reason = "RATE_LIMITED"
	// ReasonTooManyTopics: The namespace has reached its limit of topics.
	ReasonTooManyTopics Reason = "TOO_MANY_TOPICS"
	// ReasonTenantLimit: The tenant has reached its limit of segments, namespaces, connections or memory for metadata.
	ReasonTenantLimit Reason = "TENANT_LIMIT"
	// ReasonStorageQuota: The tenant has reached its limit of stored bytes; nothing of the batch was stored.
	ReasonStorageQuota Reason = "STORAGE_QUOTA"
	// ReasonTooManySubscriptions: The topic has reached its limit of subscriptions.
	ReasonTooManySubscriptions Reason = "TOO_MANY_SUBSCRIPTIONS"
	// ReasonTooManyStreams: The connection or the server has reached its limit of streams.
	ReasonTooManyStreams Reason = "TOO_MANY_STREAMS"
	// ReasonConsumerExists: The exclusive subscription already has a consumer.
	ReasonConsumerExists Reason = "CONSUMER_EXISTS"
	// ReasonConsumerReplaced: Another consumer with the same name connected and replaced this one.
	ReasonConsumerReplaced Reason = "CONSUMER_REPLACED"
	// ReasonTooManyConsumers: The subscription has reached its limit of consumers on this segment.
	ReasonTooManyConsumers Reason = "TOO_MANY_CONSUMERS"
	// ReasonInvalidHandle: The delivery handle is unknown or stale: its messages were settled, released or redelivered.
	ReasonInvalidHandle Reason = "INVALID_HANDLE"
	// ReasonCursorLimit: The subscription has reached its limit of gaps between acknowledged messages.
	ReasonCursorLimit Reason = "CURSOR_LIMIT"
	// ReasonNoColdStorage: The segment's broker has no object storage, or sees another store than the cluster's.
	ReasonNoColdStorage Reason = "NO_COLD_STORAGE"
	// ReasonReadDamaged: No readable copy of a stored entry was found; the message names its ledger and entry.
	ReasonReadDamaged Reason = "READ_DAMAGED"
	// ReasonPermissionDenied: The principal is not authorized for this action.
	ReasonPermissionDenied Reason = "PERMISSION_DENIED"
	// ReasonNewerVersion: The data was stored by a newer server version, and this server cannot read it.
	ReasonNewerVersion Reason = "NEWER_VERSION"
	// ReasonStreamSilent: No frame arrived on the stream for three of the heartbeat intervals declared in its open frame.
	ReasonStreamSilent Reason = "STREAM_SILENT"
	// ReasonShuttingDown: The server is shutting down; the outcome of in-flight requests is unknown.
	ReasonShuttingDown Reason = "SHUTTING_DOWN"
	// ReasonDeadlineExceeded: The request timed out and may still take effect.
	ReasonDeadlineExceeded Reason = "DEADLINE_EXCEEDED"
	// ReasonInternal: The server hit an internal error.
	ReasonInternal Reason = "INTERNAL"
	// ReasonUnauthenticated: Authentication failed: the token or certificate is missing or invalid, or the connection lacks TLS; the message says which.
	ReasonUnauthenticated Reason = "UNAUTHENTICATED"
	// ReasonAccessEnded: The token or grant used to open the stream expired or was revoked; the outcome of in-flight requests is unknown.
	ReasonAccessEnded Reason = "ACCESS_ENDED"
	// ReasonInboxGone: The inbox has ended: its request was answered or timed out, its client has left, or its broker has stopped.
	ReasonInboxGone Reason = "INBOX_GONE"
	// ReasonInboxFull: The inbox, or the memory for inboxes, is at its limit; nothing of the batch was stored.
	ReasonInboxFull Reason = "INBOX_FULL"
	// ReasonNoReply: No reply arrived within the request's timeout; a consumer may have processed the request.
	ReasonNoReply Reason = "NO_REPLY"
	// ReasonTxnNotOpen: The transaction has ended or timed out, so the batch or ack was not stored.
	ReasonTxnNotOpen Reason = "TXN_NOT_OPEN"
	// ReasonTxnAborted: The transaction was aborted; none of its messages and acks take effect.
	ReasonTxnAborted Reason = "TXN_ABORTED"
	// ReasonTxnCommitted: The transaction is committed, so it cannot be aborted.
	ReasonTxnCommitted Reason = "TXN_COMMITTED"
	// ReasonTxnUnknown: The transaction or transactional id is not known; an outcome is forgotten 15 minutes after the transaction ended.
	ReasonTxnUnknown Reason = "TXN_UNKNOWN"
	// ReasonTxnFenced: The transactional id has a newer holder.
	ReasonTxnFenced Reason = "TXN_FENCED"
	// ReasonTxnConflict: A message is settled already, or an ack of it is pending in a transaction.
	ReasonTxnConflict Reason = "TXN_CONFLICT"
	// ReasonTooManyTransactions: The tenant has reached its limit of open transactions.
	ReasonTooManyTransactions Reason = "TOO_MANY_TRANSACTIONS"
	// ReasonHalfRolledBack: The half message was rolled back, so it cannot be committed.
	ReasonHalfRolledBack Reason = "HALF_ROLLED_BACK"
	// ReasonHalfCommitted: The half message is committed, so it cannot be rolled back.
	ReasonHalfCommitted Reason = "HALF_COMMITTED"
	// ReasonHalfUnknown: The topic has no undecided half message with this id, and no outcome of one; an outcome is kept for an hour.
	ReasonHalfUnknown Reason = "HALF_UNKNOWN"
	// ReasonMirrorNotFound: The mirror does not exist.
	ReasonMirrorNotFound Reason = "MIRROR_NOT_FOUND"
	// ReasonMirrorNotReady: The mirror cannot take this step now: the source is still in use, the copy is behind, or another step is under way.
	ReasonMirrorNotReady Reason = "MIRROR_NOT_READY"
	// ReasonSourceUnavailable: The mirror's source cannot be reached, or has refused a request.
	ReasonSourceUnavailable Reason = "SOURCE_UNAVAILABLE"
	// ReasonSubjectNotFound: The subject has no versions in the namespace's schema registry.
	ReasonSubjectNotFound Reason = "SUBJECT_NOT_FOUND"
	// ReasonSchemaNotFound: The namespace's registry has no such schema, or the subject has no such version.
	ReasonSchemaNotFound Reason = "SCHEMA_NOT_FOUND"
	// ReasonInvalidSchema: The schema cannot be parsed, exceeds a limit, or refers to a version that does not exist.
	ReasonInvalidSchema Reason = "INVALID_SCHEMA"
	// ReasonIncompatibleSchema: The schema breaks the subject's compatibility mode; the message says which change breaks which reader.
	ReasonIncompatibleSchema Reason = "INCOMPATIBLE_SCHEMA"
	// ReasonSchemaInUse: Another schema refers to the version, so it was not deleted.
	ReasonSchemaInUse Reason = "SCHEMA_IN_USE"
	// ReasonSchemaChangeRefused: The subject's mode or the state of its versions does not allow this change.
	ReasonSchemaChangeRefused Reason = "SCHEMA_CHANGE_REFUSED"
	// ReasonTooManySchemas: The namespace's schema registry has reached its size limit.
	ReasonTooManySchemas Reason = "TOO_MANY_SCHEMAS"
	// ReasonSchemaViolation: The topic validates messages, and a value names no version of its subject or does not match it; nothing of the batch was stored.
	ReasonSchemaViolation Reason = "SCHEMA_VIOLATION"
)

var reasons = map[Reason]reasonFacts{
	ReasonInvalidName:          {codes.InvalidArgument, RetryNever, "A tenant, namespace, topic, subscription, producer or consumer name is invalid.", "Use 1 to 200 characters of A-Z a-z 0-9 . _ ~ - in each part."},
	ReasonInvalidRequest:       {codes.InvalidArgument, RetryNever, "A field of the request is missing, out of range, or contradicts another.", "Correct the field that the message names."},
	ReasonUnexpectedFrame:      {codes.FailedPrecondition, RetryNever, "A stream frame arrived out of order, for example a batch before the open frame was answered.", "Open the stream first; use an SDK that follows the protocol."},
	ReasonTenantNotFound:       {codes.NotFound, RetryNever, "The tenant does not exist.", "Create it: geminga tenant create NAME."},
	ReasonNamespaceNotFound:    {codes.NotFound, RetryNever, "The namespace does not exist.", "Create it: geminga namespace create TENANT/NAMESPACE."},
	ReasonTopicNotFound:        {codes.NotFound, RetryNever, "The topic does not exist, and its namespace does not create topics on first use.", "Create it: geminga topic create TENANT/NAMESPACE/TOPIC."},
	ReasonSubscriptionNotFound: {codes.NotFound, RetryNever, "The subscription does not exist.", "Create it: geminga sub create TOPIC NAME."},
	ReasonExchangeNotFound:     {codes.NotFound, RetryNever, "The namespace has no AMQP exchange of this name.", "Declare the exchange first, or check the namespace."},
	ReasonSegmentNotFound:      {codes.NotFound, RetryNever, "The topic has no segment with this number.", "Read the layout again: it may have changed."},
	ReasonAlreadyExists:        {codes.AlreadyExists, RetryNever, "A resource with this name already exists with different parameters.", "Describe the existing resource and compare its parameters, or choose another name."},
	ReasonNotEmpty:             {codes.FailedPrecondition, RetryNever, "The resource is not empty, so it was not deleted.", "Delete its contents first."},
	ReasonLayoutChanged:        {codes.FailedPrecondition, RetrySafe, "The topic's layout is newer than the one the request was routed by.", "Read the layout again and reopen the stream; route the messages of a refused batch again."},
	ReasonOrderAtRisk:          {codes.FailedPrecondition, RetryNever, "The segment was not split, because the clients that the message names could see the messages of a key out of order.", "Upgrade or stop those clients, or accept the risk with --unordered."},
	ReasonClientTooOld:         {codes.FailedPrecondition, RetryNever, "The topic was split, and this client does not know splits: it could lose messages, or see deleted keys again.", "Upgrade the client's SDK."},
	ReasonNotOwner:             {codes.Unavailable, RetrySafe, "This broker does not own the segment; the error details name the owner if it is known.", "Reconnect to the owner named in the error details."},
	ReasonSegmentLoading:       {codes.Unavailable, RetrySafe, "The segment is being recovered and will be served soon.", "Retry after the given delay."},
	ReasonSegmentFenced:        {codes.Unavailable, RetrySameSequence, "Another broker took over the segment, or its ledger could not be closed; the outcome of in-flight requests is unknown.", "Reconnect and resume with the same producer; the server reports what was stored."},
	ReasonNotEnoughBookies:     {codes.Unavailable, RetrySafe, "Fewer bookies are writable than a new ledger needs.", "Restart bookies or free disk space; the request can be retried."},
	ReasonMetadataUnavailable:  {codes.Unavailable, RetrySafe, "The metadata store is unreachable; metadata changes must wait, but traffic on open ledgers continues.", "Retry after the given delay."},
	ReasonStandby:              {codes.Unavailable, RetrySafe, "A mirror copies the namespace, the topic, the group's offsets or the schemas, so nobody else may change them.", "Use the mirror's source, or move over: geminga mirror switch, release or promote."},
	ReasonOutOfSequence:        {codes.FailedPrecondition, RetrySafe, "The batch does not follow the last batch accepted from this producer.", "Resend in order, starting after the sequence number given in the error."},
	ReasonSequenceConflict:     {codes.InvalidArgument, RetryNever, "The batch overlaps stored or pending sequence numbers, but has different bounds.", "Never split or merge a batch on retry: resend it exactly as it was first sent."},
	ReasonProducerFenced:       {codes.FailedPrecondition, RetryNever, "A newer stream of the same producer was opened.", "Close this producer, and give each producer its own name."},
	ReasonProducerExists:       {codes.FailedPrecondition, RetrySafe, "Another producer has exclusive access to the segment, or this producer requested exclusive access while another is connected.", "Wait until the other producer has closed, or open with the access mode exclusive-with-fencing."},
	ReasonUnexpectedOffset:     {codes.FailedPrecondition, RetryNever, "The batch would not be stored at its expected offset; the error details give the offset that it would get.", "Read the messages stored in the meantime, and decide whether to send again."},
	ReasonProducerExpired:      {codes.FailedPrecondition, RetryNever, "The server no longer remembers the producer session to resume; the outcome of in-flight batches is unknown.", "Open a new producer, and check the last messages before sending them again."},
	ReasonTooManyProducers:     {codes.ResourceExhausted, RetrySafe, "The segment has reached its limit of connected or remembered producers.", "Close unused producers, wait until idle sessions expire, or change the policy: geminga policy set."},
	ReasonMessageTooLarge:      {codes.InvalidArgument, RetryNever, "A message or batch exceeds the size limit given in the error details.", "Send smaller messages, or put the payload elsewhere and send a reference."},
	ReasonCreditExceeded:       {codes.ResourceExhausted, RetryNever, "The client sent more than its flow-control credit allows.", "Wait for credit; use an SDK that follows the protocol."},
	ReasonBusy:                 {codes.ResourceExhausted, RetrySafe, "The server is overloaded: one of its byte or request budgets is exhausted.", "Retry after the given delay."},
	ReasonBacklogQuota:         {codes.ResourceExhausted, RetrySafe, "The backlog of the segment's slowest subscription exceeds its quota; nothing of the batch was stored.", "Let the subscription catch up, delete it, or change the policy: geminga sub explain, geminga policy set."},
	ReasonSubscriptionFull:     {codes.ResourceExhausted, RetrySafe, "The batch does not fit within a subscription's length limit; nothing of it was stored, and the error details say how much fits.", "Let the subscription catch up, or change its limit: geminga sub explain, geminga sub update."},
	ReasonInvalidFilter:        {codes.InvalidArgument, RetryNever, "The filter has a syntax error, or is too long; the error details give the position.", "Correct the filter at the position that the message names."},
	ReasonRateLimited:          {codes.ResourceExhausted, RetrySafe, "The publish rate limit of the topic or its tenant is exceeded; nothing of the batch was stored.", "Retry after the given delay, publish on a stream (which is throttled instead), or change the policy: geminga policy set."},
	ReasonTooManyTopics:        {codes.ResourceExhausted, RetrySafe, "The namespace has reached its limit of topics.", "Delete unused topics, or change the policy: geminga policy set."},
	ReasonTenantLimit:          {codes.ResourceExhausted, RetrySafe, "The tenant has reached its limit of segments, namespaces, connections or memory for metadata.", "Delete or close unused ones, or ask a cluster admin to raise the limit: geminga tenant describe, geminga policy set."},
	ReasonStorageQuota:         {codes.ResourceExhausted, RetrySafe, "The tenant has reached its limit of stored bytes; nothing of the batch was stored.", "Delete topics, shorten their retention, or ask a cluster admin to raise the limit: geminga tenant describe, geminga policy set."},
	ReasonTooManySubscriptions: {codes.ResourceExhausted, RetrySafe, "The topic has reached its limit of subscriptions.", "Delete unused subscriptions, or change the policy: geminga policy set."},
	ReasonTooManyStreams:       {codes.ResourceExhausted, RetrySafe, "The connection or the server has reached its limit of streams.", "Close unused streams."},
	ReasonConsumerExists:       {codes.FailedPrecondition, RetrySafe, "The exclusive subscription already has a consumer.", "Stop the other consumer, or use another subscription."},
	ReasonConsumerReplaced:     {codes.FailedPrecondition, RetryNever, "Another consumer with the same name connected and replaced this one.", "Give each consumer its own name, or stop this one."},
	ReasonTooManyConsumers:     {codes.ResourceExhausted, RetrySafe, "The subscription has reached its limit of consumers on this segment.", "Stop some consumers, spread them over the segments with segment affinity (`--crowd`), or change the policy: geminga policy set."},
	ReasonInvalidHandle:        {codes.FailedPrecondition, RetryNever, "The delivery handle is unknown or stale: its messages were settled, released or redelivered.", "Keep consuming: an unsettled message is redelivered with a new handle."},
	ReasonCursorLimit:          {codes.ResourceExhausted, RetrySafe, "The subscription has reached its limit of gaps between acknowledged messages.", "Settle the oldest unsettled messages."},
	ReasonNoColdStorage:        {codes.FailedPrecondition, RetryNever, "The segment's broker has no object storage, or sees another store than the cluster's.", "Start every broker of the cluster with the same tier.url."},
	ReasonReadDamaged:          {codes.DataLoss, RetrySafe, "No readable copy of a stored entry was found; the message names its ledger and entry.", "Bring back the bookies or the object that hold it; the server keeps retrying."},
	ReasonPermissionDenied:     {codes.PermissionDenied, RetryNever, "The principal is not authorized for this action.", "Ask an administrator for the grant that the message names."},
	ReasonNewerVersion:         {codes.FailedPrecondition, RetrySafe, "The data was stored by a newer server version, and this server cannot read it.", "Upgrade every server of the cluster; until then, connect to an upgraded one."},
	ReasonStreamSilent:         {codes.Unavailable, RetrySafe, "No frame arrived on the stream for three of the heartbeat intervals declared in its open frame.", "Reopen the stream: a producer resends batches that have no receipt, and a consumer presents its claims."},
	ReasonShuttingDown:         {codes.Unavailable, RetrySameSequence, "The server is shutting down; the outcome of in-flight requests is unknown.", "Reconnect, to another server if there is one."},
	ReasonDeadlineExceeded:     {codes.DeadlineExceeded, RetrySameSequence, "The request timed out and may still take effect.", "Retry under the same producer name and sequences."},
	ReasonInternal:             {codes.Internal, RetrySameSequence, "The server hit an internal error.", "Report it with the server's log."},
	ReasonUnauthenticated:      {codes.Unauthenticated, RetryNever, "Authentication failed: the token or certificate is missing or invalid, or the connection lacks TLS; the message says which.", "Correct what the message names: the token, a certificate, the CA or the server's address."},
	ReasonAccessEnded:          {codes.Unavailable, RetrySameSequence, "The token or grant used to open the stream expired or was revoked; the outcome of in-flight requests is unknown.", "Reopen the stream with the current token: it either resumes, or the error names the missing grant."},
	ReasonInboxGone:            {codes.NotFound, RetryNever, "The inbox has ended: its request was answered or timed out, its client has left, or its broker has stopped.", "Drop the message, since nobody waits for it."},
	ReasonInboxFull:            {codes.ResourceExhausted, RetrySafe, "The inbox, or the memory for inboxes, is at its limit; nothing of the batch was stored.", "Let the inbox's consumer catch up, or use a topic for a backlog."},
	ReasonNoReply:              {codes.DeadlineExceeded, RetrySameSequence, "No reply arrived within the request's timeout; a consumer may have processed the request.", "Check that a subscription of the topic has a consumer that replies: geminga sub explain. Repeat the request only if it may be processed twice."},
	ReasonTxnNotOpen:           {codes.FailedPrecondition, RetryNever, "The transaction has ended or timed out, so the batch or ack was not stored.", "Abort the transaction and repeat its work in a new one; if it timed out, ask for a longer timeout."},
	ReasonTxnAborted:           {codes.Aborted, RetryNever, "The transaction was aborted; none of its messages and acks take effect.", "Repeat its work in a new transaction; geminga txn describe gives the cause."},
	ReasonTxnCommitted:         {codes.FailedPrecondition, RetryNever, "The transaction is committed, so it cannot be aborted.", "Treat its messages as published and its acks as applied."},
	ReasonTxnUnknown:           {codes.NotFound, RetryNever, "The transaction or transactional id is not known; an outcome is forgotten 15 minutes after the transaction ended.", "Check the id. Before repeating the work of a forgotten transaction, check whether its messages were published."},
	ReasonTxnFenced:            {codes.FailedPrecondition, RetryNever, "The transactional id has a newer holder.", "Stop this instance, and give each running instance its own transactional id."},
	ReasonTxnConflict:          {codes.Aborted, RetryNever, "A message is settled already, or an ack of it is pending in a transaction.", "Abort the transaction that this ack belongs to, if any; messages that remain unsettled are redelivered."},
	ReasonTooManyTransactions:  {codes.ResourceExhausted, RetrySafe, "The tenant has reached its limit of open transactions.", "End transactions sooner, abort abandoned ones, or change the policy: geminga txn ls, geminga policy set."},
	ReasonHalfRolledBack:       {codes.Aborted, RetryNever, "The half message was rolled back, so it cannot be committed.", "If its local transaction has committed, send the message again, and correct the checker that rolled it back."},
	ReasonHalfCommitted:        {codes.FailedPrecondition, RetryNever, "The half message is committed, so it cannot be rolled back.", "Treat the message as published."},
	ReasonHalfUnknown:          {codes.NotFound, RetryNever, "The topic has no undecided half message with this id, and no outcome of one; an outcome is kept for an hour.", "Check the id and the topic: geminga topic half ls. Before sending the message again, check whether it was published."},
	ReasonMirrorNotFound:       {codes.NotFound, RetryNever, "The mirror does not exist.", "List the mirrors: geminga mirror list."},
	ReasonMirrorNotReady:       {codes.FailedPrecondition, RetryNever, "The mirror cannot take this step now: the source is still in use, the copy is behind, or another step is under way.", "Do what the message says, and repeat the command."},
	ReasonSourceUnavailable:    {codes.FailedPrecondition, RetryNever, "The mirror's source cannot be reached, or has refused a request.", "Check the source's address, TLS settings, credentials and ACLs: geminga mirror check."},
	ReasonSubjectNotFound:      {codes.NotFound, RetryNever, "The subject has no versions in the namespace's schema registry.", "List the subjects, or register a schema: geminga schema ls, geminga schema add."},
	ReasonSchemaNotFound:       {codes.NotFound, RetryNever, "The namespace's registry has no such schema, or the subject has no such version.", "Check the namespace, since each has its own ids, and list the versions: geminga schema ls."},
	ReasonInvalidSchema:        {codes.InvalidArgument, RetryNever, "The schema cannot be parsed, exceeds a limit, or refers to a version that does not exist.", "Correct what the message names, and register the schemas that it refers to first."},
	ReasonIncompatibleSchema:   {codes.FailedPrecondition, RetryNever, "The schema breaks the subject's compatibility mode; the message says which change breaks which reader.", "Change the schema, use another subject, or change the mode: geminga schema config."},
	ReasonSchemaInUse:          {codes.FailedPrecondition, RetryNever, "Another schema refers to the version, so it was not deleted.", "Delete the versions that refer to it first."},
	ReasonSchemaChangeRefused:  {codes.FailedPrecondition, RetryNever, "The subject's mode or the state of its versions does not allow this change.", "Do what the message names first, such as changing the mode: geminga schema config."},
	ReasonTooManySchemas:       {codes.ResourceExhausted, RetryNever, "The namespace's schema registry has reached its size limit.", "Delete unused versions permanently, or use another namespace: geminga schema rm."},
	ReasonSchemaViolation:      {codes.InvalidArgument, RetryNever, "The topic validates messages, and a value names no version of its subject or does not match it; nothing of the batch was stored.", "Publish with a registered schema, or change the policy: geminga schema add, geminga policy set."},
}
