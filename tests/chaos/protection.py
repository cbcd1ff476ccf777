"""TLS, SASL and the authorizer of a secured cluster: the choices of cases, certificates, and the nodes' settings."""

import dataclasses
import re

from logins import Login, jaas_module
from sandbox import host, shell

# A listener is SSL with client certificates, or SASL_SSL with a mechanism.
CERTIFICATE, PLAIN, SCRAM = "", "PLAIN", "SCRAM-SHA-512"
AUTHORIZER = {
    "authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
    "super.users": "User:node;User:admin",
    "ssl.principal.mapping.rules": "RULE:^CN=([^,]*),O=Mill$/$1/",
    "delegation.token.secret.key": "the key of all tokens",
}
ALARM = r"(?i)warn.*(cannot connect to the node|cannot reach broker|login|certificate|TLS|denie|principal)"
# Cases try wrong logins and forbidden requests, and a client that is rejected by mistake fails by itself.
REJECTED_CLIENT = rf"(the login as|login at the registry port failed|denied by the ACLs).*={re.escape(host(254))}\b"


@dataclasses.dataclass(frozen=True)
class Protection:
    """The mechanism of each listener. Brokers use that of `clients` unless they have a listener of their own."""

    clients: str
    brokers: str
    controllers: str
    session_ms: int = 0

    def __str__(self):
        mechanisms = dict.fromkeys(it or "certificates" for it in (self.clients, self.brokers, self.controllers))
        return ", ".join([*mechanisms, *(["short sessions"] if self.session_ms else [])])


MUTUAL_TLS = Protection(CERTIFICATE, CERTIFICATE, CERTIFICATE)
ALL_PLAIN = Protection(PLAIN, PLAIN, PLAIN)
ALL_SCRAM = Protection(SCRAM, SCRAM, SCRAM)
SCRAM_BROKERS = Protection(SCRAM, SCRAM, CERTIFICATE)
BRIEF_PLAIN = Protection(PLAIN, PLAIN, PLAIN, session_ms=3000)
BRIEF_SCRAM = Protection(SCRAM, SCRAM, SCRAM, session_ms=3000)


def false_alarms(log):
    """No fault of a process, a disk or the network may look like a mistake in the security settings."""
    return [line for line in log.splitlines() if re.search(ALARM, line) and not re.search(REJECTED_CLIENT, line)]


def password_of(user):
    return f"{user}-secret"


class Authority:
    """Issues the certificates of one case. Each has the file NAME.pem, and its key NAME.key."""

    def __init__(self, folder):
        self.folder = folder
        folder.mkdir()
        self.root = self.create("ca", "ca", "-addext", "keyUsage=critical,keyCertSign")[0]

    def create(self, name, user, *options):
        certificate, key = (self.folder / f"{name}.{suffix}" for suffix in ("pem", "key"))
        if not certificate.exists():
            command = "openssl req -x509 -nodes -days 2 -newkey ec -pkeyopt ec_paramgen_curve:P-256".split()
            shell(*command, "-subj", f"/O=Mill/CN={user}", "-keyout", key, "-out", certificate, *options)
        return certificate, key

    def issue(self, name, user, *options):
        issuer = ("-CA", self.root, "-CAkey", self.folder / "ca.key")
        return self.create(name, user, *issuer, "-addext", "basicConstraints=CA:FALSE", *options)

    def login(self, user, mechanism):
        if mechanism:
            return Login(mechanism, user, password_of(user), str(self.root))
        certificate, key = self.issue(user, user)
        return Login(authority=str(self.root), certificate=str(certificate), key=str(key))

    def administrator(self, mechanism):
        """The test's own login. It never uses SCRAM, since it has to create the first credential."""
        return self.login("admin", mechanism and PLAIN)

    def key_store(self, name, hosts):
        store = self.folder / f"{name}.store.pem"
        files = self.issue(name, "node", "-addext", f"subjectAltName={hosts}")
        store.write_text("".join(path.read_text() for path in files))
        return store

    def listener_settings(self, listener, mechanism, key_store):
        """What a node needs to serve a listener, or to connect to it. Nothing of this applies to other listeners."""
        settings = {
            "ssl.keystore.type": "PEM", "ssl.keystore.location": key_store,
            "ssl.truststore.type": "PEM", "ssl.truststore.location": self.root,
        }
        if mechanism:
            own = f'username="node" password="{password_of("node")}"'
            users = ("admin", "app", "node") if mechanism == PLAIN else ("admin",)
            passwords = " ".join(f'user_{user}="{password_of(user)}"' for user in users)
            settings["sasl.enabled.mechanisms"] = ",".join({PLAIN: None, mechanism: None})
            settings["plain.sasl.jaas.config"] = f"{jaas_module(PLAIN)} {own} {passwords};"
            if mechanism == SCRAM:
                settings[f"{SCRAM.lower()}.sasl.jaas.config"] = f"{jaas_module(SCRAM)} {own};"
        else:
            settings["ssl.client.auth"] = "required"
        return {f"listener.name.{listener.lower()}.{name}": value for name, value in settings.items()}


def protocol_of(mechanism):
    return "SASL_SSL" if mechanism else "SSL"
