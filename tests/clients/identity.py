"""The services that a secured broker relies on, on loopback: a Java key tool, a KDC and a token server."""

import base64
import json
import os
import socket
import ssl
import subprocess
import threading
import time
import urllib.request

from clients import CACHE, HERE, JAVA, TIMEOUT_SECONDS, Failed
from ports import free_port

REALM = "MILL.TEST"
STORE_PASSWORD = "store-secret"
KRB5_CONF = """[libdefaults]
default_realm = {realm}
dns_lookup_kdc = false
dns_lookup_realm = false
dns_canonicalize_hostname = false
qualify_shortname = ""
rdns = false
udp_preference_limit = 1
[realms]
{realm} = {{
kdc = 127.0.0.1:{port}
database_name = {directory}/principals
key_stash_file = {directory}/stash
kdc_listen = 127.0.0.1:{port}
kdc_tcp_listen = 127.0.0.1:{port}
}}
[logging]
default = FILE:{directory}/kdc.log
"""


def end(process):
    process.kill()
    process.wait()


class Jvm:
    """One JVM that runs keytool and the Java client: see java/Logins.java."""

    def __init__(self, directory, properties):
        command = [*JAVA, *(f"-D{name}={value}" for name, value in properties.items()), "Logins"]
        self.log = directory / "java.log"
        with open(self.log, "ab") as log:
            self.process = subprocess.Popen(
                command, cwd=directory, stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=log, text=True
            )

    def ask(self, *words):
        watchdog = threading.Timer(TIMEOUT_SECONDS, self.process.kill)
        watchdog.start()
        print(*words, sep="\t", file=self.process.stdin, flush=True)
        outcome, _, answer = self.process.stdout.readline().strip().partition(" ")
        watchdog.cancel()
        if outcome != "ok":
            raise Failed(answer or f"Java has ended: {self.log.read_text()[-1500:]}")
        return answer

    def keytool(self, store, command):
        kind = "JKS" if store.endswith(".jks") else "PKCS12"
        passwords = ["-storepass", STORE_PASSWORD, "-keypass", STORE_PASSWORD]
        self.ask("keytool", *command.split(), "-keystore", store, "-storetype", kind, *passwords, "-noprompt")

    def authority(self, name):
        """Writes NAME.p12 with the key, and NAME.pem and NAME-trust.jks with the certificate."""
        extensions = "-ext bc:c -ext ku:c=keyCertSign"
        self.keytool(f"{name}.p12", f"-genkeypair -alias ca -keyalg EC -dname CN={name} {extensions}")
        self.keytool(f"{name}.p12", f"-exportcert -alias ca -rfc -file {name}.pem")
        self.keytool(f"{name}-trust.jks", f"-importcert -alias ca -file {name}.pem")

    def certificate(self, store, name, algorithm, authority="ca", validity="-validity 2"):
        """Writes a key store by the steps of Kafka's manual."""
        size = "-keysize 2048" if algorithm == "RSA" else ""
        self.keytool(store, f"-genkeypair -alias own -keyalg {algorithm} {size} -dname CN={name},O=Mill")
        self.keytool(store, "-certreq -alias own -file request")
        names = "-ext san=dns:localhost,ip:127.0.0.1"
        self.keytool(f"{authority}.p12", f"-gencert -alias ca -infile request -outfile signed {names} {validity}")
        self.keytool(store, f"-importcert -alias ca -file {authority}.pem")
        self.keytool(store, "-importcert -alias own -file signed")


class Kdc:
    """MIT's KDC. Each principal has a keytab with the name of its first component."""

    def __init__(self, directory, principals):
        port, self.configuration = free_port(), directory / "krb5.conf"
        self.configuration.write_text(KRB5_CONF.format(realm=REALM, port=port, directory=directory))
        self.environment = {
            **os.environ, "PATH": f"{os.environ['PATH']}:/usr/sbin", "KRB5CCNAME": f"FILE:{directory}/tickets",
            "KRB5_CONFIG": str(self.configuration), "KRB5_KDC_PROFILE": str(self.configuration),
            "KRB5RCACHEDIR": str(directory),
        }
        self.run("kdb5_util", "create", "-s", "-P", "master-secret")
        script = [f"addprinc -randkey {it}\nktadd -k {directory}/{it.split('/')[0]}.keytab {it}\n" for it in principals]
        self.run("kadmin.local", input="".join(script))
        self.process = subprocess.Popen(["krb5kdc", "-n"], env=self.environment, stderr=subprocess.DEVNULL)
        while self.process.poll() is None:
            with socket.socket() as probe:
                if probe.connect_ex(("127.0.0.1", port)) == 0:
                    return
            time.sleep(0.02)
        raise Failed(f"the KDC has ended: {(directory / 'kdc.log').read_text()[-1500:]}")

    def run(self, *command, **options):
        subprocess.run(command, env=self.environment, capture_output=True, text=True, timeout=60, check=True, **options)


class TokenServer:
    """See oauth/server.js."""

    def __init__(self, store, assertion_key):
        self.process = subprocess.Popen(
            ["node", HERE / "oauth" / "server.js", store, STORE_PASSWORD, assertion_key],
            stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True,
            env={**os.environ, "NODE_PATH": str(CACHE / "oauth" / "node_modules")},
        )
        self.url = f"https://localhost:{int(self.process.stdout.readline())}"

    def token(self, authority, client):
        credentials = base64.b64encode(f"{client}:{client}-secret".encode()).decode()
        request = urllib.request.Request(
            f"{self.url}/token", b"grant_type=client_credentials", {"Authorization": f"Basic {credentials}"}
        )
        https = urllib.request.HTTPSHandler(context=ssl.create_default_context(cafile=authority))
        with urllib.request.build_opener(urllib.request.ProxyHandler({}), https).open(request, timeout=30) as response:
            return json.load(response)["access_token"]
