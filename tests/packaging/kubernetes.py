"""A stand-in for the parts of Kubernetes that the chart relies on: the kubelet, DNS and the StatefulSet controller.

Containers are real: crun runs the rendered command with the rendered user, mounts and seccomp profile. This machine's
/usr takes the place of the images.
"""

import errno
import http.client
import http.server
import json
import math
import os
import re
import shutil
import ssl
import subprocess
import threading
import time
from pathlib import Path

from chart import NAMESPACE, ROOT, require, selects
from sandbox import Failed, Machine, host, shell

MILLSTREAM = Path(os.environ.get("MILLSTREAM", ROOT / "target/install/bin/millstream"))
CRUN = ["crun", "--cgroup-manager=disabled"]
ZONE = "topology.kubernetes.io/zone"
ACCOUNT_TOKEN = "token-of-the-service-account"
API_HOST = "kubernetes.default.svc"
WAIT_SECONDS_MAX = 90
# The exit code of a process that its seccomp filter has killed.
SIGSYS = 128 + 31
RING_CALLS = ["io_uring_enter", "io_uring_register", "io_uring_setup"]


def runtime_default(error: int) -> dict:
    """Imitates a runtime's default profile: the chart's own, in which io_uring fails with `error`."""
    profile = json.loads((ROOT / "packaging" / "seccomp.json").read_text())
    (ring,) = (rule for rule in profile["syscalls"] if rule["names"] == RING_CALLS)
    ring |= {"action": "SCMP_ACT_ERRNO", "errnoRet": error}
    # The profile's installer runs `install`, which sets permissions by ACLs.
    acl_calls = ["fremovexattr", "fsetxattr", "removexattr", "setxattr"]
    profile["syscalls"].append({"action": "SCMP_ACT_ALLOW", "names": acl_calls})
    return profile


def zone_of(ordinal):
    return f"zone-{'abc'[ordinal % 3]}"


class Authority:
    """Issues certificates as the files of a Secret of type kubernetes.io/tls."""

    NEW_KEY = ("openssl", "req", "-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes")

    def __init__(self, folder):
        self.folder, self.certificate, self.key = folder, folder / "ca.crt", folder / "ca.key"
        shell(*self.NEW_KEY, "-subj", "/CN=authority", "-keyout", self.key, "-out", self.certificate,
              "-addext", "keyUsage=critical,keyCertSign")

    def issue(self, common_name, hosts, days=90):
        key, certificate = self.folder / f"{common_name}.key", self.folder / f"{common_name}.crt"
        shell(*self.NEW_KEY, "-subj", f"/CN={common_name}", "-keyout", key, "-out", certificate, "-days", days,
              "-CA", self.certificate, "-CAkey", self.key, "-addext", "basicConstraints=critical,CA:FALSE",
              "-addext", "subjectAltName=" + ",".join(f"DNS:{name}" for name in hosts))
        return {"tls.key": key.read_text(), "tls.crt": certificate.read_text(), "ca.crt": self.certificate.read_text()}


class NodeApi(http.server.BaseHTTPRequestHandler):
    """Answers GET /api/v1/nodes/machine-N."""

    def do_GET(self):
        ordinal = re.fullmatch(r"/api/v1/nodes/machine-(\d+)", self.path)
        if not ordinal or self.headers["Authorization"] != f"Bearer {ACCOUNT_TOKEN}":
            return self.send_error(403)
        labels = {f"other.{ZONE}": "other", ZONE: zone_of(int(ordinal[1]))}
        node = {"metadata": {"labels": labels, "managedFields": [{f"f:{ZONE}": {}}]}}
        # The API server indents its JSON for some clients only.
        body = json.dumps(node, **({"indent": 2} if int(ordinal[1]) % 2 else {"separators": (",", ":")})).encode()
        self.send_response(200)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    def log_message(self, *_):
        pass


def write_files(folder, files, mode, group):
    """Writes a volume as the kubelet does: each file is a link through `..data`, which an update replaces."""
    version = folder / f"..{time.monotonic_ns()}"
    version.mkdir(parents=True)
    for name, text in files.items():
        (version / name).write_text(text)
        (version / name).chmod(mode)
        os.chown(version / name, 0, group)
        if not (folder / name).is_symlink():
            (folder / name).symlink_to(f"..data/{name}")
    (folder / "..new").symlink_to(version.name)
    (folder / "..new").rename(folder / "..data")


