"""Runs the commands of docs/production.md on the hosts of hosts.py, and checks what each section promises."""

import json
import re
import subprocess
from pathlib import Path

import yaml
from chart import ROOT, require
from clusters import require_failure
from hosts import Host, booted, eventually
from kubernetes import Authority
from packages import SETTINGS, build_deb, require_unprivileged

MINIO = ROOT / ".cache/stores/minio/bin/minio"
KEY, SECRET = "production", "secret-of-the-bucket"
PROMETHEUS_UNIT = """[Service]
User=prometheus
StateDirectory=prometheus
ExecStart=/usr/bin/prometheus --config.file /etc/prometheus/prometheus.yml --storage.tsdb.path /var/lib/prometheus
"""


class Page:
    """The page's blocks of commands that have not run yet."""

    def __init__(self, admin: Host) -> None:
        self.admin = admin
        sections = (ROOT / "docs" / "production.md").read_text().split("\n## ")
        self.blocks = [(it.split("\n")[0], block) for it in sections for block in re.findall("(?s)```sh(.*?)```", it)]
        admin.write("root/shell", "")

    def run(self, script: str) -> str:
        """Keeps variables and functions for the next script, as one shell would."""
        return self.admin.run(f"set +x -a; . ./shell; set -x\n{script}\n{{ export -p; declare -f; }} > shell")

    def follow(self, section: str) -> None:
        """Runs the blocks up to the end of a section."""
        require(section in dict(self.blocks), f"the page has no commands under {section!r}")
        while section in dict(self.blocks):
            _, block = self.blocks.pop(0)
            if "millstream restore" in block:
                # The page asks the reader to wait for the first backup.
                eventually(lambda plan=block: require("orders" in self.run(plan), "the backup lacks the topic"))
            elif "self-test" in block:
                # The hosts compete for one disk, so one may be odd. The estimate needs every measurement.
                verdict = self.run(f"{block.strip()} || [ $? = 3 ]")
                require("expect at most" in verdict, verdict)
            else:
                self.run(block)


def provide_ssh(admin: Host, nodes: list[Host]) -> None:
    key = admin.run("mkdir .ssh; ssh-keygen -q -t ed25519 -N '' -f .ssh/id_ed25519; cat .ssh/id_ed25519.pub")
    admin.write("root/.ssh/config", "StrictHostKeyChecking accept-new\nKexAlgorithms curve25519-sha256\n")
    for node in nodes:
        node.write("root/.ssh/authorized_keys", key)
        node.write("etc/ssh/sshd_config", "HostKey /etc/ssh/key\nSubsystem sftp internal-sftp\n")
        node.run("useradd --system --user-group sshd; ssh-keygen -q -t ed25519 -N '' -f /etc/ssh/key")
        node.run("systemctl start ssh")


def provide_bucket(folder: Path, admin: Host, nodes: list[Host]) -> None:
    """The server ends with the namespaces of the case."""
    folder.mkdir()
    files = Authority(folder).issue("store", ["store"])
    (folder / "public.crt").write_text(files["tls.crt"])
    (folder / "private.key").write_text(files["tls.key"])
    for host in [admin, *nodes]:
        host.write("etc/ssl/certs/ca-certificates.crt", files["ca.crt"])
    (folder / "data" / "backups").mkdir(parents=True)
    variables = {"MINIO_ROOT_USER": KEY, "MINIO_ROOT_PASSWORD": SECRET, "HOME": str(folder)}
    variables |= dict.fromkeys(("MINIO_UPDATE", "MINIO_BROWSER", "MINIO_CALLHOME_ENABLE"), "off")
    with open(folder / "log", "w") as log:
        command = [MINIO, "server", "--certs-dir", folder, folder / "data"]
        subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=log, stderr=log, env=variables)
    eventually(lambda: admin.run("curl -fsS https://store:9000/minio/health/cluster"))
    admin.write("root/bucket.credentials", f"[default]\naws_access_key_id={KEY}\naws_secret_access_key={SECRET}\n")


def require_monitored(admin: Host, nodes: list[Host]) -> None:
    def ask(path: str) -> dict:
        return json.loads(admin.run(f"curl -fsS localhost:9090/api/v1/{path}"))["data"]

    targets = {it["labels"]["instance"]: it["lastError"] or it["health"] for it in ask("targets")["activeTargets"]}
    require(targets == {f"{node.name}:9644": "up" for node in nodes}, f"the targets of Prometheus are {targets}")
    shipped = yaml.safe_load((ROOT / "packaging" / "alerts.yaml").read_text())
    counts = [sum(len(group["rules"]) for group in rules["groups"]) for rules in (ask("rules"), shipped)]
    require(counts[0] == counts[1], f"Prometheus has {counts[0]} of {counts[1]} alerts")


def require_secured(page: Page, nodes: list[Host]) -> None:
    shop = "--user shop --password-file shop.password"
    require_failure("CREATE", page.run, f"millstream topics create denied {shop}")
    for node in nodes:
        require_unprivileged(node)
        node.expect("find /etc/millstream -type f -printf '%u:%g %m\n' | sort -u", "root:millstream 640")
        node.run("test -s /var/lib/millstream/meta.properties; test -s /var/log/millstream/audit.log")
        require_failure("login", node.run, "millstream topics list --tls-ca /etc/millstream/ca.pem")
        metrics = f"--cacert millstream-secure/ca.pem https://{node.name}:9644/metrics"
        page.admin.expect(f"curl -sS -o /dev/null -w '%{{http_code}}' {metrics}", "401")


def production(folder: Path) -> None:
    with booted(folder, "admin", "node1", "node2", "node3", "node4") as (admin, *nodes):
        build_deb(admin.root / "root/millstream.deb")
        build_deb(admin.root / "root/millstream-new.deb", "2")
        provide_ssh(admin, nodes)
        provide_bucket(folder / "store", admin, nodes)
        admin.write("etc/systemd/system/prometheus.service", PROMETHEUS_UNIT)
        admin.run("useradd --system --user-group prometheus; mkdir /etc/prometheus; systemctl daemon-reload")
        for node in nodes:
            # The root of a new ext4 file system.
            node.run("mkdir -p /disk /var/lib/millstream; mkdir -m 700 /disk/lost+found")
            node.run("mount --bind /disk /var/lib/millstream")

        page = Page(admin)
        page.follow("Add a node")
        page.run("millstream cluster health --wait 2min")
        partitions = json.loads(page.run("millstream topics describe orders --json"))["partitions"]
        replicas = sorted(node for partition in partitions for node in partition["replicas"])
        require(replicas == sorted([1, 2, 3, 4] * 9), f"the replicas are not spread: {partitions}")
        eventually(lambda: require_monitored(admin, nodes))

        before = {node: (node.service("InvocationID"), node.run(f"cat {SETTINGS}")) for node in nodes}
        page.follow("Upgrade")
        require(not page.blocks, f"these commands have not run: {page.blocks}")
        for node, (invocation, settings) in before.items():
            require(node.service("InvocationID") != invocation, f"{node.name} was not restarted")
            node.expect(f"cat {SETTINGS}", settings)
            node.expect("journalctl -u millstream | grep -c 'Failed with result' || true", "0")
        application = "--command-config millstream-secure/client.properties --user shop --password-file shop.password"
        admin.expect(f"millstream consume orders {application}", "first order")
        require_secured(page, nodes)
