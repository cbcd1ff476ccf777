"""Brokers with TLS, SASL and ACLs for the cases of `run`, and the choice of the cases that get one."""

import atexit
import dataclasses
import pathlib
import shutil
import subprocess
import tempfile
import threading

from broker import Broker, millstream
from logins import Endpoint, Login, jaas_module
from ports import free_port

AUTHORIZER = "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer"
ROLES = ("producer", "consumer", "transactor", "application")
USERS = ("admin", *ROLES)
REAUTHENTICATION_MS = 3000
# librdkafka and the console consumer look for a group's coordinator even if their partitions are assigned.
UNUSED_GROUPS = ("unused", "console-consumer-")
# rskafka is built without TLS, and Java 2.1 cannot read PEM.
WITHOUT_TLS = {"rskafka", "kafka-clients-2.1.1"}
# These know KIP-368. The broker disconnects the others when their sessions end.
REAUTHENTICATING = {"java", "console", "confluent", "kafka_python", "kafkajs", "franz_go", "sarama"}


@dataclasses.dataclass(frozen=True)
class Security:
    """The settings of a listener. Without a mechanism, it requires client certificates."""

    tls: str = ""
    mechanism: str = ""
    reauthenticates: bool = False

    def __str__(self):
        parts = (self.tls, self.mechanism or "certificates", self.reauthenticates and "re-authentication")
        return ", ".join(filter(None, parts))

    def supported_by(self, *clients):
        """The nearest settings that all the clients can use."""
        security = self
        if WITHOUT_TLS.intersection(clients):
            security = Security("", self.mechanism or "SCRAM-SHA-512")
        if not REAUTHENTICATING.issuperset(clients):
            security = dataclasses.replace(security, reauthenticates=False)
        return security


MUTUAL = Security("TLSv1.3")
MUTUAL_12 = Security("TLSv1.2")
TLS_SCRAM = Security("TLSv1.2", "SCRAM-SHA-256")
TLS_PLAIN = Security("TLSv1.3", "PLAIN")
CLEAR_SCRAM = Security("", "SCRAM-SHA-256")
BRIEF_SCRAM = Security("TLSv1.3", "SCRAM-SHA-512", reauthenticates=True)
BRIEF_PLAIN = Security("", "PLAIN", reauthenticates=True)
ROTATION = (MUTUAL, BRIEF_SCRAM, BRIEF_PLAIN, TLS_PLAIN, MUTUAL_12, TLS_SCRAM, CLEAR_SCRAM)

# The secured cases of each part, except the matrix; the other cases run in plaintext without an authorizer.
CASES = {
    "generations": {
        "kafka-clients-2.1.1": CLEAR_SCRAM, "kafka-clients-3.4.1": MUTUAL_12, "kafka-clients-3.7.2": BRIEF_SCRAM,
        "librdkafka-1.9.2": TLS_SCRAM, "kafka-python-1.4.7": TLS_PLAIN, "kafka-python-2.0.2": CLEAR_SCRAM,
    },
    "kill": {"java": BRIEF_SCRAM, "kcat": MUTUAL, "aiokafka": TLS_PLAIN, "kafkajs": TLS_SCRAM, "sarama": BRIEF_PLAIN},
    "groups": {
        "confluent-classic": BRIEF_PLAIN, "kafka_python-classic": BRIEF_SCRAM, "kafkajs-classic": BRIEF_SCRAM,
        "kafka_go-classic": TLS_SCRAM, "franz_go-consumer": MUTUAL, "java-both": TLS_PLAIN, "mixed": BRIEF_SCRAM,
        "share": BRIEF_SCRAM,
    },
    "transactions": {
        "java": MUTUAL, "kafka-clients-3.9.2": BRIEF_PLAIN, "kafka-clients-2.8.2": BRIEF_SCRAM,
        "confluent": TLS_SCRAM, "franz_go": BRIEF_SCRAM,
    },
    "pipelines": {"connect": MUTUAL, "streams": TLS_SCRAM},
    "exactly_once": {"connect": TLS_PLAIN},
}
WHOLE_PARTS = {"compaction": MUTUAL}


