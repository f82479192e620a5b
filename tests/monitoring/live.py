"""Asks a real Prometheus, which scrapes a real cluster, every query of the dashboards and every selector of the rules.

Use: live.py GEMINGA ETCD PROMETHEUS
"""

import json
import os
import re
import signal
import socket
import subprocess
import sys
import tempfile
import time
import urllib.error
import urllib.parse
import urllib.request
from collections.abc import Callable, Iterator
from contextlib import ExitStack
from pathlib import Path
from typing import Any

import yaml

import shipped
from shipped import Json

# The chart's output, kept current by the chart's tests.
RENDERED = shipped.ROOT / "tests/kube/snapshots/cluster-everything.yaml"
TOPIC = "public/default/orders"
TIMEOUT_S = 60
HTTP = urllib.request.build_opener(urllib.request.ProxyHandler({}))


def free_addresses(count: int) -> list[str]:
    with ExitStack() as stack:
        sockets = [stack.enter_context(socket.create_server(("127.0.0.1", 0))) for _ in range(count)]
        return [f"127.0.0.1:{one.getsockname()[1]}" for one in sockets]


class Processes:
    """Servers with their logs in one directory; they end with the stack."""

    def __init__(self, stack: ExitStack) -> None:
        self.stack = stack
        self.directory = Path(stack.enter_context(tempfile.TemporaryDirectory()))
        self.running: dict[str, subprocess.Popen[bytes]] = {}

    def start(self, name: str, *command: str) -> None:
        with (self.directory / f"{name}.log").open("w") as log:
            process = subprocess.Popen(command, cwd=self.directory, stdin=subprocess.DEVNULL, stdout=log, stderr=log)
        self.stack.callback(process.wait)
        self.stack.callback(process.kill)
        self.running[name] = process

    def logs(self) -> str:
        tails = {name: (self.directory / f"{name}.log").read_text().splitlines()[-5:] for name in self.running}
        return "\n".join(f"{name}: {line}" for name, lines in tails.items() for line in lines)

    def until_none(self, faults: Callable[[], Iterator[str]]) -> list[str]:
        """Looks until there are no faults; returns those that are left when the time is up, or a server has ended."""
        deadline = time.monotonic() + TIMEOUT_S
        while True:
            if ended := [f"{name} has ended" for name, process in self.running.items() if process.poll() is not None]:
                return ended
            try:
                found = list(dict.fromkeys(faults()))
            except OSError as error:
                found = [f"Prometheus does not answer: {error}"]
            if not found or time.monotonic() > deadline:
                return found
            time.sleep(1)  # the time between two scrapes


def start_cluster(processes: Processes, geminga: str, etcd: str, free: list[str]) -> dict[str, str]:
    """Returns where each member has its metrics. With certificates and backups, so that these have values."""
    store, peer = f"http://{free.pop()}", f"http://{free.pop()}"
    urls = [f"--{way}-client-urls={store}" for way in ("listen", "advertise")]
    urls += [f"--{way}-peer-urls={peer}" for way in ("listen", "initial-advertise")]
    processes.start("etcd", etcd, "--data-dir=etcd", f"--initial-cluster=default={peer}", "--log-level=error", *urls)
    shipped.run(geminga, "tls", "issue", processes.directory / "certs")
    backups = processes.directory / "backups"
    backups.mkdir()

    members, servers = {"etcd-0": store.removeprefix("http://")}, []
    for role, count in [("bookie", 3), ("broker", 2)]:
        for name in (f"{role}-{number}" for number in range(count)):
            listen, members[name] = free.pop(), free.pop()
            flags = [f"--{role}-id={name}", f"--{role}-listen={listen}", f"--{role}-health-listen={members[name]}"]
            flags += [f"--metadata-endpoints={store}", "--tls-clients=prefer", "--tls-ca-file=certs/ca.crt"]
            flags += [f"--tls-cert-file=certs/{role}.crt", f"--tls-key-file=certs/{role}.key"]
            if role == "bookie":
                flags.append(f"--bookie-data-dir={name}")
            else:
                flags.append(f"--backup-url={backups.as_uri()}")
                servers.append(f"http://{listen}")
            processes.start(name, geminga, role, *flags)
    os.environ["GEMINGA_SERVER"] = ",".join(servers)
    shipped.run(geminga, "cluster", "wait", "--brokers=2", "--bookies=3")
    return members


