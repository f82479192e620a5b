"""The suites of RocketMQ's protocol, and their sets. Scenarios run side by side, on one process for each client."""

import sys
import traceback
from collections.abc import Callable, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from dataclasses import dataclass
from functools import partial
from pathlib import Path

import connecting  # noqa: F401
import consuming  # noqa: F401
import faults
import producing  # noqa: F401
import servers
from clients import Driver, Library, started_driver
from machine import install
from outcomes import Outcome, State
from runner import Suite, main
from scenario import GEMINGA, GUARDED, SCENARIOS, Scenario, Test
from servers import Group, Server

LANGUAGES = ("java", "python")
# Most of their time is spent waiting.
AT_ONCE = 32
Clients = Mapping[str, tuple[Library, Driver]]
Job = tuple[str, Callable[[], None]]


@dataclass(frozen=True)
class Case:
    scenario: Scenario
    server: str
    language: str

    @property
    def title(self) -> str:
        return f"{self.server}/{self.language}/{self.scenario.body.__name__}"

    @property
    def name(self) -> str:
        return f"{self.language}-{SCENARIOS.index(self.scenario)}-{self.scenario.body.__name__[:30]}"

    def run(self, server: Server, clients: Clients) -> None:
        with ExitStack() as cleanup:
            test = Test(self.name, server, *clients[self.language], cleanup)
            if server.admin:
                test.create(self.scenario.group)
            self.scenario.body(test)


def _cases(names: Sequence[str], part: str) -> list[Case]:
    ordered = sorted(SCENARIOS, key=lambda scenario: not scenario.is_long)
    cases = [Case(one, server, language) for one in ordered for server in one.servers if server in names for language in LANGUAGES]
    return [case for case in cases if part in case.title]


def _clients(work: Path, processes: ExitStack, ca: Path | None = None) -> Clients:
    libraries = [Library(language, work / language) for language in LANGUAGES]
    for library in libraries:
        library.prepare()
    return {library.language: (library, processes.enter_context(started_driver(library, ca))) for library in libraries}


def _outcome(job: Job) -> Outcome:
    try:
        job[1]()
    except Exception:
        return Outcome(job[0], State.FAILED, traceback.format_exc())
    return Outcome(job[0], State.PASSED)


def _dials_only_its_endpoints(library: Library) -> None:
    """So nothing beyond loopback, and no broker behind a load balancer."""
    assert library.dialed() == library.given, (library.dialed(), library.given)


def _run(jobs: Sequence[Job], clients: Clients) -> list[Outcome]:
    with ThreadPoolExecutor(AT_ONCE) as pool:
        outcomes = list(pool.map(_outcome, jobs))
    used = [library for library, _ in clients.values() if library.given]
    return outcomes + [_outcome((f"{one.language}/dials_only_its_endpoints", partial(_dials_only_its_endpoints, one))) for one in used]


def _through_faults(shape: str, directory: Path, clients: Clients) -> None:
    with ExitStack() as cleanup:
        if shape == "cluster":
            server, cluster = cleanup.enter_context(servers.balanced_cluster(directory, lease_ms=5_000))
            disturb = cluster.disturb
        else:
            standalone = servers.Restartable(directory, cleanup)
            server = standalone.server

            def disturb(work: Callable[[], None]) -> None:
                for _ in range(2):
                    standalone.kill_and_start()
                    work()

        tests = [Test(language, server, *client, cleanup) for language, client in clients.items()]
        faults.nothing_is_lost_or_reordered_and_a_commit_publishes_once(tests, disturb)


def in_geminga(work: Path, part: str) -> list[Outcome]:
    cases, certs = _cases((*GEMINGA, *GUARDED), part), work / "certs"
    install("etcd")
    servers.issue_certificates(certs)
    with ExitStack() as processes:
        starts: dict[str, Callable[[], Server]] = {
            "standalone": lambda: processes.enter_context(servers.open_standalone(work / "standalone")),
            "cluster": lambda: processes.enter_context(servers.balanced_cluster(work / "cluster"))[0],
            "guarded": lambda: processes.enter_context(servers.guarded_standalone(work / "guarded", certs)),
            "guarded-cluster": lambda: processes.enter_context(servers.guarded_cluster(work / "guarded-cluster", certs)),
        }
        started = {name: starts[name]() for name in {case.server for case in cases}}
        clients = _clients(work, processes, certs / "ca.crt")
        titles = {f"{shape}/faults": shape for shape in ("cluster", "standalone")}
        jobs: list[Job] = [
            (title, partial(_through_faults, shape, work / f"{shape}-faults", clients)) for title, shape in titles.items() if part in title
        ]
        return _run(jobs + [(case.title, partial(case.run, started[case.server], clients)) for case in cases], clients)


def in_apache_rocketmq(work: Path, part: str) -> list[Outcome]:
    cases = _cases(["reference"], part)
    with ExitStack() as processes:
        groups = {case.name: case.scenario.group or Group() for case in cases}
        server = processes.enter_context(servers.apache_rocketmq(work / "rocketmq", groups))
        clients = _clients(work, processes)
        return _run([(case.title, partial(case.run, server, clients)) for case in cases], clients)


SUITES: dict[str, Suite] = {"geminga": in_geminga, "reference": in_apache_rocketmq}
SETS = {"quick": ["geminga"], "all": list(SUITES)}

if __name__ == "__main__":
    sys.exit(main(SUITES, SETS, sys.argv[1:]))
