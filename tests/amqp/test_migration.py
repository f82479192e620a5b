"""Follows docs/clients/rabbitmq-migration.md with access control: Celery moves from RabbitMQ, and only its address changes."""

import json
import re
from pathlib import Path

import pika
import pytest

from connections import connect, eventually, next_of
from machine import HERE, TIMEOUT, Words, run, running
from management import EVERYTHING, Api
from rabbitmq import RabbitMQ
from standalone import geminga, standalone
from test_applications import CELERY, WORKER, Tasks

PAGE = (HERE / "../../docs/clients/rabbitmq-migration.md").read_text()
PASSWORD = "as-it-always-was"
LOGIN = pika.PlainCredentials("shop", PASSWORD)
ORDERS = 200


def shovel(queue: str, destination: str) -> object:
    """The page's definition, for this queue and this server."""
    [definition] = re.findall(r"shovel move-orders '(.*?)'", PAGE, re.DOTALL)
    value = json.loads(definition.replace("PASSWORD@geminga:5672", f"{PASSWORD}@{destination}").replace("orders", queue))
    assert (value["src-uri"], value["dest-uri"]) == ("amqp:///prod", f"amqp://shop:{PASSWORD}@{destination}/prod")
    return {"value": value}


def test_an_application_moves_with_its_password_its_policy_and_its_backlog(managed: RabbitMQ, tmp_path: Path) -> None:
    def environment(address: str) -> dict[str, str]:
        return {"WORK": str(tmp_path), "BROKERS": f"amqp://shop:{PASSWORD}@{address}/prod", "PYTHONPATH": str(HERE)}

    old = Api(managed.management)
    old("PUT vhosts/prod")
    old("PUT users/shop", {"password": PASSWORD, "tags": "management"})
    old("PUT permissions/prod/shop", EVERYTHING)
    to_failed = {"dead-letter-exchange": "", "dead-letter-routing-key": "failed"}
    old("PUT policies/prod/failures", {"pattern": "^orders", "apply-to": "queues", "definition": to_failed})
    with connect(managed.amqp, "prod", credentials=LOGIN) as connection:
        channel = connection.channel()
        channel.confirm_delivery()
        channel.queue_declare("failed", durable=True)
        channel.queue_declare("orders", durable=True, arguments={"x-queue-type": "quorum"})
        for number in range(ORDERS):
            channel.basic_publish("", "orders", str(number), pika.BasicProperties(message_id=str(number), headers={"n": number}))
    env = environment(managed.amqp)
    with running(WORKER, tmp_path / "old-worker", env) as worker, running(CELERY, tmp_path / "sender", env) as sender:
        tasks = Tasks(tmp_path, worker)
        tasks.flow()
        worker.stop()
        sender.until(lambda: len(tasks.numbers("sent") - tasks.numbers("done")) >= 20, "there is a backlog")
        (tmp_path / "stop").touch()
        assert sender.process.wait(TIMEOUT) == 0
    (tmp_path / "definitions.json").write_text(json.dumps(old("GET definitions")))

    with standalone(tmp_path / "geminga", ["--auth=on"]) as new:
        admin: Words = ["--server", new.url, "--token-file", tmp_path / "geminga/data/admin-token"]
        geminga(*admin, "amqp", "import", tmp_path / "definitions.json", "--users")
        for queue in ("orders", "celery"):
            old(f"PUT parameters/shovel/prod/move-{queue}", shovel(queue, new.amqp))
        env = environment(new.amqp)
        with running(WORKER, tmp_path / "new-worker", env | {"RESULTS": "rpc://"}) as worker:
            worker.until(lambda: tasks.numbers("sent") <= tasks.numbers("done"), "the backlog is done")
            run(CELERY, env=env | {"RESULTS": "rpc://"}).lines()
            worker.stop()
        eventually("empty queues", lambda: all(old(f"GET queues/prod/{q}").get("messages") == 0 for q in ("orders", "celery")) or None)
        for queue in ("orders", "celery"):
            old(f"DELETE parameters/shovel/prod/move-{queue}")
        assert Api(new.management, f"shop:{PASSWORD}")("GET queues/prod/orders")["messages"] == ORDERS

        with connect(new.amqp, "prod", credentials=LOGIN) as connection:
            channel = connection.channel()
            for number in range(ORDERS):
                _, properties, body = next_of(channel, "orders")
                assert (int(body), int(properties.message_id), properties.headers["n"]) == (number, number, number)
            channel.queue_declare("orders.later", durable=True)
            channel.basic_publish("", "orders.later", "rejected")
            channel.basic_reject(next_of(channel, "orders.later", auto_ack=False)[0].delivery_tag, requeue=False)
            assert next_of(channel, "failed")[2] == b"rejected"
        with pytest.raises(pika.exceptions.ProbableAuthenticationError):
            connect(new.amqp, "prod", credentials=pika.PlainCredentials("shop", "another"))
