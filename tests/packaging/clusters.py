"""Installs, upgrades and restarts real clusters from the rendered chart."""

import copy
import json
import re
import ssl

import jobs
import mirror_samples
from chart import Release, require
from kubernetes import MILLSTREAM, SIGSYS, Cluster, Pod, get, zone_of
from sandbox import PYTHON, Failed, shell

TOPIC = "orders"
PARTITIONS = 4
# It has each character that is special in a JAAS entry, a properties file or a shell.
ADMIN_PASSWORD = 'a"b\\c $d;e=f&'
METRICS_TOKEN = "token-for-prometheus"

COMMIT = """
import sys
from confluent_kafka import Consumer, TopicPartition
consumer = Consumer(dict(setting.split("=", 1) for setting in sys.argv[1:]))
consumer.commit(offsets=[TopicPartition("damaged", 0, 10**6)], asynchronous=False)
consumer.close()
"""


def require_failure(message, function, *arguments):
    try:
        function(*arguments)
    except Failed as error:
        require(message in str(error), f"expected a failure with {message!r}: {error}")
    else:
        raise Failed(f"this should have failed: {arguments}")


class Records:
    """Writes numbered records with acks=all to each partition, and checks that none is lost."""

    def __init__(self, cluster):
        self.cluster, self.written = cluster, []
        cluster.pods[0].execute("millstream", "topics", "create", TOPIC, "--partitions", PARTITIONS)

    def write(self):
        pod = next(pod for pod in self.cluster.pods if pod.is_ready)
        lines = [f"{number}" for number in range(len(self.written), len(self.written) + 40)]
        keyed = "".join(f"{line}:{line}\n" for line in lines)
        pod.execute("millstream", "produce", TOPIC, "--key-separator", ":", "--acks", "all", stdin=keyed)
        self.written += lines

    def check(self, *options):
        read = shell(MILLSTREAM, "consume", TOPIC, "--from-beginning", *options).split()
        require(sorted(read) == sorted(self.written), f"wrote {len(self.written)} records, and read {len(read)}")


def describe(pod, *command):
    return json.loads(pod.execute("millstream", *command, "--json"))


def roll(cluster, records, release):
    """Upgrades the release. The first pod cannot fetch from its leaders at first, and must not be ready then."""
    held = cluster.pods[-1]

    def while_down(pod):
        cluster.wait_until_ready(*(other for other in cluster.pods if other is not pod))
        records.write()
        if pod is held:
            pod.machine.drop([other.machine for other in cluster.pods], f"tcp sport {pod.port('internal')}")

    def after_start(pod):
        if pod is held:
            cluster.wait(f"{pod.name} to start", lambda: pod.has_started)
            records.write()
            require(not pod.passes("readinessProbe"), f"{pod.name} is ready, although it lacks records")
            require(pod.passes("livenessProbe"), f"{pod.name} would be killed while it catches up")
            pod.machine.heal()

    rolled = 0
    for pod in cluster.upgrade(release, while_down, after_start):
        partitions = describe(pod, "topics", "describe", TOPIC)["partitions"]
        own = [it for it in partitions if pod.ordinal in it["replicas"]]
        is_in_sync = own and all(pod.ordinal in it["in_sync_replicas"] for it in own)
        require(is_in_sync, f"{pod.name} is ready too early: {own}")
        rolled += 1
    require(rolled == len(cluster.pods), f"a changed setting restarted {rolled} pods")


def restart_all(cluster, signal, exit_code):
    for pod in cluster.pods:
        pod.signal(signal)
    for pod in cluster.pods:
        pod.wait_for_exit(exit_code)
    cluster.start_all()


def plain(folder):
    cluster = Cluster(folder, Release("plain"))
    cluster.install()
    require(not any(pod.uses_io_uring() for pod in cluster.pods), "the default profile allows io_uring")
    records = Records(cluster)
    roll(cluster, records, Release("plain", "--set", r"config.num\.partitions=7"))
    restart_all(cluster, "TERM", 0)
    records.check("--bootstrap", cluster.bootstrap)
    records.check("--bootstrap", "kafka-3.example.test:9095")

    pod = cluster.pods[0]
    nodes = describe(pod, "cluster", "status")["nodes"]
    roles = {node["node"]: sorted(node["roles"]) for node in nodes}
    require(roles == dict.fromkeys(range(3), ["broker", "controller"]) | {3: ["broker"]}, f"the roles are {roles}")
    pod.execute("millstream", "topics", "create", "defaults")
    partitions = describe(pod, "topics", "describe", "defaults")["partitions"]
    require([len(it["replicas"]) for it in partitions] == [3] * 7, f"a new topic has the partitions {partitions}")


