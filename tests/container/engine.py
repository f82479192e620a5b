"""The part of a container engine that the tests need: containerd, a bridge with mapped ports, host names and volumes."""

import itertools
import json
import os
import shutil
import subprocess
import tarfile
import time
from collections.abc import Callable, Sequence
from functools import cache
from pathlib import Path
from typing import Any

from compose import ROOT, Service

WORK = Path(os.environ["WORK"])
HOSTS = WORK / "hosts"
CTR = ("ctr", "--address", str(WORK / "containerd.sock"))
TIMEOUT = 180
GATEWAY = "10.88.0.1"
ADDRESSES = (f"10.88.0.{number}" for number in itertools.count(2))


def run(*command: str | Path, text: str = "") -> str:
    done = subprocess.run(command, input=text, capture_output=True, text=True, timeout=TIMEOUT)
    assert done.returncode == 0, f"{command} exited with {done.returncode}:\n{done.stdout}{done.stderr}"
    return done.stdout


def last_log_lines() -> str:
    return "\n".join(f"{log.stem}: {line}" for log in sorted(WORK.glob("*.log")) for line in log.read_text().splitlines()[-10:])


def until(what: str, holds: Callable[[], object]) -> None:
    deadline = time.monotonic() + TIMEOUT
    while not holds():
        assert time.monotonic() < deadline, f"timed out: {what}\n{last_log_lines()}"
        time.sleep(0.5)


def start() -> subprocess.Popen[bytes]:
    assert os.getpid() == 1, "this changes mounts and the network: run it with scripts/container/test"
    HOSTS.write_text("127.0.0.1 localhost\n")
    run("mount", "-t", "tmpfs", "tmpfs", "/run")
    run("ip", "link", "set", "lo", "up")
    config = WORK / "containerd.toml"
    config.write_text('version = 2\ndisabled_plugins = ["io.containerd.grpc.v1.cri", "io.containerd.internal.v1.opt"]\n')
    log = WORK / "containerd.log"
    with log.open("w") as file:
        # In memory, because its overlay file systems cannot lie on another one, such as that of a CI job.
        daemon = subprocess.Popen(["containerd", "--config", config, "--root", "/run/images", *CTR[1:]], stderr=file)
    until("containerd listens", lambda: Path(CTR[2]).exists() or daemon.poll() is not None)
    assert daemon.poll() is None, log.read_text()
    return daemon


@cache
def image(program: str) -> dict[str, Any]:
    """Makes and imports the image of a program on the PATH, and returns its configuration."""
    path = WORK / f"{program}.tar"
    run(ROOT / "scripts/image", shutil.which(program) or program, f"localhost/{program}:test", path)
    run(*CTR, "images", "import", path)
    with tarfile.open(path) as archive:

        def read(name: str) -> Any:
            file = archive.extractfile(name.replace("sha256:", "blobs/sha256/"))
            assert file
            return json.load(file)

        return dict(read(read(read("index.json")["manifests"][0]["digest"])["config"]["digest"])["config"])


def join_network(name: str, ports: Sequence[dict[str, Any]] = ()) -> str:
    """Returns the path of a new network namespace on the bridge. Other containers know it by this name."""
    address, namespace = next(ADDRESSES), f"/run/netns/{name}"
    run("ip", "netns", "add", name)
    run("ip", "-n", name, "link", "set", "lo", "up")

    def plugin(kind: str, **config: Any) -> Any:
        variables = ("CNI_COMMAND=ADD", f"CNI_CONTAINERID={name}", f"CNI_NETNS={namespace}", "CNI_IFNAME=eth0")
        text = json.dumps({"cniVersion": "1.0.0", "name": "test", "type": kind, **config})
        return json.loads(run("env", *variables, Path(os.environ["CNI_PATH"], kind), text=text))

    result = plugin(
        "bridge", isDefaultGateway=True, ipam={"type": "static", "addresses": [{"address": f"{address}/24", "gateway": GATEWAY}]}
    )
    mappings = [
        {"hostIP": "127.0.0.1", "hostPort": int(port["published"]), "containerPort": port["target"], "protocol": "tcp"} for port in ports
    ]
    plugin("portmap", prevResult=result, runtimeConfig={"portMappings": mappings})
    with HOSTS.open("a") as hosts:
        hosts.write(f"{address} {name}\n")
    return namespace


def unmap_ports() -> None:
    run("iptables", "--table", "nat", "--flush")


class Container:
    """Runs a service of a compose file. The image is made from the local program of the same name."""

    def __init__(self, name: str, service: Service) -> None:
        program = service["image"].split("/")[-1].split(":")[0]
        self.name, self.config, self.log = name, image(program), WORK / f"{name}.log"
        self.command = [*CTR, "run", "--rm", "--cgroup", "", "--with-ns", f"network:{join_network(name, service.get('ports', []))}"]
        if service.get("read_only"):
            self.command.append("--read-only")
        for variable, value in service.get("environment", {}).items():
            self.command += ["--env", f"{variable}={value}"]
        for volume in [{"type": "bind", "source": HOSTS, "target": "/etc/hosts"}, *service.get("volumes", [])]:
            source, access = volume["source"], "ro"
            if volume["type"] == "volume":
                source, access = WORK / f"volume-{source}", "rw"
                source.mkdir()
                source.chmod(0o1777)
            self.command += ["--mount", f"type=bind,src={source},dst={volume['target']},options=rbind:{access}"]
        self.command += [f"localhost/{program}:test", name]
        if service.get("command"):
            self.command += self.config["Entrypoint"] + service["command"]
        self.start()

    def start(self) -> None:
        with self.log.open("w") as log:
            self.process = subprocess.Popen(self.command, stdin=subprocess.DEVNULL, stdout=log, stderr=log)

    def is_healthy(self) -> bool:
        assert self.process.poll() is None, f"{self.name} has ended:\n{self.log.read_text()}"
        check = [*CTR, "tasks", "exec", "--exec-id", "health", self.name, *self.config["Healthcheck"]["Test"][1:]]
        # A process that has logged runs, so that the check can join it.
        return self.log.stat().st_size > 0 and subprocess.run(check, input=b"", capture_output=True, timeout=TIMEOUT).returncode == 0

    def wait_until_healthy(self) -> None:
        until(f"{self.name} is healthy", self.is_healthy)

    def stop(self, signal: str = "SIGKILL") -> int:
        if self.process.poll() is None:
            run(*CTR, "tasks", "kill", "--signal", signal, self.name)
        return self.process.wait(TIMEOUT)