def get(address, port, path, context=None, name=None, headers=None):
    """The status and body of a GET request. With a TLS context, `name` is the host that the certificate must have."""
    connection = http.client.HTTPConnection(address, port, timeout=10)
    try:
        connection.connect()
        if context:
            connection.sock = context.wrap_socket(connection.sock, server_hostname=name)
        connection.request("GET", path, headers=headers or {})
        response = connection.getresponse()
        return response.status, response.read().decode()
    except (OSError, http.client.HTTPException) as error:
        return 0, str(error)
    finally:
        connection.close()


class Pod:
    def __init__(self, cluster, name, ordinal):
        self.cluster, self.name, self.ordinal = cluster, name, ordinal
        self.folder = cluster.folder / name
        self.folder.mkdir()
        self.machine = Machine(ordinal + 1)
        self.template = self.process = None
        self.has_started = self.is_ready = False

    @property
    def spec(self):
        return self.template["spec"]

    @property
    def container(self):
        return self.spec["containers"][0]

    @property
    def labels(self):
        added = {"statefulset.kubernetes.io/pod-name": self.name, ZONE: zone_of(self.ordinal)}
        return self.template["metadata"]["labels"] | added

    def environment(self, container):
        fields = {"metadata.name": self.name, "spec.nodeName": f"machine-{self.ordinal}"}
        fields |= {f"metadata.labels['{name}']": value for name, value in self.labels.items()}
        variables = {"PATH": "/usr/local/bin:/usr/bin:/bin"}
        for variable in container.get("env", []):
            source = variable.get("valueFrom", {})
            if "fieldRef" in source:
                value = fields[source["fieldRef"]["fieldPath"]]
            elif "resourceFieldRef" in source:
                kind, resource = source["resourceFieldRef"]["resource"].split(".")
                amount = container["resources"][kind][resource]
                value = str(math.ceil(float(amount.replace("m", "e-3"))))
            else:
                value = re.sub(r"\$\((\w+)\)", lambda name: variables[name[1]], variable["value"])
            variables[variable["name"]] = value
        return [f"{name}={value}" for name, value in variables.items()]

    def volume(self, name):
        return self.folder / "volumes" / name

    def fill_volumes(self):
        """Creates the volumes, or updates those of ConfigMaps and Secrets."""
        group, release = self.spec["securityContext"].get("fsGroup", 0), self.cluster.release
        claims = [claim["metadata"] for claim in release.stateful_set["spec"]["volumeClaimTemplates"]]
        for volume in self.spec["volumes"] + claims:
            folder = self.volume(volume["name"])
            if "configMap" in volume:
                write_files(folder, release.one("ConfigMap", volume["configMap"]["name"])["data"], 0o644, group)
            elif "secret" in volume:
                secret = volume["secret"]
                files = self.cluster.secrets[secret["secretName"]]
                files = {it["path"]: files[it["key"]] for it in secret.get("items", [])} or files
                write_files(folder, files, secret["defaultMode"], group)
            elif "projected" in volume:
                files = {"token": ACCOUNT_TOKEN, "ca.crt": self.cluster.authority.certificate.read_text()}
                write_files(folder, files, 0o640, group)
            elif "hostPath" in volume:
                folder.parent.mkdir(exist_ok=True)
                folder.symlink_to(self.cluster.seccomp_directory)
            elif not folder.exists():
                (folder / "lost+found" if volume in claims else folder).mkdir(0o700, parents=True)
                os.chown(folder, 0, group)
                folder.chmod(0o2775)

    def seccomp(self, context):
        """The container's filter. The chart's kills instead of returning EPERM, so no fallback hides a gap."""
        if context["seccompProfile"]["type"] == "RuntimeDefault":
            # Docker and containerd answer EPERM, and Podman ENOSYS.
            return {"seccomp": runtime_default(errno.EPERM if self.ordinal % 2 else errno.ENOSYS)}
        if context["seccompProfile"]["type"] != "Localhost":
            return {}
        profile = self.cluster.seccomp_directory / context["seccompProfile"]["localhostProfile"]
        profile = json.loads(profile.read_text())
        require(profile["defaultAction"] == "SCMP_ACT_ERRNO", "the seccomp profile is not an allow list")
        del profile["defaultErrnoRet"]
        return {"seccomp": profile | {"defaultAction": "SCMP_ACT_KILL_PROCESS"}}

    def run(self, container):
        context, bundle = self.spec["securityContext"] | container["securityContext"], self.folder / container["name"]
        require(context["capabilities"] == {"drop": ["ALL"]}, f"{container['name']} has capabilities")
        shutil.rmtree(bundle, ignore_errors=True)
        (bundle / "root").mkdir(parents=True)
        binds = [(path, path, True) for path in ("/usr", "/bin", "/lib", "/lib64", "/etc/hosts") if Path(path).exists()]
        binds.append((self.cluster.image, "/usr/local/bin", True))
        binds += [(self.volume(it["name"]), it["mountPath"], it.get("readOnly")) for it in container["volumeMounts"]]
        mounts = [{"destination": "/proc", "type": "proc"}, {"destination": "/dev", "type": "tmpfs"}]
        for source, destination, is_read_only in binds:
            options = ["rbind", "ro" if is_read_only else "rw"]
            mounts.append({"source": os.path.realpath(source), "destination": destination, "options": options})
        namespaces = [{"type": "pid"}, {"type": "mount"}, {"type": "uts"}]
        namespaces.append({"type": "network", "path": self.machine.prefix[1].removeprefix("--net=")})
        groups = [context["fsGroup"]] if "fsGroup" in context else []
        (bundle / "config.json").write_text(json.dumps({
            "ociVersion": "1.0.2",
            "hostname": self.name,
            "root": {"path": "root", "readonly": context["readOnlyRootFilesystem"]},
            "mounts": mounts,
            "process": {
                "args": container["command"],
                "env": self.environment(container),
                "cwd": "/",
                "user": {"uid": context["runAsUser"], "gid": context["runAsGroup"], "additionalGids": groups},
                "capabilities": {},
                "noNewPrivileges": not context["allowPrivilegeEscalation"],
            },
            "linux": {"namespaces": namespaces, **self.seccomp(context)},
        }))
        with open(self.folder / "log", "a") as log:
            command = [*CRUN, "run", "--bundle", bundle, self.name]
            return subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=log, stderr=log)

    def start(self, template):
        self.template, self.has_started, self.is_ready = template, False, False
        for volume in self.spec["volumes"]:
            shutil.rmtree(self.volume(volume["name"]), ignore_errors=True)
        self.fill_volumes()
        for container in self.spec.get("initContainers", []):
            require(self.run(container).wait(WAIT_SECONDS_MAX) == 0, f"{self.name}: {container['name']} failed")
        self.process = self.run(self.container)

    def signal(self, name):
        shell(*CRUN, "kill", self.name, name)
        self.is_ready = False

    def wait_for_exit(self, expected=0):
        code = self.process.wait(min(WAIT_SECONDS_MAX, self.spec["terminationGracePeriodSeconds"]))
        self.process = None
        require(code == expected, f"{self.name} exited with {code}")

    def stop(self):
        self.signal("TERM")
        self.wait_for_exit()

    def port(self, name):
        return next(port["containerPort"] for port in self.container["ports"] if port["name"] == name)

    def passes(self, probe):
        """Runs a probe as the kubelet does: without a login, and without a check of the certificate."""
        request, context = self.container[probe]["httpGet"], None
        if request["scheme"] == "HTTPS":
            context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
            context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
        return 200 <= get(self.machine.host, self.port(request["port"]), request["path"], context)[0] < 400

    def probe(self):
        code = self.process.poll()
        cause = ", because the seccomp profile lacks a system call" if code == SIGSYS else ""
        require(code is None, f"{self.name} exited with {code}{cause}")
        self.has_started = self.has_started or self.passes("startupProbe")
        self.is_ready = self.has_started and self.passes("readinessProbe")

    def uses_io_uring(self) -> bool:
        pid = json.loads(shell(*CRUN, "state", self.name))["pid"]
        return "[io_uring]" in Path(f"/proc/{pid}/maps").read_text()

    def execute(self, *command, stdin=""):
        """Like `kubectl exec`."""
        process = json.loads((self.folder / self.container["name"] / "config.json").read_text())["process"]
        file = self.folder / "exec.json"
        file.write_text(json.dumps(process | {"args": [str(word) for word in command]}))
        return shell(*CRUN, "exec", "--process", file, self.name, stdin=stdin, seconds=WAIT_SECONDS_MAX)


