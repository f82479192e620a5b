"""The driver for the suite of all SDKs (tests/sdks): it calls the public API as JSON lines tell it to."""

import asyncio
import base64
import functools
import json
import os
import sys
import threading
import traceback
from collections import defaultdict
from collections.abc import Awaitable
from math import inf
from typing import Any

from opentelemetry import context, propagate

import geminga
from geminga.v1.schemas_pb2 import SchemaVersion

Json = dict[str, Any]

KINDS = {
    geminga.Refused: "refused",
    geminga.Unavailable: "unavailable",
    geminga.NotSent: "not_sent",
    geminga.Indeterminate: "indeterminate",
    geminga.NotHeld: "not_held",
    geminga.Closed: "closed",
    geminga.Damaged: "damaged",
}


def options(request: Json, *names: str) -> Json:
    """Those that are given, as the SDK names them: durations are seconds there."""
    given = [name for name in names if name in request]
    return {n.removesuffix("_ms"): request[n] / 1000 if n.endswith("_ms") else request[n] for n in given}


def settings(request: Json) -> geminga.Settings | None:
    given = options(request, "type", "lease_ms", "attempts_max")
    return geminga.Settings(**given) if given else None


def queue(request: Json) -> geminga.QueueSettings | None:
    return geminga.QueueSettings(**options(request["queue"], *request["queue"])) if "queue" in request else None


def schema(request: Json) -> geminga.Schema:
    return geminga.Schema(request["type"], request["text"], [tuple(one) for one in request.get("references", [])])


def shown_version(version: SchemaVersion) -> Json:
    return {"version": version.version, "schema_id": version.registered.id, "text": version.registered.schema.text}


def shown_payload(payload: geminga.Payload | None) -> Json | None:
    if payload is None:
        return None
    return {"schema_id": payload.schema.id, "indexes": payload.message_indexes, "data": encoded(payload.data)}


def position(word: Any) -> Any:
    if isinstance(word, str):
        return word
    return geminga.Offset(word["offset"]) if "offset" in word else geminga.TimeMs(word["time_ms"])


def decoded(text: str | None) -> bytes | None:
    return None if text is None else base64.b64decode(text)


def encoded(data: bytes | None) -> str | None:
    return None if data is None else base64.b64encode(data).decode()


def shown(message: geminga.Message) -> Json:
    return {
        "segment": message.segment,
        "offset": message.offset,
        "key": encoded(message.key),
        "value": encoded(None if message.is_null else message.value),
        "headers": [[name, encoded(value)] for name, value in message.all_headers],
        "event_time_ms": message.event_time_ms,
        "deliver_at_ms": message.deliver_at_ms,
        "priority": message.priority,
        "ttl_ms": None if message.ttl is None else round(message.ttl * 1000),
        "publish_time_ms": message.publish_time_ms,
        "attempt": message.attempt if isinstance(message, geminga.Received) else 0,
    }


async def check_by_key(message: geminga.HalfMessage) -> geminga.Decision:
    if message.key in (b"error", b"panic"):
        raise RuntimeError("as the key says")
    if message.key == b"hang":
        await asyncio.Event().wait()
    decisions = {b"commit": geminga.Decision.COMMIT, b"rollback": geminga.Decision.ROLLBACK}
    return decisions.get(message.key or b"", geminga.Decision.UNKNOWN)


class Call:
    """A handler that has started, and waits for `finish`."""

    def __init__(self, messages: list[geminga.Received]) -> None:
        self.messages, self.context = messages, context.get_current()
        self.finish: asyncio.Future[Json] = asyncio.Future()
        self.cancelled = asyncio.Event()


