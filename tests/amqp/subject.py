"""A server under comparison: carries out steps on one channel, and gives their answers in a form that can be compared."""

from typing import Any

import pika

from connections import get, next_of

Table = dict[str, Any]


def shown(method: Any, properties: Any, body: bytes) -> Table:
    headers = dict(properties.headers or {})
    for death in headers.get("x-death", []):
        death["time"] = type(death["time"]).__name__
    place = {"exchange": method.exchange, "key": method.routing_key, "redelivered": method.redelivered}
    return {"body": body, "priority": properties.priority, "headers": headers} | place


class Subject:
    """Each public method but `run` is a step."""

    def __init__(self, connection: Any) -> None:
        self._connection = connection
        self._open()

    def _open(self) -> None:
        self._channel = self._connection.channel()
        self._channel.confirm_delivery()

    def run(self, step: str, arguments: tuple[object, ...]) -> Any:
        """An error closes the channel, which requeues what it held. Its answer is the error's code."""
        try:
            return getattr(self, step)(*arguments)
        except pika.exceptions.ChannelClosedByBroker as closed:
            self._open()
            return {"error": closed.reply_code}

    def declare_exchange(self, name: str, kind: str, auto_delete: bool, arguments: Table) -> None:
        self._channel.exchange_declare(name, kind, durable=True, auto_delete=auto_delete, arguments=arguments)

    def delete_exchange(self, name: str, if_unused: bool) -> None:
        self._channel.exchange_delete(name, if_unused)

    def declare_queue(self, name: str, is_exclusive: bool, arguments: Table) -> None:
        """Without its count of messages, which in RabbitMQ can overtake a requeue. The counts of get, purge and delete cannot."""
        self._channel.queue_declare(name, durable=not is_exclusive, exclusive=is_exclusive, arguments=arguments)

    def delete_queue(self, name: str, if_empty: bool) -> Table:
        return {"deleted": self._channel.queue_delete(name, if_empty=if_empty).method.message_count}

    def purge(self, name: str) -> Table:
        return {"purged": self._channel.queue_purge(name).method.message_count}

    def bind(self, kind: str, destination: str, source: str, key: str, arguments: Table) -> None:
        getattr(self._channel, f"{kind}_bind")(destination, source, key, arguments)

    def unbind(self, kind: str, destination: str, source: str, key: str, arguments: Table) -> None:
        getattr(self._channel, f"{kind}_unbind")(destination, source, key, arguments)

    def publish(self, exchange: str, key: str, body: str, priority: int | None, headers: Table) -> Table | None:
        try:
            self._channel.basic_publish(exchange, key, body, pika.BasicProperties(priority=priority, headers=headers), mandatory=True)
        except pika.exceptions.UnroutableError as returned:
            return {"returned": returned.messages[0].method.reply_code}
        return None

    def get(self, queue: str, auto_ack: bool) -> Table | None:
        found = get(self._channel, queue, auto_ack)
        return None if found is None else shown(*found) | {"tag": found[0].delivery_tag, "left": found[0].message_count}

    def ack(self, tag: int, multiple: bool) -> None:
        self._channel.basic_ack(tag, multiple)

    def nack(self, tag: int, multiple: bool, requeue: bool) -> None:
        self._channel.basic_nack(tag, multiple, requeue)

    def reject(self, tag: int, requeue: bool) -> None:
        self._channel.basic_reject(tag, requeue)

    def reopen(self) -> None:
        self._channel.close()
        self._open()

    def dead_letters(self, queue: str, count: int = 0) -> list[Table]:
        """Waits for `count` of them, and takes all. Their order across queues is left open."""
        letters = [shown(*next_of(self._channel, queue)) for _ in range(count)]
        while found := get(self._channel, queue):
            letters.append(shown(*found))
        return sorted(letters, key=lambda letter: (letter["body"], letter["headers"]["x-first-death-queue"]))
