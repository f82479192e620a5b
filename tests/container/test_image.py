"""Runs the image as docs/containers.md describes it."""

import json
import random
import sys
import unittest
from collections.abc import Sequence
from concurrent.futures import ThreadPoolExecutor
from typing import Any
from urllib.error import HTTPError
from urllib.request import Request, urlopen

import engine
from compose import CLUSTER, ROOT, STANDALONE, Service, services
from engine import HOSTS, TIMEOUT, WORK, Container, run, until

PORTS = (8650, 9092, 6650, 5672)


def setUpModule() -> None:
    daemon = engine.start()
    unittest.addModuleCleanup(daemon.wait)
    unittest.addModuleCleanup(daemon.terminate)


def get(url: str) -> Any:
    with urlopen(url, timeout=TIMEOUT) as answer:
        return json.load(answer)


def use_every_protocol(name: str, mapped: Sequence[int] = PORTS) -> None:
    """From the host through mapped ports, and at the same time from another member of the bridge, which alone knows the name."""
    clients = (sys.executable, str(ROOT / "tests/rocketmq/offline.py"), "round_trips.py")
    network = engine.join_network(f"client-of-{name}")
    beside = ("nsenter", f"--net={network}", "unshare", "--mount", "sh", "-c", 'mount --bind "$0" /etc/hosts && exec "$@"', str(HOSTS))
    with ThreadPoolExecutor() as pool:
        neighbor = pool.submit(run, *beside, *clients, text=" ".join(["neighbor", *(f"{name}:{port}" for port in PORTS)]))
        run(*clients, text=" ".join(["host", *(f"localhost:{port}" for port in mapped)]))
        neighbor.result()


class Image(unittest.TestCase):
    def start(self, name: str, service: Service) -> Container:
        container = Container(name, service)
        self.addCleanup(container.stop)
        return container

    def tearDown(self) -> None:
        engine.unmap_ports()

    def test_the_containerfile_has_the_same_defaults(self) -> None:
        config = engine.image("geminga")
        check = config["Healthcheck"]
        interval, timeout, start = (check[name] // 10**9 for name in ("Interval", "Timeout", "StartPeriod"))
        expected = [
            f"USER {config['User']}",
            f"VOLUME {' '.join(config['Volumes'])}",
            f"EXPOSE {' '.join(config['ExposedPorts']).replace('/tcp', '')}",
            f"HEALTHCHECK --interval={interval}s --timeout={timeout}s --start-period={start}s CMD {json.dumps(check['Test'][1:])}",
            f"ENTRYPOINT {json.dumps(config['Entrypoint'])}",
            f"CMD {json.dumps(config['Cmd'])}",
        ]
        self.assertEqual((ROOT / "Containerfile").read_text().splitlines()[-len(expected) :], expected)
        self.assertEqual(config["Env"], ["PATH=/usr/bin"], "a variable would change the settings of released pod specs")

    def test_without_arguments_it_serves_random_ports_and_other_containers(self) -> None:
        mapped = random.sample(range(20_000, 30_000), len(PORTS))
        ports = [{"published": outer, "target": inner} for outer, inner in zip(mapped, PORTS, strict=True)]
        container = self.start("random", {"image": "geminga", "ports": ports})
        container.wait_until_healthy()
        server = f"http://localhost:{mapped[0]}"
        for protocol, port in (("kafka", mapped[1]), ("pulsar", mapped[2])):
            urlopen(Request(f"{server}/dev/advertise/{protocol}", f"localhost:{port}".encode(), method="PUT"), timeout=TIMEOUT).close()
        use_every_protocol("random", mapped)
        self.assertIs(get(f"{server}/v1/console/actions")["read_only"], False)
        self.assertEqual(container.stop("SIGTERM"), 0)
        self.assertIn("this development container is open", container.log.read_text())

    def test_it_serves_the_console_or_names_the_build_that_does(self) -> None:
        self.start("console", {"image": "geminga", "ports": [{"published": 8650, "target": 8650}]}).wait_until_healthy()
        try:
            with urlopen("http://localhost:8650/console/", timeout=TIMEOUT) as page:
                self.assertIn(b"<html", page.read())
        except HTTPError as refusal:
            self.assertIn(b"cargo ship", refusal.read())

    def test_the_standalone_of_compose_has_its_resources_and_keeps_its_data(self) -> None:
        container = self.start("geminga", {**services(STANDALONE)["geminga"], "read_only": True})
        container.wait_until_healthy()
        self.assertIn("emails", run("geminga", "amqp", "ls"))
        self.assertEqual(get("http://localhost:15672/api/queues/%2F/emails")["messages"], 0)
        run("geminga", "produce", "orders", text="kept\n")
        container.stop()
        container.start()
        container.wait_until_healthy()
        self.assertEqual(run("geminga", "consume", "orders", "-s", "billing", "-n", "1"), "kept\n")
        use_every_protocol("geminga")

    def test_the_cluster_of_compose_serves_backs_up_is_scraped_and_fails_over(self) -> None:
        declared = services(CLUSTER)
        del declared["grafana"]
        in_order = sorted(declared, key=lambda name: "depends_on" in declared[name])
        containers = {name: self.start(name, declared[name]) for name in in_order}
        nodes = [container for container in containers.values() if "Healthcheck" in container.config]
        for node in nodes:
            node.wait_until_healthy()
        run("geminga", "apply", STANDALONE.with_name("resources.yaml"))
        use_every_protocol("broker-2")
        until("a backup is in the bucket", lambda: any((WORK / "volume-bucket").glob("cold/*/backups/*")))
        up = "http://localhost:9090/api/v1/query?query=up==1"
        until("every node is scraped", lambda: len(get(up)["data"]["result"]) == len(nodes))
        run("geminga", "produce", "orders", text="kept\n")
        containers["broker-2"].stop()
        containers["bookie-2"].stop()
        self.assertEqual(run("geminga", "consume", "orders", "-s", "billing", "-n", "1"), "kept\n")