def in_matrix(number, producer, consumer):
    """Every second pair of the matrix is secured."""
    return None if number % 2 else ROTATION[number // 2 % len(ROTATION)].supported_by(producer, consumer)


class Certificates:
    """An authority, and a certificate for the broker and for each user. They are made once, at the first use."""

    lock, directory = threading.Lock(), None

    @classmethod
    def path(cls, name):
        with cls.lock:
            if not cls.directory:
                cls.directory = pathlib.Path(tempfile.mkdtemp(prefix="millstream-certificates-"))
                atexit.register(shutil.rmtree, cls.directory)
                cls.create()
        return str(cls.directory / name)

    @classmethod
    def create(cls):
        def issue(name, options):
            command = f"openssl req -x509 -nodes -days 2 -subj /O=Mill/CN={name} -keyout {name}.key -out {name}.pem"
            subprocess.run(f"{command} {options}".split(), cwd=cls.directory, check=True, capture_output=True)

        curve = "-newkey ec -pkeyopt ec_paramgen_curve:P-256"
        leaf = "-CA ca.pem -CAkey ca.key -addext basicConstraints=CA:FALSE"
        issue("ca", f"{curve} -addext keyUsage=critical,keyCertSign")
        issue("broker", f"-newkey rsa:2048 {leaf} -addext subjectAltName=DNS:localhost,IP:127.0.0.1")
        for user in USERS:
            issue(user, f"{'-newkey rsa:2048' if user == 'consumer' else curve} {leaf}")
        parts = [(cls.directory / f"broker.{suffix}").read_text() for suffix in ("key", "pem")]
        (cls.directory / "keystore.pem").write_text("".join(parts))


def password_of(user):
    return f"{user}-secret"


def login_of(user, security):
    authority = Certificates.path("ca.pem") if security.tls else ""
    if security.mechanism:
        return Login(security.mechanism, user, password_of(user), authority)
    files = {"certificate": Certificates.path(f"{user}.pem"), "key": Certificates.path(f"{user}.key")}
    return Login(authority=authority, **files)


def tls_settings():
    return [
        "ssl.keystore.type=PEM", f"ssl.keystore.location={Certificates.path('keystore.pem')}",
        "ssl.truststore.type=PEM", f"ssl.truststore.location={Certificates.path('ca.pem')}",
    ]


def sasl_settings(listener, passwords):
    """PLAIN with these users, and SCRAM."""
    prefix = f"listener.name.{listener.lower()}"
    users = " ".join(f'user_{user}="{password}"' for user, password in passwords.items())
    own = 'username="{}" password="{}"'.format(*next(iter(passwords.items())))
    return [
        "sasl.enabled.mechanisms=PLAIN,SCRAM-SHA-256,SCRAM-SHA-512", "sasl.mechanism.inter.broker.protocol=PLAIN",
        f"{prefix}.plain.sasl.jaas.config={jaas_module('PLAIN')} {own} {users};",
        *(f"{prefix}.scram-sha-{bits}.sasl.jaas.config={jaas_module('SCRAM')};" for bits in (256, 512)),
    ]


def create_user(bootstrap, user, password, mechanism):
    millstream(bootstrap, "users", "create", user, "--mechanism", mechanism, "--new-password-stdin", text=password)


class SecuredBroker(Broker):
    """A broker with one listener, which is secured. Only the driver is a super user."""

    def __init__(self, security, settings=()):
        self.security, port = security, free_port()
        # The driver logs in by PLAIN, since it has to create the first SCRAM credential.
        driver = login_of("admin", dataclasses.replace(security, mechanism=security.mechanism and "PLAIN"))
        secured = [
            f"listeners={driver.protocol}://127.0.0.1:{port}", f"security.inter.broker.protocol={driver.protocol}",
            AUTHORIZER, "allow.everyone.if.no.acl.found=false", "super.users=User:admin",
        ]
        if security.tls:
            secured += [*tls_settings(), f"ssl.enabled.protocols={security.tls}"]
        if security.mechanism:
            secured += sasl_settings(driver.protocol, {user: password_of(user) for user in USERS})
        else:
            secured += ["ssl.client.auth=required", "ssl.principal.mapping.rules=RULE:^CN=([^,]*),O=Mill$/$1/"]
        if security.reauthenticates:
            secured.append(f"connections.max.reauth.ms={REAUTHENTICATION_MS}")
        super().__init__([*settings, *secured], port, driver)
        self.bootstrap = Endpoint(self.bootstrap, driver, {role: login_of(role, security) for role in ROLES})
        try:
            for role in ROLES if security.mechanism.startswith("SCRAM") else ():
                create_user(self.bootstrap, role, password_of(role), security.mechanism)
            self.allow("consumer", "--operation read --prefix", *(f"--group {name}" for name in UNUSED_GROUPS))
        except BaseException:
            self.remove()
            raise

    def allow(self, role, *options):
        self.run("acls", "create", "--principal", role, *" ".join(options).split())

    def create_topic(self, name, partitions, settings=()):
        """Also gives each role the ACLs of its `kafka-acls.sh` option. Group and transactional id have the name."""
        self.run("topics", "create", name, "-p", str(partitions), *(f"--set={key}={value}" for key, value in settings))
        self.allow("producer", f"--producer --topic {name}")
        self.allow("consumer", f"--consumer --topic {name} --group {name}")
        self.allow("transactor", f"--producer --consumer --topic {name} --group {name} --transactional-id {name}")


def new_broker(security, settings=()):
    return SecuredBroker(security, settings) if security else Broker(settings)
