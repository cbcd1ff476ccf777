"""S3 servers on the bridge of a case."""

import json
import os
import re
import subprocess

from clients import Failed
from sandbox import HERE, host, shell

INSTALLED = HERE.parents[1] / ".cache" / "stores"
KEY, SECRET, BUCKET, PORT = "testkey", "testsecret", "records", 25100


def installed(name, path):
    if not (INSTALLED / name / path).exists():
        raise Failed(f"{name} is not installed: run tests/chaos/object-stores {name}")
    return INSTALLED / name / path


class ObjectStore:
    """A server with one empty bucket."""

    def __init__(self, cluster, has_tls=False, parent=None):
        self.cluster, self.folder, self.has_tls = cluster, (parent or cluster.folder) / "store", has_tls
        self.endpoint = f"{'https' if has_tls else 'http'}://{host(254)}:{PORT}"
        self.folder.mkdir()
        self.start()
        cluster.callback(self.kill)
        cluster.wait("the bucket", self.creates_bucket, 0.3)

    def start(self):
        environment = {
            "MINIO_ROOT_USER": KEY, "MINIO_ROOT_PASSWORD": SECRET, "MINIO_UPDATE": "off", "MINIO_BROWSER": "off",
            "MINIO_CALLHOME_ENABLE": "off", "HOME": str(self.folder),
        }
        with open(self.folder / "log", "ab") as log:
            self.process = subprocess.Popen(
                self.command(), stdin=subprocess.DEVNULL, stdout=log, stderr=log, env=os.environ | environment,
            )

    def kill(self):
        self.process.kill()
        self.process.wait()

    def request(self, path, *options):
        signed = ("--aws-sigv4", "aws:amz:us-east-1:s3", "--user", f"{KEY}:{SECRET}")
        unsigned_body = ("--header", "x-amz-content-sha256: UNSIGNED-PAYLOAD")
        plain = ("--silent", "--show-error", "--fail", "--insecure", "--noproxy", "*", "--max-time", "30")
        return shell("curl", *plain, *signed, *unsigned_body, *options, f"{self.endpoint}/{path}")

    def creates_bucket(self):
        try:
            self.request(BUCKET, "--request", "PUT")
        except Failed:
            return False
        return True

    def keys(self):
        """The first thousand."""
        return re.findall("<Key>(.*?)</Key>", self.request(f"{BUCKET}?list-type=2"))

    def settings(self):
        return {
            "remote.log.storage.system.enable": "true", "remote.log.storage.url": f"s3://{BUCKET}/a/prefix",
            "remote.log.storage.endpoint": self.endpoint, "remote.log.storage.access.key.id": KEY,
            "remote.log.storage.secret.access.key": SECRET, "remote.log.storage.proxy": "none",
        }


class Minio(ObjectStore):
    def command(self):
        certificates = self.folder / "certificates"
        if self.has_tls and not certificates.exists():
            certificates.mkdir()
            shell(
                "openssl", "req", "-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes",
                "-subj", "/CN=store", "-addext", f"subjectAltName=IP:{host(254)}",
                "-addext", "basicConstraints=CA:FALSE",
                "-keyout", certificates / "private.key", "-out", certificates / "public.crt",
            )
        options = ("--quiet", "--certs-dir", certificates, "--address", f"{host(254)}:{PORT}")
        return [installed("minio", "bin/minio"), "server", *options, self.folder / "data"]

    def settings(self):
        trusted = self.folder / "certificates" / "public.crt" if self.has_tls else None
        return super().settings() | {"remote.log.storage.ca.file": trusted}


class Seaweed(ObjectStore):
    def command(self):
        identity = {
            "name": "test", "credentials": [{"accessKey": KEY, "secretKey": SECRET}],
            "actions": ["Admin", "Read", "Write", "List", "Tagging"],
        }
        (self.folder / "s3.json").write_text(json.dumps({"identities": [identity]}))
        return [
            installed("seaweedfs", "bin/weed"), "server", f"-dir={self.folder}", f"-ip={host(254)}",
            "-master.telemetry=false", "-s3", f"-s3.port={PORT}", "-s3.port.iceberg=0",
            f"-s3.config={self.folder / 's3.json'}", "-master.volumeSizeLimitMB=256", "-volume.max=32",
        ]