class Worker:
    def __init__(self, client: geminga.Client, consumer: geminga.Consumer, request: Json) -> None:
        self.client, self.consumer, self.is_cancellable = client, consumer, request.get("cancellable", False)
        self.calls: asyncio.Queue[Call | None] = asyncio.Queue()
        stop_timeout = request.get("stop_timeout_ms", inf) / 1000
        if "batch_max" in request:
            wait = request["batch_wait_ms"] / 1000
            run = consumer.run_batches(self.handle, request["batch_max"], wait, stop_timeout=stop_timeout)
        else:
            handlers = request.get("handlers", 16)
            run = consumer.run(lambda one: self.handle([one]), concurrency=handlers, stop_timeout=stop_timeout)
        self.running = asyncio.create_task(run)
        self.running.add_done_callback(lambda _: self.calls.put_nowait(None))

    async def handle(self, messages: list[geminga.Received]) -> None:
        self.calls.put_nowait(call := Call(messages))
        while not call.finish.done():
            try:
                await asyncio.shield(call.finish)
            except asyncio.CancelledError:
                call.cancelled.set()
                if self.is_cancellable:
                    raise
        request = call.finish.result()
        if request.get("how") == "release":
            for message in messages:
                message.release()
        elif request.get("how") == "abort":
            async with self.client.transaction() as txn:
                for message in messages:
                    txn.accept(message)
                raise RuntimeError(request.get("error"))
        elif "error" in request:
            raise RuntimeError(request["error"])

    async def next_call(self) -> Call:
        if (call := await self.calls.get()) is None:
            self.calls.put_nowait(None)
            raise self.running.exception() or geminga.Closed("the pool has ended")
        return call

    async def close(self) -> None:
        self.consumer.stop()
        await asyncio.wait([self.running])
        await self.consumer.close()