def scrape(cluster, pod, with_token=True):
    """Requests /metrics as the ServiceMonitor says."""
    endpoint = cluster.release.one("ServiceMonitor")["spec"]["endpoints"][0]
    authority, token = endpoint["tlsConfig"]["ca"]["secret"], endpoint["authorization"]["credentials"]
    require(endpoint["scheme"] == "https", "the ServiceMonitor does not use TLS")
    context = ssl.create_default_context(cadata=cluster.secrets[authority["name"]][authority["key"]])
    headers = {"Authorization": f"Bearer {cluster.secrets[token['name']][token['key']].strip()}"} if with_token else {}
    name = endpoint["tlsConfig"]["serverName"]
    return get(pod.machine.host, pod.port(endpoint["port"]), endpoint["path"], context, name, headers)


def issue_as_cert_manager(cluster, days):
    spec = cluster.release.one("Certificate")["spec"]
    files = cluster.authority.issue(spec["commonName"], spec["dnsNames"], days)
    if {"type": "CombinedPEM"} in spec["additionalOutputFormats"]:
        files["tls-combined.pem"] = files["tls.key"] + files["tls.crt"]
    cluster.secrets[spec["secretName"]] = files


def check_renewal(cluster):
    def expiries():
        lines = scrape(cluster, cluster.pods[0])[1].splitlines()
        return {line for line in lines if line.startswith("millstream_certificate_expiry")}

    before = expiries()
    issue_as_cert_manager(cluster, days=180)
    cluster.pods[0].fill_volumes()
    cluster.wait("the renewed certificate", lambda: (after := expiries()) and not after & before)


def secured(folder):
    cluster = Cluster(folder, Release("secured"))
    issue_as_cert_manager(cluster, days=90)
    cluster.secrets["administrator"] = {"password": ADMIN_PASSWORD + "\n"}
    cluster.secrets["prometheus"] = {"token": METRICS_TOKEN + "\n"}
    cluster.install()
    records, pod = Records(cluster), cluster.pods[0]
    racks = {node["node"]: node["rack"] for node in describe(pod, "cluster", "status")["nodes"]}
    require(racks == {ordinal: zone_of(ordinal) for ordinal in range(3)}, f"the racks are {racks}")
    pod.execute("millstream", "users", "create", "shop", "--new-password-stdin", stdin="secret")
    pod.execute("millstream", "acls", "create", "--principal", "shop", "--consumer", "--topic", TOPIC, "--group", "g")

    roll(cluster, records, Release("secured", "--set", r"config.num\.partitions=7"))
    restart_all(cluster, "KILL", 128 + 9)
    check_renewal(cluster)

    tls = ["--bootstrap", cluster.bootstrap, "--tls-ca", cluster.authority.certificate]
    shop = [*tls, "--user", "shop", "--password", "secret"]
    records.check(*shop)
    require_failure("CREATE", shell, MILLSTREAM, "topics", "create", "denied", *shop)
    require_failure("login", shell, MILLSTREAM, "topics", "list", *tls)
    for port in ("internal", "controller"):
        address = f"{pod.name}.events-millstream-nodes.{cluster.suffix}:{pod.port(port)}"
        require_failure("certificate", shell, MILLSTREAM, "topics", "list", "--bootstrap", address, *tls[2:])
    require(scrape(cluster, pod, with_token=False)[0] == 401, "/metrics needs no login")

    pod.execute("millstream", "consume", TOPIC, "--group", "g", "--from-beginning", "--max", 1)
    records.write()
    pod.execute("millstream", "cluster", "health", "--wait", 60)
    for pod in cluster.pods:
        status, page = scrape(cluster, pod)
        require(status == 200, f"cannot scrape {pod.name}: {status} {page}")
        (folder / f"{pod.name}.metrics").write_text(page)
    jobs.check_plain_load(cluster, "secured")
    jobs.check_own_scenario(cluster)


