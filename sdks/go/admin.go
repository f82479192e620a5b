package geminga

import (
	"cmp"
	"context"

	"google.golang.org/protobuf/proto"

	"geminga.io/sdks/go/adminv1"
	pb "geminga.io/sdks/go/gemingav1"
)

const (
	pageItems = 500
	// pagesMax ends a listing whose server never does.
	pagesMax = 2000
)

// Admin administers tenants, namespaces (tenant/namespace), topics, subscriptions, dead letters and policies. Every create may be
// repeated with equal parameters. A call is made once unless it says otherwise, and bounded by the client's open timeout.
type Admin struct{ client *Client }

// Admin returns the administrative calls.
func (c *Client) Admin() Admin { return Admin{c} }

func administer[Reply any, P interface {
	*Reply
	proto.Message
}](ctx context.Context, a Admin, method string, request proto.Message) (*Reply, error) {
	reply := new(Reply)
	if err := a.client.callOnce(ctx, method, request, P(reply)); err != nil {
		return nil, err
	}
	return reply, nil
}

func (a Admin) retried(ctx context.Context, method string, request, reply proto.Message) error {
	_, err := a.client.call(ctx, a.client.openTimeout, method, request, reply)
	return err
}

// listing gathers all pages.
func listing[T any](page func(token string) (items []*T, next string, err error)) (all []*T, _ error) {
	token := ""
	for range pagesMax {
		items, next, err := page(token)
		if err != nil {
			return nil, err
		}
		if all, token = append(all, items...), next; token == "" {
			return all, nil
		}
	}
	return nil, failure(ErrDamaged, "the listing has more than %d pages", pagesMax)
}

// CreateTenant creates a tenant.
func (a Admin) CreateTenant(ctx context.Context, name string) (*adminv1.Tenant, error) {
	request := &adminv1.CreateTenantRequest{Name: name}
	return administer[adminv1.Tenant](ctx, a, adminv1.Admin_CreateTenant_FullMethodName, request)
}

// Tenants lists all tenants.
func (a Admin) Tenants(ctx context.Context) ([]*adminv1.Tenant, error) {
	return listing(func(token string) ([]*adminv1.Tenant, string, error) {
		request := &adminv1.ListTenantsRequest{PageSize: pageItems, PageToken: token}
		page, err := administer[adminv1.ListTenantsResponse](ctx, a, adminv1.Admin_ListTenants_FullMethodName, request)
		return page.GetTenants(), page.GetNextPageToken(), err
	})
}

// Tenant describes a tenant.
func (a Admin) Tenant(ctx context.Context, name string) (*adminv1.Tenant, error) {
	request := &adminv1.DescribeTenantRequest{Name: name}
	return administer[adminv1.Tenant](ctx, a, adminv1.Admin_DescribeTenant_FullMethodName, request)
}

// DeleteTenant deletes a tenant without namespaces.
func (a Admin) DeleteTenant(ctx context.Context, name string) error {
	request := &adminv1.DeleteTenantRequest{Name: name}
	return a.client.callOnce(ctx, adminv1.Admin_DeleteTenant_FullMethodName, request, new(adminv1.DeleteTenantResponse))
}

// CreateNamespace creates a namespace, and says whether its topics are created on first use.
func (a Admin) CreateNamespace(ctx context.Context, name string, autoCreateTopics bool) (*adminv1.Namespace, error) {
	request := &adminv1.CreateNamespaceRequest{Name: name, AutoCreateTopics: &autoCreateTopics}
	return administer[adminv1.Namespace](ctx, a, adminv1.Admin_CreateNamespace_FullMethodName, request)
}

// Namespaces lists those of a tenant.
func (a Admin) Namespaces(ctx context.Context, tenant string) ([]*adminv1.Namespace, error) {
	return listing(func(token string) ([]*adminv1.Namespace, string, error) {
		request := &adminv1.ListNamespacesRequest{Tenant: tenant, PageSize: pageItems, PageToken: token}
		page, err := administer[adminv1.ListNamespacesResponse](ctx, a, adminv1.Admin_ListNamespaces_FullMethodName, request)
		return page.GetNamespaces(), page.GetNextPageToken(), err
	})
}

