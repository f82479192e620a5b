"""Tenants, namespaces, topics, subscriptions, dead letters and policies. Most answers are of `geminga.admin.v1`."""

from collections.abc import Iterable
from typing import Literal, Unpack

from google.protobuf.message import Message as Proto

from ._changes import Changes, changed
from ._dead_letters import DeadLetter, DeadLetterFilter, dead_letter, filter_on_the_wire, selection_on_the_wire
from ._errors import Damaged
from ._names import name, namespace_name, positive, topic_name, unsigned
from ._queues import ignored
from ._session import Session
from ._settings import STARTS, QueueSettings, Settings, Start, choice, queue_on_the_wire, settings_on_the_wire
from .admin.v1 import admin_pb2 as wire
from .admin.v1 import console_pb2 as console
from .reasons import InvalidRequest
from .v1.common_pb2 import PARTITIONER_KAFKA, PARTITIONER_PULSAR, PARTITIONER_UNSPECIFIED, Policies

_Listing = (
    wire.ListTenantsRequest
    | wire.ListNamespacesRequest
    | wire.ListTopicsRequest
    | wire.ListSubscriptionsRequest
    | wire.CheckPoliciesRequest
)

_PAGE_ITEMS, _PAGES_MAX = 500, 2_000
_PAGE_LETTERS = 200
_PARTITIONERS = {"ranges": PARTITIONER_UNSPECIFIED, "kafka": PARTITIONER_KAFKA, "pulsar": PARTITIONER_PULSAR}


