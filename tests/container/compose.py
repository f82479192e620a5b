"""Reads the compose files with Docker Compose. As a program, it validates them."""

import json
import subprocess
from pathlib import Path
from typing import Any

ROOT = Path(__file__).resolve().parents[2]
STANDALONE = ROOT / "examples/compose/compose.yaml"
CLUSTER = ROOT / "examples/compose/cluster/compose.yaml"

Service = dict[str, Any]


def services(file: Path) -> dict[str, Service]:
    """The file's services, in Compose's long syntax."""
    found: dict[str, Service] = json.loads(subprocess.check_output(["docker-compose", "--file", file, "config", "--format=json"]))[
        "services"
    ]
    for name, service in found.items():
        for port in service.get("ports", []):
            assert port.get("host_ip") == "127.0.0.1", f"{name} has no authentication, and publishes {port['target']} beyond loopback"
        for volume in service.get("volumes", []):
            assert volume["type"] != "bind" or Path(volume["source"]).exists(), f"{name} mounts {volume['source']}, which is missing"
    return found


if __name__ == "__main__":
    for path in (STANDALONE, CLUSTER):
        print(f"{path.relative_to(ROOT)} is valid: {', '.join(services(path))}")