class Cluster:
    """Runs one release. Call it inside the namespaces of tests/chaos/sandbox.py."""

    def __init__(self, folder, release, domain="cluster.local"):
        self.folder, self.release, self.secrets = folder, release, {}
        self.suffix = f"{NAMESPACE}.svc.{domain}"
        self.authority = Authority(folder)
        self.image, self.seccomp_directory = folder / "image", folder / "seccomp"
        for directory in (self.image, self.seccomp_directory):
            directory.mkdir()
        shutil.copy(MILLSTREAM, self.image / "millstream")
        shutil.copy(ROOT / "packaging" / "entrypoint", self.image)
        (folder / "hosts").touch()
        shell("mount", "--bind", folder / "hosts", "/etc/hosts")
        # crun refuses a mixture of both versions of control groups, even when it uses neither.
        shell("mount", "-t", "tmpfs", "none", "/sys/fs/cgroup")
        name, count = release.stateful_set["metadata"]["name"], release.stateful_set["spec"]["replicas"]
        self.pods = [Pod(self, f"{name}-{ordinal}", ordinal) for ordinal in range(count)]
        for pod in self.pods:
            pod.template = release.template
        self.bootstrap = f"{name}.{self.suffix}:9092"
        self.serve_node_api()

    def serve_node_api(self):
        self.authority.issue("api", [API_HOST])
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        context.load_cert_chain(self.folder / "api.crt", self.folder / "api.key")
        server = http.server.HTTPServer((host(254), 443), NodeApi)
        server.socket = context.wrap_socket(server.socket, server_side=True)
        threading.Thread(target=server.serve_forever, daemon=True).start()

    def publish_names(self):
        """Writes the DNS records of the services. A service's name leads directly to its pods."""
        lines = ["127.0.0.1 localhost", f"{host(254)} {API_HOST}"]
        for service in self.release.all("Service"):
            name, spec = service["metadata"]["name"], service["spec"]
            names_pods = spec.get("clusterIP") == "None" and name == self.release.stateful_set["spec"]["serviceName"]
            for pod in self.pods:
                if selects(spec["selector"], pod.labels) and (pod.is_ready or spec.get("publishNotReadyAddresses")):
                    names = [f"{name}.{self.suffix}", *service["metadata"].get("annotations", {}).values()]
                    names += [f"{pod.name}.{name}.{self.suffix}"] if names_pods else []
                    lines += [f"{pod.machine.host} {name}" for name in names]
        text = "\n".join(lines) + "\n"
        if text != Path("/etc/hosts").read_text():
            Path("/etc/hosts").write_text(text)

    def wait(self, what, condition):
        deadline = time.monotonic() + WAIT_SECONDS_MAX
        while True:
            for pod in self.pods:
                if pod.process:
                    pod.probe()
            self.publish_names()
            if result := condition():
                return result
            if time.monotonic() > deadline:
                raise Failed(f"waited {WAIT_SECONDS_MAX} s for {what}")
            time.sleep(0.2)

    def wait_until_ready(self, *pods):
        self.wait(f"{', '.join(pod.name for pod in pods)} to be ready", lambda: all(pod.is_ready for pod in pods))

    def install(self):
        for daemons in self.release.all("DaemonSet"):
            installer = Pod(self, daemons["metadata"]["name"], 100)
            installer.start(daemons["spec"]["template"])
            profile = self.release.template["spec"]["securityContext"]["seccompProfile"]["localhostProfile"]
            self.wait("the seccomp profile", (self.seccomp_directory / profile).exists)
        self.start_all()
        for pod in self.pods:
            require("server.properties:" not in (pod.folder / "log").read_text(), f"{pod.name} warns of a setting")

    def start_all(self):
        self.publish_names()
        for pod in self.pods:
            pod.start(self.release.template)
            if self.release.stateful_set["spec"].get("podManagementPolicy") != "Parallel":
                self.wait_until_ready(pod)
        self.wait_until_ready(*self.pods)

    def upgrade(self, release, while_down, after_start):
        """Replaces the pods whose template differs, from the highest ordinal, each once the previous one is ready."""
        require(release.stateful_set["spec"]["updateStrategy"] == {"type": "RollingUpdate"}, "pods are not rolled")
        self.release = release
        for pod in reversed(self.pods):
            if pod.template != release.template:
                pod.stop()
                while_down(pod)
                pod.start(release.template)
                after_start(pod)
                self.wait_until_ready(pod)
                yield pod
