"""The rules and dashboards as they lie in the chart, and what their queries consist of."""

import json
import re
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import yaml

ROOT = Path(__file__).resolve().parents[2]
CHART = ROOT / "charts/geminga-cluster"
RULES = CHART / "monitoring/alerts.yaml"
RULE_TESTS = ROOT / "tests/monitoring/alerts.test.yaml"
OPERATOR_CHART = ROOT / "charts/geminga-operator"
OPERATOR_RULES = OPERATOR_CHART / "monitoring/alerts.yaml"
OPERATOR_RULE_TESTS = ROOT / "tests/monitoring/operator-alerts.test.yaml"

Json = dict[str, Any]

SELECTOR = re.compile(r'([A-Za-z_:][\w:]*)\{((?:"[^"]*"|[^"}])*)\}')


def read_yaml(path: Path) -> Json:
    document: Json = yaml.safe_load(path.read_text())
    return document


def rules_of(file: Json) -> list[Json]:
    return [rule for group in file["groups"] for rule in group["rules"]]


def name_of(rule: Json) -> str:
    return str(rule.get("alert") or rule["record"])


def dashboards() -> dict[str, Json]:
    """By the name of their file."""
    files = sorted((CHART / "monitoring/dashboards").glob("*.json"))
    assert files, "there are no dashboards"
    return {file.name: json.loads(file.read_text()) for file in files}


def panels(parent: Json) -> Iterator[Json]:
    """All but rows, also those in a row that is folded."""
    for panel in parent["panels"]:
        if panel["type"] == "row":
            yield from panels(panel)
        else:
            yield panel


def selectors(query: str) -> list[str]:
    return [found.group() for found in SELECTOR.finditer(query)]


def run(*command: str | Path) -> str:
    """Returns the command's output; exits if the command fails."""
    done = subprocess.run(command, input="", capture_output=True, text=True, timeout=120)
    if done.returncode != 0:
        sys.exit(f"{' '.join(map(str, command))}:\n{done.stdout}{done.stderr}")
    return done.stdout


def conclude(faults: list[str], success: str) -> None:
    if faults:
        sys.exit("\n".join(["FAILED", *faults]))
    print(success)
