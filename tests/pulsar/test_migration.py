"""docs/clients/pulsar-migration.md with authentication on. The script, the application and its tokens are the same on both servers."""

import re

import pulsar
import pytest

import jdk
from admin_api import SUPERUSER, Secured, connected, token
from machine import HERE, run

ORDERS, PRICES = "persistent://acme/shop/orders", "non-persistent://acme/shop/prices"
WAIT_MS = 60_000


def prepare(server: Secured) -> None:
    """Runs the page's script."""
    page = (HERE / "../../docs/clients/pulsar-migration.md").read_text()
    lines = re.findall(r"^\$admin (.*)$", page, re.MULTILINE)
    plugin, secret = "org.apache.pulsar.client.impl.auth.AuthenticationToken", f"token:{token(server.key, SUPERUSER)}"
    flags = f"--admin-url {server.url} --auth-plugin {plugin} --auth-params {secret}"
    run([*jdk.jvm("java"), HERE / "AdminScript.java", *(f"{flags} {line}" for line in lines)], limit=240).lines()
    server.change("PUT", "non-persistent/acme/shop/prices/partitions", 2, role="ops")


def shop(server: Secured, orders: range) -> None:
    with connected(server, "shop") as client:
        producer = client.create_producer(ORDERS, schema=pulsar.schema.StringSchema())
        for order in orders:
            producer.send(str(order), partition_key=f"customer-{order % 5}")


def billing(server: Secured, count: int) -> list[int]:
    with connected(server, "billing") as client:
        consumer = client.subscribe(ORDERS, "billing", pulsar.ConsumerType.Failover, schema=pulsar.schema.StringSchema())
        messages = [consumer.receive(WAIT_MS) for _ in range(count)]
        for message in messages:
            consumer.acknowledge(message)
        server.until("persistent/acme/shop/orders/partitioned-stats", lambda it: bool(it["subscriptions"]["billing"]["msgBacklog"] == 0))
        return [int(message.value()) for message in messages]


def check_prices_and_limits(server: Secured) -> None:
    with connected(server, "shop") as seller, connected(server, "billing") as reader:
        prices = seller.create_producer(PRICES)
        prices.send(b"for nobody", partition_key="tea")
        consumer = reader.subscribe(PRICES, "ticker", initial_position=pulsar.InitialPosition.Earliest)
        for partition in range(2):
            stats = f"non-persistent/acme/shop/prices-partition-{partition}/stats"
            server.until(stats, lambda it: bool(it["subscriptions"]["ticker"]["consumers"][0]["availablePermits"]))
        prices.send(b"live", partition_key="tea")
        assert consumer.receive(WAIT_MS).data() == b"live"
        with pytest.raises(pulsar.AuthorizationError):
            seller.subscribe(f"{ORDERS}-partition-0", "other")
        with pytest.raises(pulsar.AuthorizationError):
            reader.create_producer(f"{ORDERS}-partition-0")
    for role, namespace in (("shop", "acme/shop"), ("ops", "public/default")):
        assert server.request("POST", f"namespaces/{namespace}/permissions/shop", ["consume"], role)[0] in (401, 403)


def test_an_application_moves_by_changing_only_its_address(secured: Secured, reference: Secured) -> None:
    prepare(reference)
    shop(reference, range(20))
    check_prices_and_limits(reference)

    prepare(secured)
    shop(secured, range(20, 40))
    billed = billing(reference, 20) + billing(secured, 20)
    for customer in range(5):
        assert [order for order in billed if order % 5 == customer] == list(range(customer, 40, 5))
    check_prices_and_limits(secured)
