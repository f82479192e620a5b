"""Celery and Spring AMQP with default settings, which means without publisher confirms."""

import sys
from dataclasses import dataclass
from pathlib import Path

import jdk
from cluster import started_cluster
from machine import HERE, TIMEOUT, Running, Words, install, run, running
from standalone import Standalone

CELERY: Words = [sys.executable, "-m", "celery_tasks"]
WORKER: Words = [sys.executable, "-m", "celery", "--app", "celery_tasks", "worker", "--concurrency", 2]


@dataclass(frozen=True)
class Tasks:
    work: Path
    worker: Running

    def numbers(self, file: str) -> set[int]:
        return set(map(int, (self.work / file).read_text().split("\n")[:-1])) if (self.work / file).exists() else set()

    def flow(self) -> None:
        """Waits until a task has run that is sent from now on."""
        wanted = len(self.numbers("sent")) + 10
        self.worker.until(lambda: max(self.numbers("done"), default=0) >= wanted, f"new tasks of {self.work.name} run")

    def finish(self) -> None:
        try:
            self.worker.until(lambda: self.numbers("sent") <= self.numbers("done"), "all tasks have run", TIMEOUT // 2)
        finally:
            assert not self.numbers("sent") - self.numbers("done"), f"{self.work.name} has lost these tasks"


def spring_command(classes: Path) -> Words:
    flags = ["-J-XX:TieredStopAtLevel=1", "-proc:none", "-nowarn", "-cp", f"{install('spring')}/lib/*"]
    run([jdk.program("javac"), *flags, "-d", classes, HERE / "SpringTasks.java"]).lines()
    *jvm, jars = jdk.jvm("spring")
    return [*jvm, f"{classes}:{jars}", "SpringTasks"]


def celery_environment(work: Path, addresses: str) -> dict[str, str]:
    work.mkdir()
    brokers = ";".join(f"amqp://guest:guest@{address}//" for address in addresses.split(","))
    return {"WORK": str(work), "BROKERS": brokers, "PYTHONPATH": str(HERE)}


def test_no_task_is_lost_in_a_rolling_restart(tmp_path: Path) -> None:
    java = spring_command(tmp_path / "spring")
    with started_cluster(tmp_path, protocol="amqp") as cluster:
        env = celery_environment(tmp_path / "celery", cluster.amqp)
        with (
            running(WORKER, tmp_path / "celery/worker", env) as worker,
            running(CELERY, tmp_path / "celery/sender", env) as sender,
            running(java, tmp_path / "spring/application", {"WORK": str(tmp_path / "spring"), "BROKERS": cluster.amqp}) as spring,
        ):
            both = [Tasks(tmp_path / "celery", worker), Tasks(tmp_path / "spring", spring)]

            def flow() -> None:
                for tasks in both:
                    tasks.flow()

            flow()
            cluster.roll(flow)
            for tasks in both:
                (tasks.work / "stop").touch()
            assert sender.process.wait(TIMEOUT) == 0, sender.err.read_text()
            spring.until(lambda: "stopped!" in spring.lines(), "Spring has its reply")
            for tasks in both:
                tasks.finish()
            worker.stop()


def test_celery_gets_results_and_pings_through_the_broker(tmp_path: Path, server: Standalone) -> None:
    env = celery_environment(tmp_path / "celery", server.amqp) | {"RESULTS": "rpc://"}
    with running(WORKER, tmp_path / "worker", env) as worker:
        run(CELERY, env=env).lines()
        worker.stop()