def check_entrypoint(cluster, profile, ordinal):
    """Runs the image's entrypoint under a seccomp profile as `podman run` does: without no-new-privileges."""
    template = copy.deepcopy(cluster.release.template)
    container = template["spec"]["containers"][0]
    container |= {"command": ["entrypoint", "--cores", "1"], "env": []}
    container["securityContext"]["allowPrivilegeEscalation"] = True
    container["startupProbe"]["httpGet"]["scheme"] = "HTTP"
    template["spec"]["securityContext"]["seccompProfile"]["type"] = profile
    pod = Pod(cluster, f"standalone-{ordinal}", ordinal)
    pod.start(template)
    cluster.wait("the standalone broker", lambda: pod.probe() or pod.has_started)
    require(pod.uses_io_uring() == (profile == "Localhost"), f"the broker has the wrong driver under {profile}")
    pod.execute("entrypoint", "produce", TOPIC, stdin="hello")
    require(pod.execute("entrypoint", "consume", TOPIC) == "hello\n", "the standalone broker has lost a record")
    pod.stop()


def single(folder):
    """Also provokes the metrics that a healthy node has no samples of."""
    cluster = Cluster(folder, Release("single"), domain="example.internal")
    hosts = [f"*.kafka-nodes.{cluster.suffix}", f"kafka.{cluster.suffix}"]
    cluster.secrets["certificate"] = cluster.authority.issue("millstream-node", hosts)
    cluster.install()
    records, (pod,) = Records(cluster), cluster.pods
    records.write()
    require(describe(pod, "cluster", "status")["nodes"][0]["rack"] == zone_of(0), "the node has no rack")
    cluster.authority.issue("alice", ["alice"])
    tls = ["--bootstrap", cluster.bootstrap, "--tls-ca", cluster.authority.certificate]
    records.check(*tls, "--tls-cert", folder / "alice.crt", "--tls-key", folder / "alice.key")
    require_failure("certificate", shell, MILLSTREAM, "topics", "list", *tls)

    # The filter is in force. Without one, `unshare` would succeed or exit with 1.
    require_failure(f"ended with {SIGSYS}", pod.execute, "unshare", "--user", "true")
    pod.execute("bash", "-c", "ls -l /var/lib/millstream/data | cat; df /var/lib/millstream; du -s /tmp")
    check_entrypoint(cluster, "Localhost", 50)
    check_entrypoint(cluster, "RuntimeDefault", 51)

    pod.execute("millstream", "topics", "create", "damaged", "--config", "segment.bytes=1048576")
    lines = "".join(f"{number % 10}:{'x' * 1000}\n" for number in range(3000))
    pod.execute("millstream", "produce", "damaged", "--key-separator", ":", "--compression", "none", stdin=lines)
    tiered = ["--config", "segment.bytes=1048576", "--config", "remote.storage.enable=true"]
    pod.execute("millstream", "topics", "create", "tiered", *tiered)
    pod.execute("millstream", "produce", "tiered", "--compression", "none", stdin=lines)
    pod.stop()
    with open(pod.volume("data") / "data/damaged-0" / f"{0:020}.log", "r+b") as segment:
        segment.seek(500)
        segment.write(b"damage")
    cluster.start_all()
    pod.execute("millstream", "configs", "set", "--topic", "damaged", "cleanup.policy=compact")
    settings = [f"bootstrap.servers={cluster.bootstrap}", "group.id=ahead", "security.protocol=SSL"]
    files = {"ca": "ca.crt", "certificate": "alice.crt", "key": "alice.key"}
    shell(PYTHON, "-c", COMMIT, *settings, *(f"ssl.{name}.location={folder / file}" for name, file in files.items()))

    context = ssl.create_default_context(cafile=cluster.authority.certificate)
    status = get(pod.machine.host, pod.port("admin"), "/metrics", context, hosts[1])[0]
    require(status == 401, f"/metrics answers {status} without a certificate")
    context.load_cert_chain(folder / "alice.crt", folder / "alice.key")

    def page_with_rare_metrics():
        page = get(pod.machine.host, pod.port("admin"), "/metrics", context, hosts[1])[1]
        has_upload = re.search(r"\nmillstream_topic_tiered_bytes\{.*\} [1-9]", page)
        return "\nmillstream_compaction_skipped{" in page and has_upload and page

    page = cluster.wait("a skipped compaction and an upload", page_with_rare_metrics)
    (folder / f"{pod.name}.metrics").write_text(page)
    mirror_samples.record(cluster, folder)
    jobs.check_plain_load(cluster, "single")
