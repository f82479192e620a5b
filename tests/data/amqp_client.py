"""amqp_client.py HOST:PORT: the part of the shape `amqp` that an AMQP client writes."""

import sys

import pika

SIXTY_YEARS_MS = 60 * 365 * 24 * 3_600_000

connection = pika.BlockingConnection(pika.URLParameters(f"amqp://{sys.argv[1]}/%2F"))
channel = connection.channel()
channel.confirm_delivery()
channel.exchange_declare("unrouted", "fanout", durable=True)
channel.exchange_declare("shop", "topic", durable=True, arguments={"alternate-exchange": "unrouted"})
channel.exchange_declare("by-region", "headers", durable=True, internal=True)
channel.exchange_bind("by-region", "shop", "order.#")
limits = {"x-max-priority": 9, "x-max-length": 100, "x-message-ttl": SIXTY_YEARS_MS}
channel.queue_declare("orders", durable=True, arguments=limits | {"x-dead-letter-exchange": "unrouted"})
channel.queue_declare("eu orders", durable=True, arguments={"x-queue-type": "quorum"})
channel.queue_declare("rest", durable=True)
channel.queue_bind("orders", "shop", "order.*")
channel.queue_bind("eu orders", "by-region", arguments={"x-match": "all", "region": "eu"})
channel.queue_bind("rest", "unrouted")

for priority, region in [(1, "eu"), (9, "us"), (5, "eu")]:
    headers = {"region": region, "items": [{"count": 2}], "language": "ελληνικά"}
    properties = pika.BasicProperties(
        headers=headers, priority=priority, expiration=str(SIXTY_YEARS_MS), message_id="m", timestamp=1_700_000_000
    )
    channel.basic_publish("shop", "order.new", f"priority {priority}".encode(), properties)
channel.basic_publish("shop", "nobody", b"by the alternate exchange")
channel.basic_reject(channel.basic_get("orders")[0].delivery_tag, requeue=False)
connection.close()
