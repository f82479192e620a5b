"""Checks that need no cluster: rules, their tests and docs, dashboards, and the chart's rendering of them.

Use: check.py PROMTOOL HELM
"""

import json
import re
import sys
import tempfile
from collections.abc import Iterator
from pathlib import Path

import yaml

import alerts_page
import shipped
from shipped import Json

ANY_CLUSTER = 'geminga_cluster=~".*"'
OPERATOR_JOB = 'job="geminga-operator"'


def unrestricted(where: str, query: str, matcher: str) -> Iterator[str]:
    """A selector without the matcher would read other clusters, too."""
    for selector in shipped.selectors(query):
        if matcher not in selector:
            yield f"{where}: {selector} lacks {matcher}"
    rest = shipped.SELECTOR.sub("", query)
    for name in re.findall(r"\b(?:geminga[_:](?!cluster\b|role\b)[\w:]+|process_\w+|up\b|ALERTS\b)", rest):
        yield f"{where}: {name} lacks {{{matcher}}}"


def check_rules(rules: list[Json], of_operator: list[Json]) -> Iterator[str]:
    for rule in rules:
        yield from unrestricted(shipped.name_of(rule), rule["expr"], ANY_CLUSTER)
    for rule in of_operator:
        yield from unrestricted(shipped.name_of(rule), rule["expr"], OPERATOR_JOB)
    alerts = {rule["alert"]: rule for rule in rules + of_operator if "alert" in rule}

    if alerts_page.PAGE.read_text() != alerts_page.render():
        yield f"docs/operate/alerts.md is stale: edit the comments of the rules, and run `{alerts_page.COMMAND}`"

    tests = shipped.read_yaml(shipped.RULE_TESTS)["tests"] + shipped.read_yaml(shipped.OPERATOR_RULE_TESTS)["tests"]
    fired = {case["alertname"] for test in tests for case in test.get("alert_rule_test", []) if case["exp_alerts"]}
    silences = [case["expr"] for test in tests for case in test.get("promql_expr_test", []) if not case["exp_samples"]]
    for name, rule in alerts.items():
        if rule["annotations"].get("runbook") != f"docs/operate/alerts.md#{name.lower()}":
            yield f"{name}: its runbook is not its line in docs/operate/alerts.md"
        if name not in fired:
            yield f"{name}: no test sees it fire"
        if not any(f'alertname="{name}"' in query for query in silences):
            yield f"{name}: no test sees it stay quiet"


def check_dashboard(file: str, board: Json) -> Iterator[str]:
    variables = {variable["name"] for variable in board["templating"]["list"]}
    if not variables >= {"datasource", "cluster"}:
        yield f"{file}: datasource and cluster must be variables"
    ids: set[int] = set()
    for panel in shipped.panels(board):
        where = f"{file}, {panel['title']}"
        if panel["id"] in ids:
            yield f"{where}: another panel has its id"
        ids.add(panel["id"])
        if not panel.get("description") or not panel["fieldConfig"]["defaults"].get("unit"):
            yield f"{where}: needs a description and a unit"
        sources = [part["datasource"] for part in [panel, *panel["targets"]] if "datasource" in part]
        if {source["uid"] for source in sources} != {"${datasource}"}:
            yield f"{where}: its data source is not the variable"
        for target in panel["targets"]:
            yield from unrestricted(where, target["expr"], 'geminga_cluster="$cluster"')


def render(helm: str, release: str, namespace: str, *switched_on: str) -> dict[str, Json]:
    """The objects of a release, one of each kind."""
    values = [f"--set={key}.enabled=true" for key in ("etcd.bundled", *switched_on)]
    text = shipped.run(helm, "template", release, shipped.CHART, "--namespace", namespace, *values)
    return {found["kind"]: found for found in yaml.safe_load_all(text) if found}


def check_chart(promtool: str, helm: str) -> Iterator[str]:
    if render(helm, "demo", "shop").keys() & {"PrometheusRule", "ConfigMap"}:
        yield "the chart installs rules or dashboards unasked"
    boards = shipped.dashboards().values()
    taken: set[str] = set()
    for release, namespace in [("demo", "shop"), ("demo", "bank"), ("a" * 35, "n" * 63)]:
        objects = render(helm, release, namespace, "podMonitor", "prometheusRule", "dashboards")
        relabelings = objects["PodMonitor"]["spec"]["podMetricsEndpoints"][0]["relabelings"]
        cluster = next(step["replacement"] for step in relabelings if step["targetLabel"] == "geminga_cluster")

        wanted = yaml.safe_load(shipped.RULES.read_text().replace(ANY_CLUSTER, f'geminga_cluster="{cluster}"'))
        for rule in shipped.rules_of(wanted):
            if "alert" in rule:
                rule["labels"]["namespace"] = namespace
        if objects["PrometheusRule"]["spec"] != wanted:
            yield f"{cluster}: the PrometheusRule is not the rule file for the cluster that the PodMonitor names"
        with tempfile.TemporaryDirectory() as directory:
            file = Path(directory, "rules.yaml")
            file.write_text(yaml.safe_dump(objects["PrometheusRule"]["spec"]))
            shipped.run(promtool, "check", "rules", file)

        installed = {name: json.loads(text) for name, text in objects["ConfigMap"]["data"].items()}
        if [board["panels"] for board in installed.values()] != [board["panels"] for board in boards]:
            yield f"{cluster}: the ConfigMap's panels are not those of the files"
        for name, board in installed.items():
            own = {name, board["uid"], board["title"]}
            if own & taken or len(board["uid"]) > 40:
                yield f"{cluster}, {name}: Grafana needs a file, a title and a uid (40 characters) for each dashboard"
            taken |= own
            variable = next(variable for variable in board["templating"]["list"] if variable["name"] == "cluster")
            if variable["current"]["value"] != cluster:
                yield f"{cluster}, {name}: opens with another cluster"


def check_operator_chart(helm: str) -> Iterator[str]:
    command = [helm, "template", "op", str(shipped.OPERATOR_CHART), "--namespace=ops", "--set=crds.install=false"]
    if "PrometheusRule" in shipped.run(*command):
        yield "the operator's chart installs rules unasked"
    text = shipped.run(*command, "--set=podMonitor.enabled=true,prometheusRule.enabled=true")
    objects = {found["kind"]: found for found in yaml.safe_load_all(text) if found}
    job = "{namespace}/{name}".format(**objects["PodMonitor"]["metadata"])
    wanted = yaml.safe_load(shipped.OPERATOR_RULES.read_text().replace(OPERATOR_JOB, f'job="{job}"'))
    for rule in shipped.rules_of(wanted):
        rule["labels"]["job"] = job
        if "namespace" not in rule["expr"]:
            rule["labels"]["namespace"] = "ops"
    if objects["PrometheusRule"]["spec"] != wanted or "jobLabel" in objects["PodMonitor"]["spec"]:
        yield "the operator's PrometheusRule is not the rule file for the job of its PodMonitor"


def main(promtool: str, helm: str) -> None:
    rules, boards = shipped.rules_of(shipped.read_yaml(shipped.RULES)), shipped.dashboards()
    of_operator = shipped.rules_of(shipped.read_yaml(shipped.OPERATOR_RULES))
    faults = [*check_rules(rules, of_operator), *check_chart(promtool, helm), *check_operator_chart(helm)]
    for file, board in boards.items():
        faults += check_dashboard(file, board)
    count = len(rules) + len(of_operator)
    shipped.conclude(faults, f"{count} rules and {len(boards)} dashboards fit their docs, tests and the chart")


if __name__ == "__main__":
    main(*sys.argv[1:])