// Namespace describes a namespace.
func (a Admin) Namespace(ctx context.Context, name string) (*adminv1.Namespace, error) {
	request := &adminv1.DescribeNamespaceRequest{Name: name}
	return administer[adminv1.Namespace](ctx, a, adminv1.Admin_DescribeNamespace_FullMethodName, request)
}

// DeleteNamespace deletes a namespace without topics.
func (a Admin) DeleteNamespace(ctx context.Context, name string) error {
	request := &adminv1.DeleteNamespaceRequest{Name: name}
	return a.client.callOnce(ctx, adminv1.Admin_DeleteNamespace_FullMethodName, request, new(adminv1.DeleteNamespaceResponse))
}

// Partitioner says how a key finds its segment. A topic's description has it in its Layout.
type Partitioner = pb.Partitioner

const (
	// PartitionerRanges: by the segments' ranges of [KeyHash].
	PartitionerRanges = pb.Partitioner_PARTITIONER_UNSPECIFIED
	// PartitionerKafka: as Kafka's Java client does. Such a topic can grow.
	PartitionerKafka = pb.Partitioner_PARTITIONER_KAFKA
	// PartitionerPulsar: as Pulsar's Java client does. Such a topic can grow.
	PartitionerPulsar = pb.Partitioner_PARTITIONER_PULSAR
)

// CreateTopic creates a topic with so many segments; 0 is one.
func (a Admin) CreateTopic(ctx context.Context, topic string, segments uint32) (*Topic, error) {
	return a.CreateTopicAs(ctx, topic, segments, PartitionerRanges)
}

// CreateTopicAs is CreateTopic with this partitioner.
func (a Admin) CreateTopicAs(ctx context.Context, topic string, segments uint32, partitioner Partitioner) (*Topic, error) {
	topic, err := fullTopic(topic)
	if err != nil {
		return nil, err
	}
	request := &adminv1.CreateTopicRequest{Name: topic, Segments: segments, Partitioner: partitioner}
	created, err := administer[adminv1.Topic](ctx, a, adminv1.Admin_CreateTopic_FullMethodName, request)
	if layout := created.GetLayout(); layout != nil && layout.Partitioner != partitioner {
		return nil, refusal(ReasonInvalidRequest, "the server does not support partitioners: it created %s with key ranges", topic)
	}
	return created, err
}

// GrowTopic gives a topic more segments, so many in all. With [PartitionerRanges] it splits the widest ranges, which keeps the order per
// key. With another partitioner keys move and stored messages do not: order per key does not hold across the change.
func (a Admin) GrowTopic(ctx context.Context, topic string, segments uint32) (*Topic, error) {
	return a.growTopic(ctx, topic, segments, false)
}

// GrowTopicUnordered is [Admin.GrowTopic], but it also splits where that would fail with [ReasonOrderAtRisk].
func (a Admin) GrowTopicUnordered(ctx context.Context, topic string, segments uint32) (*Topic, error) {
	return a.growTopic(ctx, topic, segments, true)
}

func (a Admin) growTopic(ctx context.Context, topic string, segments uint32, unordered bool) (*Topic, error) {
	topic, err := fullTopic(topic)
	if err != nil {
		return nil, err
	}
	request := &adminv1.UpdateTopicRequest{Name: topic, Segments: segments, Unordered: unordered}
	return administer[adminv1.Topic](ctx, a, adminv1.Admin_UpdateTopic_FullMethodName, request)
}

// SetStrictPublish sets whether the topic's rules for keys, sizes, timestamps and tombstones bind the publishers of every protocol, or
// only Kafka's.
func (a Admin) SetStrictPublish(ctx context.Context, topic string, isStrict bool) (*Topic, error) {
	topic, err := fullTopic(topic)
	if err != nil {
		return nil, err
	}
	request := &adminv1.UpdateTopicRequest{Name: topic, StrictPublish: &isStrict}
	return administer[adminv1.Topic](ctx, a, adminv1.Admin_UpdateTopic_FullMethodName, request)
}

