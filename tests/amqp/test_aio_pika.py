"""aio-pika with its defaults: confirms, robust connections and its patterns."""

import asyncio

import aio_pika
import pytest
from aio_pika.patterns import JsonRPC


def test_concurrent_confirmed_publishes_arrive_once_and_an_unroutable_one_is_returned(address: str, name: str) -> None:
    async def run() -> None:
        async with await aio_pika.connect_robust(f"amqp://guest:guest@{address}/") as connection:
            channel = await connection.channel(on_return_raises=True)
            await channel.set_qos(prefetch_count=50)
            exchange = await channel.declare_exchange(name, aio_pika.ExchangeType.TOPIC)
            queue = await channel.declare_queue(name, durable=True)
            await queue.bind(exchange, "order.*.#")
            sent = [str(number).encode() for number in range(500)]
            await asyncio.gather(*(exchange.publish(aio_pika.Message(body), "order.paid") for body in sent))
            with pytest.raises(aio_pika.exceptions.PublishError):
                await exchange.publish(aio_pika.Message(b""), "order")
            got = []
            async with queue.iterator() as messages:
                async for message in messages:
                    await message.ack()
                    got.append(message.body)
                    if len(got) == len(sent):
                        break
            assert sorted(got) == sorted(sent)
            assert await queue.get(fail=False) is None

    asyncio.run(run())


def test_the_rpc_pattern_answers_concurrent_calls(address: str, name: str) -> None:
    async def double(*, number: int) -> int:
        return 2 * number

    async def run() -> None:
        url = f"amqp://guest:guest@{address}/"
        async with await aio_pika.connect_robust(url) as serving, await aio_pika.connect_robust(url) as calling:
            server, client = await JsonRPC.create(await serving.channel()), await JsonRPC.create(await calling.channel())
            await server.register(name, double, auto_delete=True)
            assert await asyncio.gather(*(client.call(name, {"number": number}) for number in range(20))) == list(range(0, 40, 2))

    asyncio.run(run())
