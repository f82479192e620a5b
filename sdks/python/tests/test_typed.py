"""Typed producers and handlers. tests/sdks/typed has the values of other SDKs and of other projects' clients."""

import asyncio
import inspect
import socket
from dataclasses import make_dataclass
from typing import Any

import pytest
from conftest import TIMEOUT, eventually, stored
from formats import FORMATS, Order

import geminga
from geminga import Schema, Settings, Undecodable, serde
from geminga._typed import ProducerOptions, SendOptions
from geminga.reasons import IncompatibleSchema, InvalidRequest
from geminga.sync import Client, Received

FIELDS: dict[str, Any] = {"id": 1 << 60, "customer": "Zoë", "items": ["tea", "jam"], "total": 7.5}
ORDER = Order(**FIELDS)
EACH_FORMAT = pytest.mark.parametrize("format", FORMATS)


def reasons(client: Client, topic: str, count: int) -> list[str]:
    eventually(lambda: len(client.admin.list_dead_letters(topic, "work")) == count)
    return [one.reason for one in sorted(client.admin.list_dead_letters(topic, "work"), key=lambda one: one.origin)]


@EACH_FORMAT
def test_a_pool_gets_the_values_and_rejects_what_cannot_be_decoded(client: Client, topic: str, format: str) -> None:
    kind, chosen = FORMATS[format]
    orders, order = client.typed(topic, chosen), kind(**FIELDS)
    with orders.producer() as producer:
        good = orders.encode(order)
        assert good is not None
        for bad in (good[:-3], None, b"\0\0\0\x7f\x7f\0"):
            producer.untyped.enqueue(bad)
        producer.send(order, key="k", headers={"__value_schema_id": b"\0\0\0\x7f\x7f", "a": b"b"})
    assert stored(client, topic)[-1] == good and good[0] == 0
    seen = []

    def handle(value: Any, message: Received) -> None:
        seen.append((value, message.key, message.headers))
        consumer.stop()

    with client.consumer(topic, "work", start="earliest") as consumer:
        consumer.run(client.typed(topic, chosen).handler(handle))
    assert seen == [(order, b"k", {"a": "b"})]
    cut, null, unknown = reasons(client, topic, 3)
    assert "the value cannot be decoded: " in cut and "tombstone" in null and "SCHEMA_NOT_FOUND" in unknown
    eventually(lambda: client.admin.backlog(topic, "work") == 0)


def test_a_batch_handler_gets_the_rest_of_its_batch(client: Client, topic: str) -> None:
    numbers, batches = client.typed(topic, serde.json(int)), list[list[int]]()
    with client.producer(topic) as producer:
        for value in ("1", '"two"', "3"):  # JSON needs no schema
            producer.enqueue(value)

    def handle(batch: list[tuple[int, Received]]) -> None:
        batches.append([number for number, _ in batch])
        consumer.stop()

    with client.consumer(topic, "work", start="earliest", settings=Settings("shared")) as consumer:
        consumer.run_batches(numbers.batch_handler(handle), 3, TIMEOUT)
    assert batches == [[1, 3]] and "valid integer" in reasons(client, topic, 1)[0]


def test_under_asyncio_values_keep_their_order_and_join_transactions(client: Client, server: str, topic: str) -> None:
    async def main() -> list[int | None]:
        seen: list[int | None] = []

        async def handle(batch: list[tuple[int | None, geminga.Received]]) -> None:
            seen.extend(number for number, _ in batch)
            if seen[-1] == 30:
                consumer.stop()

        async with geminga.Client(server) as own:
            numbers = own.typed(topic, serde.optional(serde.json(int)))
            with pytest.raises(geminga.Closed, match="not open"):
                await numbers.producer().send(0)
            async with numbers.producer(compression="lz4") as producer:
                await asyncio.gather(*(producer.send(number) for number in range(10)))
                await producer.enqueue(None)
                await producer.flush()
                aborted = await own.transaction()
                await producer.send_in(aborted, 20)
                await aborted.abort()
                async with own.transaction() as txn:
                    with pytest.raises(InvalidRequest, match="cannot be encoded"):
                        await producer.send_in(txn, "thirty")  # type: ignore[arg-type]
                    await producer.send_in(txn, 30, key="k")
            async with own.reader(topic) as reader:
                assert await numbers.decode(await reader.receive(TIMEOUT)) == 0
            async with own.consumer(topic, "work", start="earliest") as consumer:
                await consumer.run_batches(numbers.batch_handler(handle), 100, 0)
        return seen

    assert asyncio.run(main()) == [*range(10), None, 30]


def test_a_blocking_transaction_takes_values(client: Client, topic: str) -> None:
    orders = client.typed(topic, serde.avro(Order))
    with orders.producer() as producer, client.transaction() as txn:
        producer.send_in(txn, ORDER, priority=0)
    assert orders.decode(client.reader(topic).receive(TIMEOUT)) == ORDER