// SplitOptions are the settings of [Admin.SplitSegment].
type SplitOptions struct {
	// At is the first hash of the new segment. Default: the middle of the range. With it, a repeated call changes nothing.
	At *uint32
	// DryRun returns what would happen, and changes nothing.
	DryRun bool
	// Unordered splits although some clients may see a key's messages out of order. Otherwise the error is [ReasonOrderAtRisk].
	Unordered bool
}

// SplitSegment gives the upper part of a segment's hash range to a new segment, and keeps the order per key.
func (a Admin) SplitSegment(ctx context.Context, topic string, segment uint32, options *SplitOptions) (*SplitSegmentResponse, error) {
	topic, err := fullTopic(topic)
	if err != nil {
		return nil, err
	}
	o := orZero(options)
	request := &adminv1.SplitSegmentRequest{Name: topic, Segment: segment, At: o.At, DryRun: o.DryRun, Unordered: o.Unordered}
	return administer[adminv1.SplitSegmentResponse](ctx, a, adminv1.Admin_SplitSegment_FullMethodName, request)
}

// DeleteTopic deletes a topic with its messages and subscriptions.
func (a Admin) DeleteTopic(ctx context.Context, topic string) error {
	topic, err := fullTopic(topic)
	if err != nil {
		return err
	}
	request := &adminv1.DeleteTopicRequest{Name: topic}
	return a.client.callOnce(ctx, adminv1.Admin_DeleteTopic_FullMethodName, request, new(adminv1.DeleteTopicResponse))
}

// CreateSubscription creates a subscription; without a start, at the latest message.
func (a Admin) CreateSubscription(ctx context.Context, topic, name string, start Start, settings Settings) (*Subscription, error) {
	return a.CreateSubscriptionWith(ctx, topic, name, start, settings, QueueSettings{})
}

// CreateSubscriptionWith also sets a filter, priorities, expiry or length limits. A syntax error is [ReasonInvalidFilter].
func (a Admin) CreateSubscriptionWith(
	ctx context.Context, topic, name string, start Start, settings Settings, queue QueueSettings,
) (*Subscription, error) {
	topic, err := subscriptionOf(topic, name)
	if err != nil {
		return nil, err
	}
	request := &adminv1.CreateSubscriptionRequest{Topic: topic, Name: name, Start: cmp.Or(start, StartLatest), Settings: settings.frame()}
	if queue != (QueueSettings{}) {
		request.Queue = queue.frame()
	}
	return a.configure(ctx, adminv1.Admin_CreateSubscription_FullMethodName, request, request.Queue)
}

func (a Admin) configure(ctx context.Context, method string, request proto.Message, queue *pb.QueueSettings) (*Subscription, error) {
	subscription, err := administer[adminv1.Subscription](ctx, a, method, request)
	if err != nil {
		return nil, err
	}
	if err := checkApplied(queue, subscription.Queue); err != nil {
		return nil, err
	}
	return subscription, nil
}

// UpdateSubscription replaces the retry policy and the lease; the type and the queue settings stay. To change single fields, use
// [Admin.UpdateSubscriptionFields].
func (a Admin) UpdateSubscription(ctx context.Context, topic, name string, settings Settings) (*Subscription, error) {
	return a.update(ctx, topic, name, settings, nil)
}

// UpdateSubscriptionWith also replaces all queue settings. A new filter applies to the messages that are neither settled nor held.
func (a Admin) UpdateSubscriptionWith(ctx context.Context, topic, name string, settings Settings, queue QueueSettings) (*Subscription, error) {
	return a.update(ctx, topic, name, settings, queue.frame())
}