class Admin:
    """Every create may be repeated with equal parameters."""

    def __init__(self, session: Session, client: object) -> None:
        self._session, self._client = session, client

    async def _call[R: Proto](self, request: Proto, reply: type[R], service: str = "Admin") -> R:
        method = type(request).__name__.removesuffix("Request")
        return await self._session.call(f"/geminga.admin.v1.{service}/{method}", request, reply)

    async def _configure(
        self, request: wire.CreateSubscriptionRequest | wire.UpdateSubscriptionRequest
    ) -> wire.Subscription:
        subscription = await self._call(request, wire.Subscription)
        if error := ignored(request.queue, subscription.HasField("queue")):
            raise error
        return subscription

    async def _pages[
        Page: (
            wire.ListTenantsResponse,
            wire.ListNamespacesResponse,
            wire.ListTopicsResponse,
            wire.ListSubscriptionsResponse,
            wire.CheckPoliciesResponse,
        )
    ](self, request: _Listing, reply: type[Page]) -> list[Page]:
        pages: list[Page] = []
        if not isinstance(request, wire.CheckPoliciesRequest):
            request.page_size = _PAGE_ITEMS
        while len(pages) < _PAGES_MAX:
            pages.append(await self._call(request, reply))
            request.page_token = pages[-1].next_page_token
            if not request.page_token:
                return pages
        raise Damaged(f"a listing does not end after {_PAGES_MAX} pages")

    async def create_tenant(self, tenant: str) -> wire.Tenant:
        """Creates a tenant."""
        return await self._call(wire.CreateTenantRequest(name=name("tenant", tenant)), wire.Tenant)

    async def list_tenants(self) -> list[wire.Tenant]:
        """The tenants."""
        pages = await self._pages(wire.ListTenantsRequest(), wire.ListTenantsResponse)
        return [tenant for page in pages for tenant in page.tenants]

    async def describe_tenant(self, tenant: str) -> wire.Tenant:
        """One tenant."""
        return await self._call(wire.DescribeTenantRequest(name=name("tenant", tenant)), wire.Tenant)

    async def delete_tenant(self, tenant: str) -> None:
        """Deletes a tenant that has no namespaces."""
        await self._call(wire.DeleteTenantRequest(name=name("tenant", tenant)), wire.DeleteTenantResponse)

    async def create_namespace(self, namespace: str, *, auto_create_topics: bool | None = None) -> wire.Namespace:
        """Creates `tenant/namespace`. With `auto_create_topics`, producers may create its topics."""
        request = wire.CreateNamespaceRequest(name=namespace_name(namespace))
        if auto_create_topics is not None:
            request.auto_create_topics = auto_create_topics
        return await self._call(request, wire.Namespace)

    async def list_namespaces(self, tenant: str = "public") -> list[wire.Namespace]:
        """All namespaces of a tenant."""
        request = wire.ListNamespacesRequest(tenant=name("tenant", tenant))
        return [one for page in await self._pages(request, wire.ListNamespacesResponse) for one in page.namespaces]

    async def describe_namespace(self, namespace: str) -> wire.Namespace:
        """One namespace."""
        return await self._call(wire.DescribeNamespaceRequest(name=namespace_name(namespace)), wire.Namespace)

    async def delete_namespace(self, namespace: str) -> None:
        """Deletes a namespace that has no topics, with its schema registry."""
        await self._call(wire.DeleteNamespaceRequest(name=namespace_name(namespace)), wire.DeleteNamespaceResponse)

    async def create_topic(
        self, topic: str, *, segments: int = 1, partitioner: Literal["ranges", "kafka", "pulsar"] = "ranges"
    ) -> wire.Topic:
        """The partitioners "kafka" and "pulsar" place keys as those Java clients do."""
        request = wire.CreateTopicRequest(
            name=topic_name(topic),
            segments=unsigned("segments", segments, 32),
            partitioner=choice("partitioner", partitioner, _PARTITIONERS),
        )
        created = await self._call(request, wire.Topic)
        if created.HasField("layout") and created.layout.partitioner != request.partitioner:
            raise InvalidRequest(f"the server does not support partitioners: it created {request.name} with key ranges")
        return created

    async def grow_topic(self, topic: str, *, segments: int, unordered: bool = False) -> wire.Topic:
        """Gives a topic more segments, up to the given total. With hash ranges it splits the widest, as below.

        With another partitioner keys move and stored messages do not: order per key does not hold across the change.
        """
        count = unsigned("segments", segments, 32)
        request = wire.UpdateTopicRequest(name=topic_name(topic), segments=count, unordered=unordered)
        return await self._call(request, wire.Topic)

    async def set_strict_publish(self, topic: str, is_strict: bool) -> wire.Topic:
        """Sets whether the topic's rules for keys, sizes, timestamps and tombstones bind every protocol."""
        return await self._call(wire.UpdateTopicRequest(name=topic_name(topic), strict_publish=is_strict), wire.Topic)

    async def split_segment(
        self, topic: str, segment: int, *, at: int | None = None, dry_run: bool = False, unordered: bool = False
    ) -> wire.SplitSegmentResponse:
        """Gives the hashes from `at` on (default: the upper half) to a new segment, and keeps the order per key.

        Raises OrderAtRisk if some client could see a key's messages out of order, unless `unordered` accepts that.
        """
        request = wire.SplitSegmentRequest(
            name=topic_name(topic),
            segment=unsigned("segment", segment, 32),
            at=None if at is None else unsigned("at", at, 32),
            dry_run=dry_run,
            unordered=unordered,
        )
        return await self._call(request, wire.SplitSegmentResponse)

    async def list_topics(self, namespace: str = "public/default") -> list[wire.Topic]:
        """All topics of a namespace."""
        request = wire.ListTopicsRequest(namespace=namespace_name(namespace))
        return [topic for page in await self._pages(request, wire.ListTopicsResponse) for topic in page.topics]

    async def describe_topic(self, topic: str) -> wire.Topic:
        """One topic, with its segments."""
        return await self._call(wire.DescribeTopicRequest(name=topic_name(topic)), wire.Topic)

    async def delete_topic(self, topic: str) -> None:
        """Deletes a topic with its messages and subscriptions."""
        await self._call(wire.DeleteTopicRequest(name=topic_name(topic)), wire.DeleteTopicResponse)

    async def create_subscription(
        self,
        topic: str,
        subscription: str,
        *,
        start: Start = "latest",
        settings: Settings | None = None,
        queue: QueueSettings | None = None,
    ) -> wire.Subscription:
        """Creates a subscription, which keeps the messages from `start` on until they are settled."""
        request = wire.CreateSubscriptionRequest(
            topic=topic_name(topic),
            name=name("subscription", subscription),
            start=choice("start", start, STARTS),
            settings=settings_on_the_wire(settings),
            queue=queue_on_the_wire(queue),
        )
        return await self._configure(request)

    async def list_subscriptions(self, topic: str) -> list[wire.Subscription]:
        """All subscriptions of a topic."""
        pages = await self._pages(
            wire.ListSubscriptionsRequest(topic=topic_name(topic)), wire.ListSubscriptionsResponse
        )
        return [subscription for page in pages for subscription in page.subscriptions]

    async def describe_subscription(self, topic: str, subscription: str) -> wire.Subscription:
        """One subscription, with its settings and its position in each segment."""
        request = wire.DescribeSubscriptionRequest(topic=topic_name(topic), name=name("subscription", subscription))
        return await self._call(request, wire.Subscription)

    async def update_subscription(
        self,
        topic: str,
        subscription: str,
        settings: Settings | None = None,
        *,
        queue: QueueSettings | None = None,
        **changes: Unpack[Changes],
    ) -> wire.Subscription:
        """Changes the named fields, as in `attempts_max=5, ttl=60`, and keeps all others.

        `settings` instead replaces the whole retry policy and the lease, and `queue` all queue settings.
        `type` can change only while the subscription has no consumers.
        """
        if settings is None and queue is None:
            stored = await self.describe_subscription(topic, subscription)
            return await self._configure(changed(stored, changes)) if changes else stored
        if changes:
            raise InvalidRequest("give either the fields to change, or whole `settings` and `queue`")
        request = wire.UpdateSubscriptionRequest(
            topic=topic_name(topic),
            name=name("subscription", subscription),
            settings=settings_on_the_wire(settings),
            queue=queue_on_the_wire(queue),
        )
        return await self._configure(request)

    async def purge_subscription(self, topic: str, subscription: str) -> int:
        """Settles every message that no consumer holds. Returns how many there were."""
        request = wire.PurgeSubscriptionRequest(topic=topic_name(topic), name=name("subscription", subscription))
        return (await self._call(request, wire.PurgeSubscriptionResponse)).purged

    async def skip_barrier(self, topic: str, subscription: str) -> list[int]:
        """Lets the children of splits deliver before their parents are settled, which gives up the order per key.

        Returns the segments that were waiting.
        """
        request = wire.SkipBarrierRequest(topic=topic_name(topic), name=name("subscription", subscription))
        return list((await self._call(request, wire.SkipBarrierResponse)).segments)

    async def delete_subscription(self, topic: str, subscription: str) -> None:
        """Deletes a subscription with its backlog."""
        request = wire.DeleteSubscriptionRequest(topic=topic_name(topic), name=name("subscription", subscription))
        await self._call(request, wire.DeleteSubscriptionResponse)

    async def backlog(self, topic: str, subscription: str) -> int:
        """Returns the number of unsettled messages in all segments."""
        return sum(
            cursor.backlog_messages for cursor in (await self.describe_subscription(topic, subscription)).cursors
        )

    async def list_dead_letters(
        self, topic: str, subscription: str, *, filter: DeadLetterFilter | None = None, messages_max: int = 100
    ) -> list[DeadLetter]:
        """The dead letters of a subscription that were neither replayed nor discarded: by segment, the oldest first."""
        request = console.ListDeadLettersRequest(
            topic=topic_name(topic), subscription=name("subscription", subscription), filter=filter_on_the_wire(filter)
        )
        letters: list[DeadLetter] = []
        while len(letters) < positive("messages_max", messages_max):
            request.page_size = min(messages_max - len(letters), _PAGE_LETTERS)
            page = await self._call(request, console.ListDeadLettersResponse, "Console")
            letters += map(dead_letter, page.letters)
            request.page_token = page.next_page_token
            if not request.page_token:
                break
        return letters

    async def replay_dead_letters(
        self, topic: str, subscription: str, *, filter: DeadLetterFilter | None = None
    ) -> int:
        """Redelivers dead letters to their subscription, each once, and returns their number. By default all of them.

        A call that fails may have replayed some, and may be repeated. A filter without a condition is refused.
        """
        request = console.ReplayDeadLettersRequest(
            topic=topic_name(topic),
            subscription=name("subscription", subscription),
            filter=selection_on_the_wire(filter),
        )
        await self.list_dead_letters(topic, subscription, messages_max=1)  # a server that ignores filters refuses this
        replayed = 0
        while True:
            page = await self._call(request, console.ReplayDeadLettersResponse, "Console")
            replayed, request.page_token = replayed + page.replayed, page.next_page_token
            if not request.page_token:
                return replayed

    async def discard_dead_letters(
        self, topic: str, subscription: str, *, filter: DeadLetterFilter | None = None
    ) -> int:
        """Removes dead letters without a delivery, and returns their number. By default all of them.

        A call that fails may have discarded some, and may be repeated. A filter without a condition is refused.
        """
        request = console.DiscardDeadLettersRequest(
            topic=topic_name(topic),
            subscription=name("subscription", subscription),
            filter=selection_on_the_wire(filter),
            all=filter is None,
        )
        discarded = 0
        while True:
            page = await self._call(request, console.DiscardDeadLettersResponse, "Console")
            discarded, request.page_token = discarded + page.discarded, page.next_page_token
            if not request.page_token:
                return discarded

    async def get_policies(self, scope: str) -> wire.PoliciesResponse:
        """`scope` is empty for the cluster, or a tenant, `tenant/namespace` or `tenant/namespace/topic`."""
        return await self._call(wire.GetPoliciesRequest(scope=scope), wire.PoliciesResponse)

    async def set_policies(
        self, scope: str, policies: Policies | None = None, *, unset: Iterable[str] = ()
    ) -> wire.PoliciesResponse:
        """Sets the fields that are present; those in `unset` are inherited again."""
        request = wire.SetPoliciesRequest(scope=scope, policies=policies or Policies(), unset=unset)
        return await self._call(request, wire.PoliciesResponse)

    async def check_policies(
        self, scope: str, policies: Policies | None = None, *, unset: Iterable[str] = ()
    ) -> list[wire.TopicRetention]:
        """Returns what the scope's topics keep, and what `set_policies` would delete. It changes nothing."""
        request = wire.CheckPoliciesRequest(scope=scope, policies=policies or Policies(), unset=unset)
        return [topic for page in await self._pages(request, wire.CheckPoliciesResponse) for topic in page.topics]
