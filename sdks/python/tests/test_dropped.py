"""A consumer that the application has dropped stays open for the messages that it has not settled."""

import asyncio
import gc
from typing import Any

import pytest
from conftest import TIMEOUT, eventually, publish

import geminga
from geminga.sync import Client

SOURCES = pytest.mark.parametrize("options", [{}, {"window_messages": 10}], ids=["jobs", "prefetch"])


def collect(client: Client) -> None:
    """A close by the collector runs on the SDK's thread, before the answer to a later call."""
    gc.collect()
    client.admin.list_tenants()


@SOURCES
def test_a_message_keeps_its_consumer_open(client: Client, topic: str, options: dict[str, Any]) -> None:
    publish(client, topic, 1)
    shared = geminga.Settings("shared")
    message = client.consumer(topic, "work", start="earliest", settings=shared, **options).receive(TIMEOUT)
    collect(client)
    message.extend()
    collect(client)
    message.accept()
    eventually(lambda: client.admin.backlog(topic, "work") == 0)


def test_a_batch_keeps_its_consumer_and_its_client_open(client: Client, server: str, topic: str) -> None:
    publish(client, topic, 2)
    messages = Client(server).consumer(topic, "work", start="earliest").receive_batch(2, TIMEOUT)
    for message in messages:
        collect(client)
        message.accept()
    eventually(lambda: client.admin.backlog(topic, "work") == 0)


def test_the_same_holds_under_asyncio(client: Client, server: str, topic: str) -> None:
    async def main() -> None:
        async with geminga.Client(server) as own:
            message = await (await own.consumer(topic, "one", start="earliest")).receive(TIMEOUT)
            [other] = await (await own.consumer(topic, "batch", start="earliest")).receive_batch(1, 0)
            collect(client)
            await message.accept()
            await other.accept()

    publish(client, topic, 1)
    asyncio.run(main())
    eventually(lambda: client.admin.backlog(topic, "one") + client.admin.backlog(topic, "batch") == 0)


def test_a_transaction_commits_the_message_of_a_dropped_consumer(client: Client, topic: str) -> None:
    publish(client, topic, 1)
    with client.transaction() as txn:
        txn.accept(client.consumer(topic, "work", start="earliest").receive(TIMEOUT))
        collect(client)
    eventually(lambda: client.admin.backlog(topic, "work") == 0)


def test_a_settled_message_does_not_keep_the_subscription(client: Client, topic: str) -> None:
    publish(client, topic, 2)
    message = client.consumer(topic, "work", start="earliest").receive(TIMEOUT)
    message.accept()
    collect(client)
    with client.consumer(topic, "work") as consumer:
        assert (message.value, consumer.receive(TIMEOUT).value) == (b"0", b"1")