func (a Admin) update(ctx context.Context, topic, name string, settings Settings, queue *pb.QueueSettings) (*Subscription, error) {
	topic, err := subscriptionOf(topic, name)
	if err != nil {
		return nil, err
	}
	request := &adminv1.UpdateSubscriptionRequest{Topic: topic, Name: name, Settings: cmp.Or(settings.frame(), &pb.SubscriptionSettings{}), Queue: queue}
	return a.configure(ctx, adminv1.Admin_UpdateSubscription_FullMethodName, request, queue)
}

// PurgeSubscription settles every message that no consumer holds, and returns how many there were.
func (a Admin) PurgeSubscription(ctx context.Context, topic, name string) (uint64, error) {
	topic, err := subscriptionOf(topic, name)
	if err != nil {
		return 0, err
	}
	request := &adminv1.PurgeSubscriptionRequest{Topic: topic, Name: name}
	reply, err := administer[adminv1.PurgeSubscriptionResponse](ctx, a, adminv1.Admin_PurgeSubscription_FullMethodName, request)
	return reply.GetPurged(), err
}

// SkipBarrier lets an ordered subscription deliver from the children of splits although their parents have unsettled messages, which
// later messages of a key can then overtake. It returns the segments that were waiting.
func (a Admin) SkipBarrier(ctx context.Context, topic, name string) ([]uint32, error) {
	topic, err := subscriptionOf(topic, name)
	if err != nil {
		return nil, err
	}
	request := &adminv1.SkipBarrierRequest{Topic: topic, Name: name}
	reply, err := administer[adminv1.SkipBarrierResponse](ctx, a, adminv1.Admin_SkipBarrier_FullMethodName, request)
	return reply.GetSegments(), err
}

// Backlog returns the number of a subscription's unsettled messages, in all segments. It is retried until the client's open timeout.
func (a Admin) Backlog(ctx context.Context, topic, name string) (messages uint64, _ error) {
	described, err := a.DescribeSubscription(ctx, topic, name)
	if err != nil {
		return 0, err
	}
	for _, cursor := range described.Cursors {
		messages += cursor.BacklogMessages
	}
	return messages, nil
}

// DeleteSubscription deletes a subscription.
func (a Admin) DeleteSubscription(ctx context.Context, topic, name string) error {
	topic, err := subscriptionOf(topic, name)
	if err != nil {
		return err
	}
	request := &adminv1.DeleteSubscriptionRequest{Topic: topic, Name: name}
	return a.client.callOnce(ctx, adminv1.Admin_DeleteSubscription_FullMethodName, request, new(adminv1.DeleteSubscriptionResponse))
}

// Policies tells those of a scope: "" (the cluster), tenant, tenant/namespace, or tenant/namespace/topic.
func (a Admin) Policies(ctx context.Context, scope string) (*adminv1.PoliciesResponse, error) {
	request := &adminv1.GetPoliciesRequest{Scope: scope}
	return administer[adminv1.PoliciesResponse](ctx, a, adminv1.Admin_GetPolicies_FullMethodName, request)
}

// SetPolicies sets the fields that are present; those named in unset are taken from the level above again.
func (a Admin) SetPolicies(ctx context.Context, scope string, policies *pb.Policies, unset ...string) (*adminv1.PoliciesResponse, error) {
	request := &adminv1.SetPoliciesRequest{Scope: scope, Policies: policies, Unset: unset}
	return administer[adminv1.PoliciesResponse](ctx, a, adminv1.Admin_SetPolicies_FullMethodName, request)
}

// CheckPolicies returns what the scope's topics keep, and what [Admin.SetPolicies] would delete. It changes nothing.
func (a Admin) CheckPolicies(ctx context.Context, scope string, policies *pb.Policies, unset ...string) ([]*adminv1.TopicRetention, error) {
	return listing(func(token string) ([]*adminv1.TopicRetention, string, error) {
		request := &adminv1.CheckPoliciesRequest{Scope: scope, Policies: policies, Unset: unset, PageToken: token}
		page, err := administer[adminv1.CheckPoliciesResponse](ctx, a, adminv1.Admin_CheckPolicies_FullMethodName, request)
		return page.GetTopics(), page.GetNextPageToken(), err
	})
}