@EACH_FORMAT
@pytest.mark.parametrize("value", [None, "an order"])
def test_a_value_of_another_type_is_not_sent(client: Client, topic: str, format: str, value: object) -> None:
    with client.typed(topic, FORMATS[format][1]).producer() as producer, pytest.raises(InvalidRequest, match="encoded"):
        producer.send(value)
    assert client.peek(topic).next_offset == 0


def test_an_incompatible_schema_fails_before_anything_is_sent(client: Client, server: str, topic: str) -> None:
    changed = make_dataclass("Order", [("note", str)])

    async def main() -> None:
        async with geminga.Client(server) as own:
            await own.typed(topic, serde.avro(changed)).producer()

    client.typed(topic, serde.avro(Order)).encode(ORDER)
    with pytest.raises(IncompatibleSchema, match="note"):
        client.typed(topic, serde.avro(changed)).producer()
    with pytest.raises(IncompatibleSchema, match="note"):
        asyncio.run(main())


def test_a_registry_that_does_not_answer_costs_no_attempt(client: Client, server: str, topic: str) -> None:
    async def main(nowhere: str) -> list[tuple[Order, int]]:
        seen: list[tuple[Order, int]] = []
        cut_off, first = geminga.Client(nowhere, open_timeout=3).typed(topic, serde.avro(Order)), list[Any]()

        async def handle(order: Order, message: geminga.Received) -> None:
            seen.append((order, message.attempt))
            consumer.stop()

        async def choose(message: geminga.Received) -> None:
            first.append(message)
            await (cut_off if len(first) == 1 else orders).handler(handle)(message)

        async with geminga.Client(server) as own:
            orders, once = own.typed(topic, serde.avro(Order)), Settings("shared", attempts_max=1)
            async with own.consumer(topic, "work", start="earliest", settings=once) as consumer:
                await consumer.run(choose)
        assert len(first) == 2 and first[0]._hold.extended is not None
        with pytest.raises(geminga.Unavailable):
            await geminga.Client(nowhere, open_timeout=0.1).typed(topic, serde.avro(Order)).decode(first[0])
        return seen

    client.typed(topic, serde.avro(Order)).producer().send(ORDER)
    with socket.socket() as deaf:
        deaf.bind(("127.0.0.1", 0))
        assert asyncio.run(main(f"127.0.0.1:{deaf.getsockname()[1]}")) == [(ORDER, 1)]
    assert not client.admin.list_dead_letters(topic, "work")


def test_a_call_to_a_silent_server_names_it() -> None:
    async def main(address: str) -> None:
        await geminga.Client(address, open_timeout=0.5).typed("orders", serde.avro(Order)).encode(ORDER)

    with socket.create_server(("127.0.0.1", 0)) as silent:
        address = f"127.0.0.1:{silent.getsockname()[1]}"
        with pytest.raises(geminga.Unavailable, match=f"{address} has not answered in time"):
            asyncio.run(main(address))


def test_an_undecodable_value_that_ends_a_loop_uses_an_attempt(client: Client, topic: str) -> None:
    client.producer(topic).send("no order")
    orders = client.typed(topic, serde.json(Order))
    with pytest.raises(Undecodable, match="Invalid JSON"), client.consumer(topic, "work", start="earliest") as consumer:
        orders.decode(consumer.receive(TIMEOUT))
    assert client.consumer(topic, "work").receive(TIMEOUT).attempt == 2


def test_a_handler_of_the_other_api_ends_the_pool(client: Client, server: str, topic: str) -> None:
    async def handle(number: int, message: object) -> None: ...

    async def main() -> None:
        async with geminga.Client(server) as own, own.consumer(topic, "other", start="earliest") as consumer:
            await consumer.run(own.typed(topic, serde.json(int)).handler(print))  # type: ignore[arg-type]

    client.producer(topic).send("1")
    with pytest.raises(TypeError, match="must be `async def`"):
        asyncio.run(main())
    with pytest.raises(TypeError, match="cannot run an `async def`"):
        client.consumer(topic, "work", start="earliest").run(client.typed(topic, serde.json(int)).handler(handle))


def test_a_serde_of_another_library_works(client: Client, topic: str) -> None:
    class Quoted(serde.Serde[str]):
        def definition(self) -> serde.Definition:
            return serde.Definition(Schema("json", '{"type": "string"}'))

        def encode(self, value: str) -> bytes:
            return f'"{value}"'.encode()

        def decoder(self, written: serde.Written | None) -> serde.Decoder[str]:
            assert written is not None
            return lambda data: f"{written.type_name} {data.decode()}"

    words = client.typed(topic, Quoted())
    words.producer().send("hello")
    assert words.decode(client.reader(topic).receive(TIMEOUT)) == 'JSON "hello"'
    with pytest.raises(TypeError, match="expected a serde"):
        client.typed(topic, Order)  # type: ignore[arg-type]


def test_typed_producers_have_every_option() -> None:
    assert ProducerOptions.__optional_keys__ == set(inspect.getfullargspec(geminga.Client.producer).kwonlyargs)
    assert SendOptions.__optional_keys__ | {"headers"} == set(inspect.getfullargspec(geminga.Producer.send).kwonlyargs)
