"""One switch and one forced promotion for all libraries, compared with the manual."""

import json
import os
import sys
import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack
from pathlib import Path

from applications import LIBRARIES, Application
from machine import HERE
from outcomes import Outcome, State
from pair import Pair
from runner import main

PAGE = HERE / "../../docs/clients/standby.md"
UPDATES = "UPDATE_DOCS" in os.environ
EVENTS = ("switch", "forced promotion")
FOLLOWS, RESTART = "follows", "restart"
# Seconds in which a library must follow to get that mark. A check waits longer, so that a busy machine fails none.
FOLLOWS_WITHIN, LIMIT = 90, 240


def now_ms() -> int:
    return time.time_ns() // 1_000_000


def wait(apps: list[Application], holds: Callable[[Application], bool], limit: int = LIMIT) -> None:
    deadline = time.monotonic() + limit
    while (apps := [app for app in apps if not holds(app) and not app.has_ended()]) and time.monotonic() < deadline:
        time.sleep(0.5)


def restart(apps: list[Application]) -> None:
    """One by one, since JVMs that start together can use up a first call's timeout."""
    for app in apps:
        app.restart()
        wait([app], Application.has_sent)


def outcome(app: Application, what: str, holds: bool, more: str = "") -> Outcome:
    name = f"{app.library.name} {what}"
    return Outcome(name, State.PASSED) if holds else Outcome(name, State.FAILED, f"{app.errors()}\n{more}")


def cell(app: Application, event: str, new: str = "") -> str:
    """Reads or writes the manual's table."""
    page, column = PAGE.read_text(), 3 + EVENTS.index(event)
    (row,) = (line for line in page.splitlines() if line.startswith(f"| {app.library.title} |"))
    cells = row.split("|")
    if new:
        cells[column] = f" {new} "
        PAGE.write_text(page.replace(row, "|".join(cells)))
    return cells[column].strip()


def work(apps: list[Application], when: str) -> list[Outcome]:
    since_ms = now_ms()
    wait(apps, lambda app: app.works(since_ms))
    return [outcome(app, f"works {when}", app.works(since_ms)) for app in apps]


def after(event: str, apps: list[Application], kept_since_ms: int) -> Iterator[Outcome]:
    since_ms = now_ms()

    def follows(app: Application) -> bool:
        return app.works(since_ms) and not app.missing(kept_since_ms, since_ms)

    wait([app for app in apps if UPDATES or cell(app, event) == FOLLOWS], follows, FOLLOWS_WITHIN if UPDATES else LIMIT)
    for app in apps:
        seen = FOLLOWS if follows(app) else RESTART
        said = cell(app, event, seen if UPDATES else "")
        yield outcome(app, f"does as the manual says after a {event}", said in (seen, RESTART), f"it says: {said}; see UPDATE_DOCS")
    restart(apps)
    yield from work(apps, f"after a {event} and a restart")
    until_ms = now_ms()
    # An earlier send may be confirmed at any time until a later one is.
    wait(apps, lambda app: app.works(until_ms) and not app.missing(kept_since_ms, until_ms))
    for app in apps:
        missing = app.missing(kept_since_ms, until_ms)
        yield outcome(app, f"misses nothing after a {event}", not missing, f"missing: {missing}")


def clients(directory: Path, part: str) -> list[Outcome]:
    chosen = [library for library in LIBRARIES if part in library.name]
    with ExitStack() as stack:
        pair = Pair(directory, stack)
        east, west = pair.east, pair.west
        apps = [Application(one, pair.front[one.protocol].address, directory / one.name, stack) for one in chosen]
        for app in apps:
            if app.library.protocol not in ("amqp", "pulsar"):
                east.geminga("topic", "create", app.library.name, "--segments", 1)
        restart(apps)
        outcomes, began_ms = work(apps, "at first"), now_ms()

        west.geminga("mirror", "switch", "dr", "--wait", "1m", "-y")
        pair.leads_to(west)
        outcomes += after("switch", apps, began_ms)

        west.link.is_broken = True
        outcomes += work(apps, "ahead of the copy")
        west.server.process.kill()
        west.server.process.wait()
        lost_until_ms = now_ms()
        east.geminga("mirror", "promote", "dr", "--force", "-y")
        pair.leads_to(east)
        outcomes += after("forced promotion", apps, lost_until_ms)

        for app in [app for app in apps if app.works(lost_until_ms) and not app.has_ended()]:
            (line,) = east.geminga("consume", app.library.name, "--reader", "--from", "latest", "--count", 1, "-o", "json")
            outcomes.append(outcome(app, "has passed the skipped offsets", int(json.loads(line)["offset"]) >= 1 << 36, line))
        for side in (east, west):
            assert "panicked" not in side.server.err.read_text(), side.server.err
        return outcomes


if __name__ == "__main__":
    sys.exit(main({"clients": clients}, {"quick": ["clients"]}, sys.argv[1:]))
