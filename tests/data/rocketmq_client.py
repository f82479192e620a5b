"""rocketmq_client.py HOST:PORT send|join|receive: the parts of the shapes `delayed` and `delivered` that a RocketMQ client writes."""

import sys

from rocketmq import ClientConfiguration, Credentials, FilterExpression, Message, Producer, SimpleConsumer

YEAR_2090 = 3_786_912_000

settings = ClientConfiguration(sys.argv[-2], Credentials())
producer = Producer(settings, ["reminders"])
producer.startup()


def send(body: str, due: int | None = None) -> str:
    message = Message()
    message.topic, message.body = "reminders", body.encode()
    if due:
        message.delivery_timestamp = due
    return str(producer.send(message).recall_handle)


if sys.argv[-1] == "send":
    # More delayed messages than a snapshot has spans, so a span covers messages without a delay too.
    for number in range(20):
        send(f"now {number}")
        handle = send(f"later {number}", YEAR_2090 + number)
    producer.recall_message("reminders", handle)
elif sys.argv[-1] == "receive":
    send("leased")
    consumer = SimpleConsumer(settings, "simple", {"reminders": FilterExpression()})
    consumer.startup()
    assert consumer.receive(1, 10)
    consumer.shutdown()
else:
    producer.recall_message("reminders", send("recalled after the snapshot", YEAR_2090))
    # A push consumer would receive, and so settle the messages from before its start.
    consumer = SimpleConsumer(settings, "second", {"reminders": FilterExpression()})
    consumer.startup()
    consumer.shutdown()
producer.shutdown()
