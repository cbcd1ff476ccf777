"""Renders the chart, and checks the objects that need no running node."""

import json
import subprocess
from pathlib import Path

import yaml
from kubernetes_validate import validate
from sandbox import Failed, shell

HERE = Path(__file__).resolve().parent
ROOT = HERE.parents[1]
CHART = ROOT / "packaging" / "helm"
HELM = ROOT / ".cache" / "packaging" / "helm"
NAMESPACE = "streams"
# The oldest version for which kubernetes-validate has schemas.
KUBERNETES = "1.29"
TARGET = ("--kube-version", f"{KUBERNETES}.0", "--namespace", NAMESPACE)
# Their schemas are not part of Kubernetes.
CUSTOM_KINDS = {"Certificate", "PrometheusRule", "ServiceMonitor"}

# Values that helm has to reject, and a part of its message.
REJECTED = {
    "replica=3": "replica",
    "controllers=2": "controllers",
    "replicas=1": "controllers must not exceed replicas",
    "seccomp.type=Default": "seccomp",
    "seccomp.installer.enabled=true": "needs seccomp.type",
    "sasl.enabled=true,sasl.adminSecretName=a": "need tls.enabled",
    "sasl.enabled=true,tls.enabled=true": "needs sasl.adminSecretName",
    "acls.enabled=true,tls.enabled=true": "acls.enabled needs",
    "external.enabled=true,external.host=kafka": "needs {id}",
    "metrics.prometheusRule.enabled=true": "needs metrics.serviceMonitor",
    "tls.enabled=true,sasl.enabled=true,sasl.adminSecretName=a,metrics.serviceMonitor.enabled=true": "tokenSecretName",
    "tls.enabled=true,tls.clientAuth=required,acls.enabled=true,metrics.serviceMonitor.enabled=true": "tokenSecretName",
    "tls.enabled=true,tls.clientAuth=required,metrics.serviceMonitor.enabled=true": "tokenSecretName",
    r"config.node\.id=1": "must not have node.id",
    r"config.log\.dirs=/data": "must not have log.dirs",
    "tls.enabled=true,tls.clientAuth=required,schemaRegistry.enabled=true": "to require a login",
    "bench.parts=0": "parts",
    "bench.startAt=noon": "startAt",
    "bench.enabled=true,bench.user=load": "need each other",
}


def require(condition, message):
    if not condition:
        raise Failed(message)


def selects(selector, labels):
    return selector.items() <= labels.items()


def values_option(name):
    return ["--values", HERE / "values" / f"{name}.yaml"] if name else []


class Release:
    """The objects that the chart renders from a file in values/."""

    def __init__(self, values=None, *options):
        text = shell(HELM, "template", "events", CHART, *TARGET, *values_option(values), *options)
        self.objects = [item for item in yaml.load_all(text, yaml.CSafeLoader) if item]
        self.stateful_set = self.one("StatefulSet")
        self.template = self.stateful_set["spec"]["template"]

    def all(self, kind):
        return [item for item in self.objects if item["kind"] == kind]

    def one(self, kind, name=None):
        found = [item for item in self.all(kind) if name in (None, item["metadata"]["name"])]
        require(len(found) == 1, f"the chart renders {len(found)} objects of kind {kind} and name {name}")
        return found[0]


def check_objects(release):
    for item in release.objects:
        if item["kind"] not in CUSTOM_KINDS:
            validate(item, KUBERNETES, strict=True)
    pod, labels = release.template["spec"], release.template["metadata"]["labels"]
    budget, policy = release.one("PodDisruptionBudget")["spec"], release.one("NetworkPolicy")["spec"]
    require(budget["maxUnavailable"] == 1, "evictions may take several pods at once")
    selectors = [release.stateful_set["spec"]["selector"], budget["selector"], policy["podSelector"]]
    selectors += [constraint["labelSelector"] for constraint in pod.get("topologySpreadConstraints", [])]
    for term in next(iter(pod["affinity"]["podAntiAffinity"].values())):
        selectors.append(term.get("podAffinityTerm", term)["labelSelector"])
    others = [item["spec"]["template"]["metadata"]["labels"] for item in release.all("DaemonSet")]
    for selector in (selector["matchLabels"] for selector in selectors):
        require(selects(selector, labels), f"{selector} does not select the brokers")
        require(not any(selects(selector, other) for other in others), f"{selector} selects other pods too")

    ports = {port["name"]: port["containerPort"] for port in pod["containers"][0]["ports"]}
    for service in release.all("Service"):
        for port in service["spec"]["ports"]:
            require(ports.get(port["targetPort"]) == port["port"], f"the pods do not have the service port {port}")
    own, *public = policy["ingress"]
    require(own == {"from": [{"podSelector": policy["podSelector"]}]}, f"the rule for nodes is {own}")
    opened = {port["port"] for rule in public for port in rule["ports"]}
    require(opened == set(ports.values()) - {ports["controller"], ports["internal"]}, f"the policy opens {opened}")
    release.one("ServiceAccount", pod["serviceAccountName"])
    require(pod["securityContext"]["runAsNonRoot"], "the pods may run as root")


