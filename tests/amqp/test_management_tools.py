"""Tools that use the management API, against both servers. Flower and rabbit-hole run; KEDA's and NServiceBus's requests are replayed."""

import json
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest

from cluster import http
from connections import connect, eventually, get
from machine import HERE, Words, install, reserve_address, run, running
from management import EVERYTHING, Api
from rabbitmq import RabbitMQ
from standalone import Standalone

Server = Standalone | RabbitMQ


@pytest.fixture(params=["guarded", "managed"])
def either(request: pytest.FixtureRequest) -> Iterator[Server]:
    server: Server = request.getfixturevalue(request.param)
    api = Api(server.management)
    api("PUT vhosts/tools")
    api("PUT users/watcher", {"password": "watching", "tags": "monitoring"})
    yield server
    api("DELETE users/watcher")
    api("DELETE vhosts/tools")


def test_what_terraform_sends_through_rabbit_hole_reads_back_unchanged(either: Server) -> None:
    assert run([install("rabbit-hole") / "terraform", f"http://{either.management}"]).lines() == ["no changes", "destroyed"]


def test_flower_shows_the_length_of_celerys_queue(either: Server, tmp_path: Path) -> None:
    """In the default virtual host, which Flower does not escape."""
    api = Api(either.management)
    api("PUT permissions/%2F/watcher", EVERYTHING)
    env = {"WORK": str(tmp_path), "BROKERS": f"amqp://watcher:watching@{either.amqp}//", "PYTHONPATH": str(HERE)}
    run([sys.executable, "-c", "from celery_tasks import work; [work.delay(n) for n in range(7)]"], env=env).lines()
    address = reserve_address()
    flags = ["--address=127.0.0.1", f"--port={address.partition(':')[2]}", f"--broker-api=http://{either.management}/api/"]
    command: Words = [sys.executable, "-m", "celery", "--app", "celery_tasks", "flower", *flags]
    with running(command, tmp_path / "flower", env | {"FLOWER_UNAUTHENTICATED_API": "true"}) as flower:

        def shown() -> list[tuple[object, ...]]:
            queues = json.loads(http(f"http://{address}/api/queues/length") or "{}").get("active_queues", [])
            return [tuple(map(queue.get, ("name", "messages", "messages_ready", "consumers", "idle_since"))) for queue in queues]

        flower.until(lambda: shown() == [("celery", 7, 7, 0, None)], "Flower has the queue")
        flower.until(lambda: ">7</td>" in (http(f"http://{address}/broker") or ""), "its page shows the length")


def test_kedas_requests_get_lengths_and_rates(either: Server) -> None:
    Api(either.management)("PUT permissions/tools/watcher", {"configure": "", "write": "", "read": ""})
    keda = Api(either.management, "watcher:watching")

    def lengths() -> tuple[int, list[int | None]]:
        page = keda("GET queues/tools?page=1&use_regex=true&pagination=false&name=%5Ejobs-&page_size=100")
        return page["page_count"], [queue.get("messages") for queue in page["items"]]

    with connect(either.amqp, "tools") as connection:
        channel = connection.channel()
        channel.confirm_delivery()
        for queue in ("jobs-a", "jobs-b", "jobs-b", "other"):
            channel.queue_declare(queue, durable=True)
            channel.basic_publish("", queue, "job")
        eventually("the lengths", lambda: lengths() == (1, [1, 2]) or None)

        def has_rates(is_consumed: bool) -> bool | None:
            channel.basic_publish("", "other", "job")
            assert not is_consumed or get(channel, "other")
            stats = keda("GET queues/tools/other").get("message_stats", {})
            rates = [stats.get(f"{kind}_details", {}).get("rate", 0) for kind in ("publish", "deliver_get")]
            return [rate > 0 for rate in rates] == [True, is_consumed] or None

        eventually("a rate of publishes", lambda: has_rates(False))
        eventually("a rate of deliveries", lambda: has_rates(True))


def test_nservicebus_passes_its_checks_and_raises_the_delivery_limit(either: Server) -> None:
    api = Api(either.management)
    overview = api("GET overview")
    assert tuple(map(int, overview["rabbitmq_version"].split("."))) >= (4, 0, 0) and overview["disable_stats"] is False
    assert {flag["name"]: flag["state"] for flag in api("GET feature-flags")}["stream_queue"] == "enabled"

    def starts_with(*expected: object) -> None:
        with connect(either.amqp, "tools") as connection:
            connection.channel().queue_declare("Sales", durable=True, arguments={"x-queue-type": "quorum"})
        fields = ("type", "delivery_limit", "policy", "effective_policy_definition")
        eventually(str(expected), lambda: tuple(map(api("GET queues/tools/Sales").get, fields)) == expected or None)

    starts_with("quorum", 20, None, {})
    name, definition = "nsb.Sales.delivery-limit", {"delivery-limit": 100_000}
    api(f"PUT policies/tools/{name}", {"pattern": "^Sales$", "apply-to": "quorum_queues", "definition": definition, "priority": 0})
    starts_with("quorum", 100_000, name, definition)
