"""Checks the alerts and the dashboard with promtool, against the /metrics pages that the clusters have left."""

import json
import os
import re

import yaml
from chart import CHART, HERE, Release, require, selects
from sandbox import shell

ALERTS = CHART / "files" / "alerts.yaml"
DASHBOARD = CHART / "files" / "dashboard.json"
METRIC = r"\b(?:millstream_\w+|process_\w+|up)\b"
SELECTOR = re.compile(r"\b([a-z_]+)\{([^}]*)\}")
LABEL = re.compile(r'(\w+)="((?:[^"\\]|\\.)*)"')
# Prometheus adds these labels to each sample.
TARGET_LABELS = {"job", "instance"}
# Longer than the longest `for` of an alert.
MINUTES = 70


def rules_of(groups):
    return [rule for group in groups["groups"] for rule in group["rules"]]


def promtool_test(folder, name, rule_file, tests):
    file = folder / f"{name}.yaml"
    file.write_text(json.dumps({"rule_files": [str(rule_file)], "evaluation_interval": "1m", "tests": tests}))
    # promtool creates and syncs a database for each test. /run is a tmpfs of this case.
    shell("promtool", "test", "rules", file, env=os.environ | {"TMPDIR": "/run"})


def alert_cases():
    return yaml.safe_load((HERE / "alerts.yaml").read_text())


def check_alerts(folder):
    """Runs the cases of alerts.yaml."""
    shell("promtool", "check", "rules", "--lint-fatal", ALERTS)
    rules, cases = {rule["alert"]: rule for rule in rules_of(yaml.safe_load(ALERTS.read_text()))}, alert_cases()
    require(rules.keys() == cases.keys(), f"alerts and cases differ in {rules.keys() ^ cases.keys()}")

    def inputs(series, job):
        def with_target(selector):
            name, _, labels = selector.rstrip("}").partition("{")
            instance = "" if "instance=" in labels else 'instance="a",'
            return f'{name}{{job="{job}",{instance}{labels}}}'

        return [{"series": with_target(selector), "values": values} for selector, values in series.items()]

    def test(name, series, expected):
        checks = [{"alertname": name, "eval_time": f"{at}m", "exp_alerts": alerts} for at, alerts in expected.items()]
        return {"name": name, "interval": "1m", "input_series": series, "alert_rule_test": checks}

    tests = []
    for name, case in cases.items():
        alert = {
            "exp_labels": rules[name]["labels"] | case["labels"],
            "exp_annotations": rules[name]["annotations"] | {"summary": case["summary"]},
        }
        tests.append(test(name, inputs(case["fires"], "millstream"), {case["minute"] - 1: [], case["minute"]: [alert]}))
        # The samples of another program must not raise the alert.
        quiet = inputs(case["quiet"], "millstream") + inputs(case["fires"], "other")
        tests.append(test(name, quiet, {case["minute"]: []}))
    promtool_test(folder, "alerts", ALERTS, tests)


def samples_of(pages, job):
    """The name, labels and value of each sample, as Prometheus would store them."""
    for page in pages:
        text, target = page.read_text(), {"job": job, "instance": page.stem}
        yield "up", target, "1"
        for name, labels, value in re.findall(r"(?m)^(\w+)(\{.*\})? (\S+)$", text):
            yield name, dict(LABEL.findall(labels)) | target, value


def constant_series(samples, names):
    def selector(name, labels):
        return name + "{" + ",".join(f'{label}="{value}"' for label, value in labels.items()) + "}"

    return [
        {"series": selector(name, labels), "values": f"{float(value):f}+0x{MINUTES}"}
        for name, labels, value in samples if name in names
    ]


def has_result(query, label=None):
    """A promtool test that the query returns samples, and that each of them has the label."""
    if label:
        query = f'label_replace({query}, "found", "yes", "{label}", ".+")'
    expected = [{"labels": '{found="yes"}' if label else "{}", "value": 1}]
    return {"expr": f"group by (found) ({query})", "eval_time": "5m", "exp_samples": expected}


def dashboard_queries(job):
    """Each query with the labels that its legend or variable shows."""
    def expanded(query):
        return query.replace("$job", job).replace("$instance", ".*").replace("$__rate_interval", "4m")

    dashboard = json.loads(DASHBOARD.read_text())
    for panel in dashboard["panels"]:
        require(panel["type"] == "row" or panel["targets"], f"the panel {panel['title']} has no query")
        for target in panel.get("targets", []):
            yield expanded(target["expr"]), re.findall(r"\{\{(\w+)\}\}", target.get("legendFormat", ""))
    for variable in dashboard["templating"]["list"]:
        if variable["type"] == "query":
            query, label = re.fullmatch(r"label_values\((.*), (\w+)\)", variable["query"]).groups()
            yield expanded(query), [label]


def check_queries(folder):
    release = Release("secured")
    monitor = release.one("ServiceMonitor")["spec"]
    selector = monitor["selector"]["matchLabels"]
    services = [service for service in release.all("Service") if selects(selector, service["metadata"]["labels"])]
    require(len(services) == 1, f"the ServiceMonitor selects {len(services)} services")
    job = next(it["replacement"] for it in monitor["endpoints"][0]["relabelings"] if it["targetLabel"] == "job")
    healthy = list(samples_of(folder.parent.glob("secured/*.metrics"), job))
    samples = healthy + list(samples_of(folder.parent.glob("single/*.metrics"), job))
    labels_of = {}
    for name, labels, _ in samples:
        labels_of.setdefault(name, set()).update(labels)

    rules, rendered = rules_of(yaml.safe_load(ALERTS.read_text())), release.one("PrometheusRule")["spec"]
    left_out = {rule["alert"] for rule in rules} - {rule["alert"] for rule in rules_of(rendered)}
    require(left_out == {"MillstreamClientsRejected"}, f"the PrometheusRule lacks {left_out}")
    panels = list(dashboard_queries(job))
    checks = [has_result(query, label) for query, labels in panels for label in labels or [None]]
    names = set()
    for query in [rule["expr"] for rule in rules + rules_of(rendered)] + [query for query, _ in panels]:
        used = set(re.findall(METRIC, re.sub(r'"[^"]*"', "", query)))
        require(used <= labels_of.keys(), f"no node has samples of {used - labels_of.keys()}: {query}")
        for grouped, name in re.findall(rf"\bby \(([^)]*)\)(?=.*?({METRIC}))", query):
            require(set(grouped.split(", ")) <= labels_of[name], f"{name} lacks one of the labels {grouped}: {query}")
        checks += [has_result(selector[0]) for selector in SELECTOR.finditer(query)]
        names |= used
    # The cases prove that the alerts' texts get their labels, provided that real samples have the same labels.
    for case in alert_cases().values():
        for selector in [*case["fires"], *case["quiet"]]:
            name, labels = selector.partition("{")[0], {label for label, _ in LABEL.findall(selector)}
            require(labels | TARGET_LABELS == labels_of.get(name), f"real samples differ from {selector}")

    rule_file = folder / "rendered.yaml"
    rule_file.write_text(json.dumps(rendered))
    quiet = {"expr": "ALERTS", "eval_time": f"{MINUTES}m", "exp_samples": []}
    promtool_test(folder, "queries", rule_file, [
        {"interval": "1m", "input_series": constant_series(samples, names), "promql_expr_test": checks},
        {"interval": "1m", "input_series": constant_series(healthy, names), "promql_expr_test": [quiet]},
    ])
