"""A queue under comparison, with several consumers that each have a connection.

No step waits for silence. It ends once all deliveries that the prefetch counts allow have arrived, and the queue reports the rest as
ready. Only these numbers are predicted here: the messages, their order and their receivers are the server's answer.
"""

import socket
from contextlib import ExitStack, suppress
from dataclasses import dataclass, field
from typing import Any, NamedTuple

import pika

from connections import connect, eventually
from subject import Table


class Delivery(NamedTuple):
    number: int
    redelivered: bool
    delivery_count: int | None


# The deliveries that a step has caused, by consumer.
Answer = dict[str, list[Delivery]]


def _delivery(method: Any, properties: Any, body: bytes) -> Delivery:
    return Delivery(int(body), method.redelivered, (properties.headers or {}).get("x-delivery-count"))


@dataclass
class Worker:
    channel: Any
    prefetch: int
    priority: int
    is_cancelled: bool = False
    # The delivery tags, oldest first.
    held: list[int] = field(default_factory=list)

    def is_free(self) -> bool:
        return not self.is_cancelled and len(self.held) < self.prefetch


class WorkQueue:
    """Each public method but `run` and `connect` is a step."""

    def __init__(self, stack: ExitStack, address: str, name: str, arguments: Table) -> None:
        self._stack, self._name, self._arguments = stack, name, arguments
        self._is_quorum, self._is_single = arguments["x-queue-type"] == "quorum", "x-single-active-consumer" in arguments
        self._published = self._unsettled = 0
        self._arrived: Answer = {}
        self.connect(address)

    def connect(self, address: str) -> None:
        """Starts without consumers, as after a restart."""
        self._address, self._active = address, ""
        self.workers: dict[str, Worker] = {}
        self._channel = self._open()
        self._channel.queue_declare(self._name, durable=True, arguments=self._arguments)
        self._channel.tx_select()

    def _open(self) -> Any:
        # The connection may be dead by the time that it is closed.
        opened = ExitStack()
        self._stack.callback(_close, opened)
        return opened.enter_context(connect(self._address, heartbeat=0)).channel()

    def run(self, step: str, *arguments: object) -> Answer:
        self._arrived = {}
        getattr(self, step)(*arguments)
        self._choose_active()
        try:
            eventually("the deliveries and the queue's counts", lambda: self._is_idle() or None)
        except AssertionError as error:
            raise AssertionError(f"{error}: got {self._arrived}, ready and consumers {self._counts(self._channel)}") from None
        return self._arrived

    def _consumers(self) -> dict[str, Worker]:
        return {name: worker for name, worker in self.workers.items() if not worker.is_cancelled}

    def _preferred(self) -> str:
        consumers = self._consumers()
        if self._active in consumers and not self._is_quorum:
            return self._active
        return max(consumers, key=lambda name: consumers[name].priority, default="")

    def _choose_active(self) -> None:
        if self._active not in self._consumers() or not self.workers[self._active].held:
            self._active = self._preferred()

    def _is_idle(self) -> bool:
        for worker in self.workers.values():
            worker.channel.connection.process_data_events(0)
        served = consumers = self._consumers()
        if self._is_single:
            served = {name: worker for name, worker in consumers.items() if name == self._active == self._preferred()}
        ready = self._unsettled - sum(len(worker.held) for worker in self.workers.values())
        if ready and any(worker.is_free() for worker in served.values()):
            return False
        messages, attached = self._counts(self._channel)
        # RabbitMQ does not count the waiting consumers of a quorum queue.
        return messages == ready and (attached == len(consumers) or (self._is_quorum and self._is_single))

    def _counts(self, channel: Any) -> tuple[int, int]:
        declared = channel.queue_declare(self._name, passive=True).method
        return declared.message_count, declared.consumer_count

    def publish(self, count: int, priority: int | None = None) -> None:
        """In a transaction, so that the burst does not depend on the client's speed."""
        for number in range(self._published, self._published + count):
            self._channel.basic_publish("", self._name, str(number), pika.BasicProperties(delivery_mode=2, priority=priority))
        self._channel.tx_commit()
        self._published += count
        self._unsettled += count

    def join(self, name: str, prefetch: int, priority: int = 0) -> None:
        worker = self.workers[name] = Worker(self._open(), prefetch, priority)

        def receive(_channel: Any, method: Any, properties: Any, body: bytes) -> None:
            worker.held.append(method.delivery_tag)
            self._arrived.setdefault(name, []).append(_delivery(method, properties, body))

        worker.channel.basic_qos(prefetch_count=prefetch)
        worker.channel.basic_consume(self._name, receive, consumer_tag=name, arguments={"x-priority": priority})

    def ack(self, name: str, index: int, multiple: bool = False) -> None:
        self._unsettled -= index + 1 if multiple else 1
        self._settle("basic_ack", name, index, multiple)

    def requeue(self, name: str, index: int, multiple: bool = False) -> None:
        self._settle("basic_nack", name, index, multiple)

    def _settle(self, verb: str, name: str, index: int, multiple: bool) -> None:
        worker = self.workers[name]
        getattr(worker.channel, verb)(worker.held[index], multiple)
        del worker.held[0 if multiple else index : index + 1]
        self._counts(worker.channel)  # a settle has no answer, so another connection could overtake it

    def cancel(self, name: str) -> None:
        self.workers[name].channel.basic_cancel(name)
        self.workers[name].is_cancelled = True

    def close(self, name: str) -> None:
        """Cancels first, as pika always does."""
        self.workers.pop(name).channel.close()

    def fail(self, name: str) -> None:
        """The server closes the channel."""
        with suppress(pika.exceptions.ChannelClosedByBroker):
            self.workers.pop(name).channel.queue_declare(f"{self._name}.missing", passive=True)

    def die(self, name: str) -> None:
        """Ends the socket without a frame, for which pika has no public call."""
        self.workers.pop(name).channel.connection._impl._transport._sock.shutdown(socket.SHUT_RDWR)


def _close(opened: ExitStack) -> None:
    with suppress(pika.exceptions.AMQPError):
        opened.close()
