"""Writes docs/operate/alerts.md from the rule files.

Use: scripts/monitoring docs

Each `- alert:` line is followed by two comments, which begin with `Fires:` and `Action:`. They are Markdown, may
continue on further comment lines, and name a page by its path from the root of the repository.
"""

import posixpath
import re
from collections.abc import Iterator
from pathlib import Path

import shipped

PAGE = shipped.ROOT / "docs/operate/alerts.md"
COMMAND = "scripts/monitoring docs"
TEMPLATE = """\
# Alerts

<!-- Generated from charts/*/monitoring/alerts.yaml. To update it: {command} -->

[Monitoring](monitoring.md) says how to install these alerts. A `critical` one means that messages have stopped flowing,
soon will, or are at risk. A `warning` can wait for working hours.

{of_cluster}

## The operator's alerts

Without the chart, take [these rules](../../charts/geminga-operator/monitoring/alerts.yaml), and scrape the operator as
the job `geminga-operator`.

{of_operator}
"""


def explanation(file: Path, alert: str) -> tuple[str, str]:
    """The two cells of an alert: when it fires, and what to do."""
    comments = re.search(rf"- alert: {alert}\n((?: *# .*\n)*)", file.read_text())
    text = " ".join(line.strip().removeprefix("# ") for line in comments[1].splitlines()) if comments else ""
    text = re.sub(r"(?<=\]\()docs/[^)]+", lambda target: posixpath.relpath(target[0], "docs/operate"), text)
    cells = re.fullmatch(r"Fires: ([^|]+) Action: ([^|]+)", text)
    if cells is None:
        raise SystemExit(f"{file}: `- alert: {alert}` needs the comments `# Fires: ...` and `# Action: ...`, without |")
    return cells[1], cells[2]


def table(file: Path) -> Iterator[str]:
    yield "| alert | severity | fires when | what to do |"
    yield "|---|---|---|---|"
    for rule in shipped.rules_of(shipped.read_yaml(file)):
        if alert := rule.get("alert"):
            fires, action = explanation(file, alert)
            yield f'| <a id="{alert.lower()}"></a>`{alert}` | {rule["labels"]["severity"]} | {fires} | {action} |'


def render() -> str:
    of_cluster, of_operator = ("\n".join(table(file)) for file in (shipped.RULES, shipped.OPERATOR_RULES))
    return TEMPLATE.format(command=COMMAND, of_cluster=of_cluster, of_operator=of_operator)


if __name__ == "__main__":
    PAGE.write_text(render())