class Prometheus:
    """Finds the members as pods, labels them as the chart's PodMonitor says, and evaluates the rules."""

    def __init__(self, processes: Processes, executable: str, address: str, members: dict[str, str]) -> None:
        self.address = address
        monitor = next(one for one in yaml.safe_load_all(RENDERED.read_text()) if one and one["kind"] == "PodMonitor")
        steps = monitor["spec"]["podMetricsEndpoints"][0]["relabelings"]
        self.cluster = next(step["replacement"] for step in steps if step["targetLabel"] == "geminga_cluster")
        pods = [
            {
                "targets": [target],
                "labels": {
                    "__meta_kubernetes_pod_name": name,
                    "__meta_kubernetes_pod_label_app_kubernetes_io_component": name.split("-")[0],
                },
            }
            for name, target in members.items()
        ]
        relabel = [{re.sub("([A-Z])", r"_\1", key).lower(): value for key, value in step.items()} for step in steps]
        config = {
            "global": {"scrape_interval": "1s", "evaluation_interval": "1s"},
            "rule_files": [str(shipped.RULES)],
            "scrape_configs": [{"job_name": "pods", "static_configs": pods, "relabel_configs": relabel}],
        }
        (processes.directory / "prometheus.yml").write_text(json.dumps(config))
        flags = ["--config.file=prometheus.yml", "--storage.tsdb.path=tsdb", f"--web.listen-address={address}"]
        processes.start("prometheus", executable, *flags)

    def ask(self, path: str, **parameters: str) -> Any:
        url = f"http://{self.address}/api/v1/{path}?{urllib.parse.urlencode(parameters)}"
        try:
            with HTTP.open(url, timeout=20) as answer:
                return json.load(answer)["data"]
        except urllib.error.HTTPError as error:
            if error.code in (400, 422):  # no later try changes that
                sys.exit(f"FAILED\n{parameters}: {error.read().decode()}")
            raise

    def series(self, query: str) -> list[dict[str, str]]:
        """The labels of each series that the query returns."""
        return [one["metric"] for one in self.ask("query", query=query)["result"]]


def lacking(prometheus: Prometheus, *queries: str) -> Iterator[str]:
    return (f"no series: {query}" for query in queries if not prometheus.series(query))


def make_traffic(processes: Processes, geminga: str) -> None:
    """`billing` has no consumer, `mail` a delayed message, and `audit` a rate limit."""

    def produce(topic: str, lines: int, *flags: str) -> None:
        subprocess.run([geminga, "produce", topic, *flags], input=b"order\n" * lines, check=True, timeout=60)

    shipped.run(geminga, "topic", "create", TOPIC, "--segments=2")
    for name in ("billing", "mail"):
        shipped.run(geminga, "sub", "create", TOPIC, name, "--type=shared")
    processes.start("mail", geminga, "consume", TOPIC, "--subscription=mail")
    produce(TOPIC, 100)
    produce(TOPIC, 1, "--delay=1h")

    shipped.run(geminga, "topic", "create", "slow")
    shipped.run(geminga, "policy", "set", "public/default/slow", "--deliver-messages-per-s=1")
    shipped.run(geminga, "policy", "set", "public", "--tenant-segments-max=1000")
    for _ in range(3):  # a batch is delivered whole, and the next one waits that off
        produce("slow", 1000)
    processes.start("audit", geminga, "consume", "slow", "--subscription=audit", "--from=earliest")

    shipped.run(geminga, "topic", "create", "unparsable")
    produce("unparsable", 1)


def keep_failing(processes: Processes, geminga: str) -> None:
    """`parser` gets a poison message. During each backoff it counts as a delayed one."""
    flags = ["--subscription=parser", "--from=earliest", "--then=release"]
    processes.start("parser", geminga, "consume", "unparsable", *flags)


def open_transaction() -> None:
    """A transaction with one message, which stays open, and a half message that stays undecided."""

    def post(path: str, body: Json) -> Any:
        server = os.environ["GEMINGA_SERVER"].split(",")[0]
        headers = {"content-type": "application/json"}
        request = urllib.request.Request(f"{server}/v1/{path}", json.dumps(body).encode(), headers)
        with HTTP.open(request, timeout=60) as answer:
            return json.load(answer)

    post("topics", {"name": "public/default/pending", "segments": 1})
    # The dashboard offers the topics that have a subscription.
    post("topics/public/default/pending/subscriptions", {"name": "books"})
    txn = post("transactions", {"namespace": "public/default", "timeout_ms": 3_600_000})["txn"]
    post(f"topics/public/default/pending/messages?txn={txn}", {"messages": [{"value": "order"}]})
    post("topics/public/default/pending/half-messages", {"message": {"value": "b3JkZXI="}, "check_after_ms": 1})


def make_trouble(geminga: str) -> None:
    """A dead letter and a refusal; they come after a scrape, so that they are a rise."""
    shipped.run(geminga, "consume", TOPIC, "--subscription=billing", "--count=1", "--then=reject")
    subprocess.run([geminga, "produce", "missing"], input=b"order\n", capture_output=True, timeout=60)