class Driver:
    """One method for each `op`."""

    client: geminga.Client

    def __init__(self) -> None:
        self.objects: dict[int, Any] = {}
        self.messages: dict[tuple[int, int], geminga.Received] = {}
        self.turns: defaultdict[int, asyncio.Lock] = defaultdict(asyncio.Lock)  # fair, so requests keep their order

    async def connect(self, request: Json) -> None:
        names = "servers", "token", "token_file", "ca_file", "cert_file", "key_file", "heartbeat_ms", "open_timeout_ms"
        self.client = geminga.Client(**options(request, *names, "zone"))

    async def producer(self, request: Json) -> None:
        names = "topic", "name", "compression", "batch_messages_max", "linger_ms", "message_timeout_ms", "memory_bytes"
        self.objects[request["id"]] = await self.client.producer(**options(request, *names))

    async def send(self, request: Json) -> Json:
        producer, txn = self.objects[request["producer"]], self.objects.get(request.get("txn", 0))
        if "job" in request or "trace" in request:  # until the end of this request's task
            context.attach(
                self.objects[request["job"]].context if "job" in request else propagate.extract(request["trace"])
            )
        enqueue = producer.enqueue if txn is None else functools.partial(txn.send, producer)
        async with self.turns[request["producer"]]:
            pending = await enqueue(
                decoded(request.get("value")),
                key=decoded(request.get("key")),
                headers=[(name, decoded(value)) for name, value in request.get("headers", [])],
                event_time_ms=request.get("event_time_ms"),
                deliver_at_ms=request.get("deliver_at_ms"),
                **options(request, "subject", "priority", "ttl_ms"),
            )
        if request.get("unobserved"):
            return {}
        receipt = await pending
        return {"segment": receipt.segment, "offset": receipt.offset, "duplicate": receipt.duplicate}

    async def in_turn(self, producer: int, work: Awaitable[None]) -> None:
        async with self.turns[producer]:
            pass
        await work  # begins before the next in line wakes up

    async def flush(self, request: Json) -> None:
        if "txn" in request:
            await self.objects[request["txn"]].flush()
        else:
            await self.in_turn(request["producer"], self.objects[request["producer"]].flush())

    async def transaction(self, request: Json) -> None:
        given = options(request, "namespace", "timeout_ms", "transactional_id")
        self.objects[request["id"]] = await self.client.transaction(**given)

    async def commit(self, request: Json) -> None:
        await self.objects[request["txn"]].commit()

    async def abort(self, request: Json) -> None:
        await self.objects[request["txn"]].abort()

    async def half_producer(self, request: Json) -> None:
        given = options(request, "topic", "check_after_ms", "check_interval_ms", "checks_max", "check_timeout_ms")
        self.objects[request["id"]] = await self.client.half_producer(**given, check=check_by_key)

    async def prepare(self, request: Json) -> Json:
        value, key = decoded(request.get("value")), decoded(request.get("key"))
        given = options(request, "priority", "ttl_ms")
        return {"half_id": await self.objects[request["half"]].prepare(value, key=key, **given)}

    async def commit_half(self, request: Json) -> Json:
        receipt = await self.objects[request["half"]].commit(request["half_id"])
        return {"segment": receipt.segment, "offset": receipt.offset, "duplicate": receipt.duplicate}

    async def rollback_half(self, request: Json) -> None:
        await self.objects[request["half"]].rollback(request["half_id"])

    async def peek(self, request: Json) -> Json:
        peeked = await self.client.peek(**options(request, "topic", "messages_max"), start=position(request["from"]))
        return {"messages": [shown(message) for message in peeked.messages], "stable_offset": peeked.stable_offset}

    async def consumer(self, request: Json) -> None:
        names = "topic", "subscription", "name", "start", "window_messages", "window_bytes", "processing_time_max_ms"
        given = options(request, *names)
        consumer = self.client.consumer(**given, settings=settings(request), queue=queue(request))
        self.objects[request["id"]] = await consumer

    async def worker(self, request: Json) -> None:
        await self.consumer(request)
        self.objects[request["id"]] = Worker(self.client, self.objects[request["id"]], request)

    async def job(self, request: Json) -> Json:
        async with self.turns[request["worker"]]:
            call = self.objects[request["id"]] = await self.objects[request["worker"]].next_call()
        trace: dict[str, str] = {}
        propagate.inject(trace, call.context)
        return self.keep(request, call.messages) | {"trace": trace or None}

    async def finish(self, request: Json) -> None:
        self.objects[request["job"]].finish.set_result(request)

    async def cancelled(self, request: Json) -> None:
        await self.objects[request["job"]].cancelled.wait()

    def keep(self, request: Json, messages: list[geminga.Received]) -> Json:
        self.messages.update(((request["id"], index), message) for index, message in enumerate(messages))
        return {"messages": [shown(message) for message in messages]}

    async def receive_batch(self, request: Json) -> Json:
        async with self.turns[request["source"]]:
            return self.keep(
                request,
                await self.objects[request["source"]].receive_batch(**options(request, "messages_max", "wait_ms")),
            )

    async def reader(self, request: Json) -> None:
        start = position(request.get("from", "earliest"))
        self.objects[request["id"]] = await self.client.reader(**options(request, "topic", "filter"), start=start)

    async def receive(self, request: Json) -> Json:
        async with self.turns[request["source"]]:
            message = await self.objects[request["source"]].receive()
        if isinstance(message, geminga.Received):
            self.messages[request["id"], 0] = message
        return shown(message)

    async def pull(self, request: Json) -> Json:
        pulled = await self.client.pull(
            **options(request, "topic", "subscription", "messages_max", "wait_ms", "lease_ms")
        )
        return self.keep(request, pulled)

    async def settle(self, request: Json) -> None:
        place, verb = (request["message"], request.get("index", 0)), request["verb"]
        message = self.messages[place] if verb == "extend" else self.messages.pop(place)
        if "txn" in request:
            self.objects[request["txn"]].accept(message)
        elif verb == "reject":
            await message.reject(request.get("reason", ""))
        else:
            time = [request["ms"] / 1000] if "ms" in request else []
            await getattr(message, verb)(*time, **options(request, "reason"))

    async def request(self, request: Json) -> Json:
        reply = await self.client.request(request["topic"], decoded(request["value"]), **options(request, "timeout_ms"))
        headers = [[name, encoded(value)] for name, value in reply.all_headers]
        return {"key": encoded(reply.key), "value": encoded(reply.value), "headers": headers}

    async def reply(self, request: Json) -> Json:
        message, key = self.messages[request["message"], 0], decoded(request.get("key"))
        headers = [(name, base64.b64decode(value)) for name, value in request.get("headers", [])]
        return {"taken": await message.reply(decoded(request.get("value")), key=key, headers=headers)}

    async def seek(self, request: Json) -> None:
        await self.client.seek(request["topic"], request["subscription"], position(request["to"]))

    async def create_topic(self, request: Json) -> None:
        await self.client.admin.create_topic(**options(request, "topic", "segments", "partitioner"))

    async def grow_topic(self, request: Json) -> None:
        await self.client.admin.grow_topic(**options(request, "topic", "segments"))

    async def split_segment(self, request: Json) -> None:
        await self.client.admin.split_segment(request["topic"], request["segment"])

    async def skip_barrier(self, request: Json) -> None:
        await self.client.admin.skip_barrier(request["topic"], request["subscription"])

    async def delete_topic(self, request: Json) -> None:
        await self.client.admin.delete_topic(request["topic"])

    async def list_topics(self, request: Json) -> Json:
        return {
            "topics": [topic.name for topic in await self.client.admin.list_topics(**options(request, "namespace"))]
        }

    async def create_subscription(self, request: Json) -> None:
        given = options(request, "topic", "subscription", "start")
        await self.client.admin.create_subscription(**given, settings=settings(request), queue=queue(request))

    async def update_subscription(self, request: Json) -> None:
        names, changed = (request["topic"], request["subscription"]), settings(request) or geminga.Settings()
        await self.client.admin.update_subscription(*names, changed, queue=queue(request))

    async def purge(self, request: Json) -> Json:
        return {"messages": await self.client.admin.purge_subscription(request["topic"], request["subscription"])}

    async def backlog(self, request: Json) -> Json:
        return {"messages": await self.client.admin.backlog(request["topic"], request["subscription"])}

    async def schemas(self, request: Json) -> None:
        self.objects[request["id"]] = self.client.schemas(request["namespace"])

    async def frame(self, request: Json) -> Json:
        registry = self.objects[request["registry"]]
        writer = await registry.writer(request["subject"], schema(request), message=request.get("indexes"))
        return {"schema_id": writer.id, "value": encoded(writer.frame(decoded(request["value"])))}

    async def unframe(self, request: Json) -> Json:
        registry, message = self.objects[request["registry"]], self.messages[request["message"], 0]
        key, value = await registry.key_of(message), await registry.value_of(message)
        return {"key": shown_payload(key), "value": shown_payload(value)}

    async def find_schema(self, request: Json) -> Json:
        return shown_version(await self.objects[request["registry"]].find(request["subject"], schema(request)))

    async def latest_schema(self, request: Json) -> Json:
        return shown_version(await self.objects[request["registry"]].version(request["subject"]))

    async def check_schema(self, request: Json) -> Json:
        verdict = await self.objects[request["registry"]].check(request["subject"], schema(request))
        return {"compatible": verdict.compatible, "problems": len(verdict.problems)}

    async def send_typed(self, request: Json) -> Json:
        from formats import FORMATS  # not at the start, since most rows need none of its libraries

        kind, serde = FORMATS[request["format"]]
        async with self.client.typed(request["topic"], serde).producer() as producer:
            receipt = await producer.send(kind(**request["order"]), key=decoded(request.get("key")))
        return {"segment": receipt.segment, "offset": receipt.offset, "duplicate": receipt.duplicate}

    async def receive_typed(self, request: Json) -> Json:
        from formats import FORMATS

        orders: list[Json] = []

        async def handle(order: Any, message: geminga.Received) -> None:
            orders.append({"id": order.id, "customer": order.customer, "items": [*order.items], "total": order.total})
            if len(orders) >= request["count"]:
                consumer.stop()

        typed, shared = self.client.typed(request["topic"], FORMATS[request["format"]][1]), geminga.Settings("shared")
        given = options(request, "topic", "subscription")
        async with self.client.consumer(**given, start="earliest", settings=shared) as consumer:
            await consumer.run(typed.handler(handle), concurrency=1)
        return {"orders": orders}

    async def close(self, request: Json) -> None:
        part = self.objects[request["object"]]
        await (self.in_turn(request["object"], part.close()) if isinstance(part, geminga.Producer) else part.close())

    async def disconnect(self, request: Json) -> None:
        await self.client.close()

    async def usage(self, request: Json) -> Json:
        from geminga._runtime import runtime  # the SDK's tasks are on a loop of its own, which no public call shows

        return {"tasks": len(asyncio.all_tasks()) + len(asyncio.all_tasks(runtime.loop))}

    async def answer(self, line: bytes) -> None:
        request = {name: value for name, value in json.loads(line).items() if value is not None}
        answer: Json = {"id": request["id"]}
        try:
            answer["ok"] = await getattr(self, request["op"])(request) or {}
        except geminga.GemingaError as error:
            kind = next(word for kind, word in KINDS.items() if isinstance(error, kind))
            reason = error.reason if isinstance(error, geminga.Refused) else None
            answer["error"] = {"kind": kind, "reason": reason, "retry": error.retry.value, "text": str(error)}
        except Exception:
            traceback.print_exc()
            os._exit(1)
        print(json.dumps(answer), flush=True)


async def main() -> None:
    driver, loop = Driver(), asyncio.get_running_loop()
    tasks: set[asyncio.Task[None]] = set()

    def begin(line: bytes) -> None:
        task = loop.create_task(driver.answer(line))
        tasks.add(task)
        task.add_done_callback(tasks.discard)

    def read() -> None:
        for line in sys.stdin.buffer:
            loop.call_soon_threadsafe(begin, line)
        os._exit(0)

    threading.Thread(target=read, daemon=True).start()
    await asyncio.Event().wait()


if __name__ == "__main__":
    asyncio.run(main())