def check_job(values: str, scenario: str, *options: str) -> None:
    start, without = "2027-01-31T12:00:00Z", Release(values)
    release = Release(values, "--set", f"bench.enabled=true,bench.parts=5,bench.startAt={start}", *options)
    require(not without.all("Job"), "the benchmark runs by default")
    require(all(item in release.objects for item in without.objects), "the benchmark changes the cluster")
    added = {item["kind"]: item for item in release.objects if item not in without.objects}
    for item in added.values():
        validate(item, KUBERNETES, strict=True)
    job = added["Job"]["spec"]
    template = job.pop("template")
    # Any other limit would end all parts when one fails.
    expected = {"completionMode": "Indexed", "completions": 5, "parallelism": 5, "backoffLimitPerIndex": 0}
    require(job == expected and template["spec"]["restartPolicy"] == "Never", f"the Job has {job}")
    command, labels = template["spec"]["containers"][0]["command"], template["metadata"]["labels"]
    require(command[-2:] == [f"--start-at={start}", f"--scenario={scenario}"], f"the parts run {command}")
    require(not any(selects(it["spec"]["selector"], labels) for it in release.all("Service")), "a service has a part")
    if "from" in without.one("NetworkPolicy")["spec"]["ingress"][1]:
        (peer,) = added["NetworkPolicy"]["spec"]["ingress"][0]["from"]
        require(selects(peer["podSelector"]["matchLabels"], labels), "the network policy keeps the parts out")


def check_chart(_folder):
    check_job("plain", "low-latency")
    check_job("single", "fan-out", "--set", "bench.scenario=fan-out")
    check_job("secured", "/etc/millstream/bench/scenario.yaml", "--set", "bench.scenarioText=name: mine")
    for values in [None, *(path.stem for path in sorted(HERE.glob("values/*.yaml")))]:
        shell(HELM, "lint", "--strict", CHART, *TARGET, *values_option(values))
        check_objects(Release(values))
    with_registry = Release(None, "--set", "schemaRegistry.enabled=true")
    check_objects(with_registry)
    require("schema.registry.listen=0.0.0.0:8081" in str(with_registry.all("ConfigMap")), "the registry is off")
    for values, message in REJECTED.items():
        command = [HELM, "template", CHART, *TARGET, "--set", values]
        ran = subprocess.run(command, capture_output=True, text=True, timeout=60, check=False)
        require(ran.returncode and message in ran.stderr, f"--set {values} should fail with {message!r}: {ran.stderr}")

    for options, kind in [((), "RuntimeDefault"), (("--set", "seccomp.type=Unconfined"), "Unconfined")]:
        profile = Release(None, *options).template["spec"]["securityContext"]["seccompProfile"]
        require(profile == {"type": kind}, f"the seccomp profile is {profile}, and not {kind}")
    require(Release(None, "--set", "replicas=5").template == Release().template, "adding brokers restarts the others")
    dashboard = Release("secured").one("ConfigMap", "events-millstream-dashboard")["data"]["millstream.json"]
    require(json.loads(dashboard) == json.loads((CHART / "files/dashboard.json").read_text()), "the dashboards differ")
    version = yaml.safe_load((CHART / "Chart.yaml").read_text())["appVersion"]
    require(f'\nversion = "{version}"' in (ROOT / "Cargo.toml").read_text(), "appVersion is not the broker's version")