def dashboard_faults(prometheus: Prometheus, file: str, board: Json) -> Iterator[str]:
    values = {"__rate_interval": "5m"}

    def filled(query: str) -> str:
        return re.sub(r"\$(\w+)", lambda found: values.get(found[1], found[0]), query)

    for variable in board["templating"]["list"]:
        if variable["type"] != "query":
            continue
        parts = re.fullmatch(r"label_values\((.+), (\w+)\)", variable["definition"])
        assert parts, f"{file}: the variable {variable['name']} is not one of label_values"
        assert variable["query"] == parts[0] or variable["query"]["query"] == parts[0]
        choices = prometheus.ask(f"label/{parts[2]}/values", **{"match[]": filled(parts[1])})
        if not choices:
            yield f"{file}: the variable {variable['name']} has no values"
            return
        values[variable["name"]] = "|".join(choices) if variable["multi"] else choices[0]

    for panel in shipped.panels(board):
        where = f"{file}, {panel['title']}"
        for target in panel["targets"]:
            query = filled(target["expr"])
            # Its selectors too: an `or` would hide one that finds nothing.
            yield from (f"{where}: {fault}" for fault in lacking(prometheus, query, *shipped.selectors(query)))
            legend = set(re.findall(r"\{\{(\w+)\}\}", target.get("legendFormat", "")))
            for labels in prometheus.series(query)[:1]:
                # Only the bookies inside a standalone have that label.
                if missing := legend - {"bookie", "disk"} - labels.keys():
                    yield f"{where}: no label {missing} for its legend"


def rule_faults(prometheus: Prometheus) -> Iterator[str]:
    rules = shipped.rules_of(shipped.read_yaml(shipped.RULES))
    # A rule's output may need minutes or a failure to appear, so its inputs are queried instead.
    made = {"ALERTS", *(rule["record"] for rule in rules if "record" in rule)}
    for rule in rules:
        read = [selector for selector in shipped.selectors(rule["expr"]) if selector.split("{")[0] not in made]
        yield from (f"{shipped.name_of(rule)}: {fault}" for fault in lacking(prometheus, *read))
    for rule in shipped.rules_of(prometheus.ask("rules")):
        if rule["health"] != "ok":
            yield f"{rule['name']}: {rule['health']} {rule.get('lastError', '')}"

    # The series that the tests of the rules make up have the labels of real ones.
    for test in shipped.read_yaml(shipped.RULE_TESTS)["tests"]:
        for series in test["input_series"]:
            metric, labels = series["series"].split("{")
            real = {label for one in prometheus.series(metric) for label in one}
            # Without a mirror that label is empty, and Prometheus drops it.
            if unknown := set(re.findall(r'(\w+)="', labels)) - {"bookie", "disk", "mirror"} - real:
                yield f"the test '{test['name']}': {metric} has no {unknown}"


def alert_faults(prometheus: Prometheus) -> Iterator[str]:
    """Only the dead-letter alert fires. Disk alerts are ignored, since they depend on the machine."""
    alerts = [alert for alert in prometheus.ask("alerts")["alerts"] if alert["state"] == "firing"]
    firing = [alert["annotations"]["summary"] for alert in alerts if "Disk" not in alert["labels"]["alertname"]]
    if firing != [f"{prometheus.cluster}: billing on {TOPIC} dead-lettered 1 messages in 30 minutes"]:
        yield f"not just the dead letter fires: {firing}"
    waiting = prometheus.series('ALERTS{alertstate="pending", alertname!~"GemingaDisk.*|GemingaUnderReplicated"}')
    yield from (f"pending without a cause: {labels}" for labels in waiting)


def main(geminga: str, etcd: str, prometheus_executable: str) -> None:
    for name in [name for name in os.environ if name.startswith(("GEMINGA_", "ETCD_"))]:
        del os.environ[name]
    signal.signal(signal.SIGTERM, lambda *_: sys.exit("ended by SIGTERM"))
    boards = shipped.dashboards()
    with ExitStack() as stack:
        processes, free = Processes(stack), free_addresses(13)
        os.environ["XDG_CONFIG_HOME"] = str(processes.directory)  # without the user's contexts
        try:
            members = start_cluster(processes, geminga, etcd, free)
            prometheus = Prometheus(processes, prometheus_executable, free.pop(), members)
            make_traffic(processes, geminga)
            open_transaction()
            before = [
                f"count(up == 1) == {len(members)}",
                'count(geminga_broker_subscription_dead_letters{subscription="billing"}) == 2',
                "sum(geminga_broker_dispatch_delayed) == 1",
            ]
            shipped.conclude(processes.until_none(lambda: lacking(prometheus, *before)), "the cluster is scraped")
            keep_failing(processes, geminga)
            make_trouble(geminga)

            def faults() -> Iterator[str]:
                for file, board in boards.items():
                    yield from dashboard_faults(prometheus, file, board)
                yield from rule_faults(prometheus)
                yield from alert_faults(prometheus)

            left = processes.until_none(faults)
        except BaseException:
            print(processes.logs(), file=sys.stderr)
            raise
    queries = sum(len(panel["targets"]) for board in boards.values() for panel in shipped.panels(board))
    shipped.conclude(left, f"{queries} queries of panels, all variables and the selectors of all rules return series")


if __name__ == "__main__":
    main(*sys.argv[1:])
