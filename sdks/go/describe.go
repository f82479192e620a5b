package geminga

import (
	"context"

	"google.golang.org/protobuf/proto"

	"geminga.io/sdks/go/adminv1"
)

// Topic is the description of a topic and its segments.
type Topic = adminv1.Topic

// Subscription is the description of a subscription, with its settings and its backlog on each segment.
type Subscription = adminv1.Subscription

// SplitSegmentResponse is the result of [Admin.SplitSegment].
type SplitSegmentResponse = adminv1.SplitSegmentResponse

// adminCall makes a call, either once or with retries.
type adminCall func(ctx context.Context, method string, request, reply proto.Message) error

// ListTopics lists those of a namespace. Each page is retried until the client's open timeout.
func (a Admin) ListTopics(ctx context.Context, namespace string) ([]*Topic, error) {
	return listTopics(ctx, a.retried, namespace)
}

// DescribeTopic describes a topic and its segments. It is retried until the client's open timeout.
func (a Admin) DescribeTopic(ctx context.Context, topic string) (*Topic, error) {
	return describeTopic(ctx, a.retried, topic)
}

// ListSubscriptions lists those of a topic. Each page is retried until the client's open timeout.
func (a Admin) ListSubscriptions(ctx context.Context, topic string) ([]*Subscription, error) {
	return listSubscriptions(ctx, a.retried, topic)
}

// DescribeSubscription describes a subscription, with its backlog on each segment. It is retried until the client's open timeout.
func (a Admin) DescribeSubscription(ctx context.Context, topic, name string) (*Subscription, error) {
	return describeSubscription(ctx, a.retried, topic, name)
}

// Topics is [Admin.ListTopics] without retries.
func (a Admin) Topics(ctx context.Context, namespace string) ([]*Topic, error) {
	return listTopics(ctx, a.client.callOnce, namespace)
}

// Topic is [Admin.DescribeTopic] without retries.
func (a Admin) Topic(ctx context.Context, topic string) (*Topic, error) {
	return describeTopic(ctx, a.client.callOnce, topic)
}

// Subscriptions is [Admin.ListSubscriptions] without retries.
func (a Admin) Subscriptions(ctx context.Context, topic string) ([]*Subscription, error) {
	return listSubscriptions(ctx, a.client.callOnce, topic)
}

// Subscription is [Admin.DescribeSubscription] without retries.
func (a Admin) Subscription(ctx context.Context, topic, name string) (*Subscription, error) {
	return describeSubscription(ctx, a.client.callOnce, topic, name)
}

func listTopics(ctx context.Context, call adminCall, namespace string) ([]*Topic, error) {
	return listing(func(token string) ([]*Topic, string, error) {
		var page adminv1.ListTopicsResponse
		request := &adminv1.ListTopicsRequest{Namespace: namespace, PageSize: pageItems, PageToken: token}
		err := call(ctx, adminv1.Admin_ListTopics_FullMethodName, request, &page)
		return page.Topics, page.NextPageToken, err
	})
}

func describeTopic(ctx context.Context, call adminCall, topic string) (*Topic, error) {
	topic, err := fullTopic(topic)
	if err != nil {
		return nil, err
	}
	described := new(Topic)
	if err := call(ctx, adminv1.Admin_DescribeTopic_FullMethodName, &adminv1.DescribeTopicRequest{Name: topic}, described); err != nil {
		return nil, err
	}
	return described, nil
}

func listSubscriptions(ctx context.Context, call adminCall, topic string) ([]*Subscription, error) {
	topic, err := fullTopic(topic)
	if err != nil {
		return nil, err
	}
	return listing(func(token string) ([]*Subscription, string, error) {
		var page adminv1.ListSubscriptionsResponse
		request := &adminv1.ListSubscriptionsRequest{Topic: topic, PageSize: pageItems, PageToken: token}
		err := call(ctx, adminv1.Admin_ListSubscriptions_FullMethodName, request, &page)
		return page.Subscriptions, page.NextPageToken, err
	})
}

func describeSubscription(ctx context.Context, call adminCall, topic, name string) (*Subscription, error) {
	topic, err := subscriptionOf(topic, name)
	if err != nil {
		return nil, err
	}
	described := new(Subscription)
	request := &adminv1.DescribeSubscriptionRequest{Topic: topic, Name: name}
	if err := call(ctx, adminv1.Admin_DescribeSubscription_FullMethodName, request, described); err != nil {
		return nil, err
	}
	return described, nil
}
