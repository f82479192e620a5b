"""The scenarios of Java's client in java/, all in one JVM, against each kind of server."""

from pathlib import Path

import jdk
from apache import apache_pulsar
from cluster import started_cluster
from machine import HERE, install, run
from outcomes import Outcome, State
from standalone import standalone


def in_standalone(work: Path, part: str) -> list[Outcome]:
    classes = _compiled(work)
    with standalone(work) as server:
        return _run(classes, "geminga", server.pulsar, server.url, part)


def in_cluster(work: Path, part: str) -> list[Outcome]:
    """The client knows one of two brokers, which relays about half of its streams."""
    classes = _compiled(work)
    with started_cluster(work, protocol="pulsar") as cluster:
        return _run(classes, "geminga", cluster.pulsar.split(",")[0], cluster.url.split(",")[0], part)


def in_apache_pulsar(work: Path, part: str) -> list[Outcome]:
    classes = _compiled(work)
    with apache_pulsar(work) as server:
        return _run(classes, "apache", server.pulsar, server.url, part)


def _compiled(work: Path) -> Path:
    flags = ["-J-XX:TieredStopAtLevel=1", "-proc:none", "-nowarn", "-cp", f"{install('java')}/lib/*"]
    run([jdk.program("javac"), *flags, "-d", work / "classes", *HERE.glob("java/*.java")]).lines()
    return work / "classes"


def _run(classes: Path, server: str, address: str, url: str, part: str) -> list[Outcome]:
    results = classes.with_name("results")
    results.mkdir()
    *jvm, jars = jdk.jvm("java", "-Xmx512m", "--add-opens=java.base/sun.net=ALL-UNNAMED")
    ran = run([*jvm, f"{classes}:{jars}", "Main", server, f"pulsar://{address}", url, results, part], limit=900)
    classes.with_name("client.log").write_text(ran.text)
    failures = {file.name: file.read_text() for file in sorted(results.iterdir())}
    outcomes = [Outcome(name, State.FAILED if failure else State.PASSED, failure) for name, failure in failures.items()]
    return outcomes if ran.status == 0 else [*outcomes, Outcome("the JVM", State.FAILED, ran.text)]
