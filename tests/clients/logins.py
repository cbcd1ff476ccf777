"""How the driver tells a client program its TLS and SASL settings; see README.md."""

import dataclasses
import pathlib

MODULES = {"PLAIN": "plain.PlainLoginModule", "SCRAM": "scram.ScramLoginModule"}


def jaas_module(mechanism):
    return f"org.apache.kafka.common.security.{MODULES[mechanism.partition('-')[0]]} required"


@dataclasses.dataclass(frozen=True)
class Login:
    """An authority turns TLS on, and a mechanism SASL. All files are PEM, and the key is unencrypted PKCS #8."""

    mechanism: str = ""
    user: str = ""
    password: str = ""
    authority: str = ""
    certificate: str = ""
    key: str = ""

    @property
    def protocol(self):
        return ("SASL_" if self.mechanism else "") + ("SSL" if self.authority else "PLAINTEXT")

    def environment(self):
        fields = {**dataclasses.asdict(self), "protocol": self.protocol, "properties": self.properties()}
        return {f"LOGIN_{name.upper()}": str(value) for name, value in fields.items()}

    def options(self):
        """The options of a `millstream` command."""
        options = {
            "sasl-mechanism": self.mechanism, "user": self.user, "password": self.password,
            "tls-ca": self.authority, "tls-cert": self.certificate, "tls-key": self.key,
        }
        return [f"--{name}={value}" for name, value in options.items() if value]

    def kcat_options(self):
        settings = {
            "security.protocol": self.protocol, "sasl.mechanism": self.mechanism, "sasl.username": self.user,
            "sasl.password": self.password, "ssl.ca.location": self.authority,
            "ssl.certificate.location": self.certificate, "ssl.key.location": self.key,
        }
        return [f"-X{name}={value}" for name, value in settings.items() if value]

    def properties(self, prefix=""):
        """The properties of a Java client, which reads PEM since 2.7."""
        def inline(path):
            return pathlib.Path(path).read_text().replace("\n", "\\n")

        settings = {"security.protocol": self.protocol}
        if self.mechanism:
            entry = f'{jaas_module(self.mechanism)} username="{self.user}" password="{self.password}";'
            settings |= {"sasl.mechanism": self.mechanism, "sasl.jaas.config": entry}
        if self.authority:
            settings |= {"ssl.truststore.type": "PEM", "ssl.truststore.certificates": inline(self.authority)}
        if self.certificate:
            settings |= {"ssl.keystore.type": "PEM", "ssl.keystore.key": inline(self.key)}
            settings |= {"ssl.keystore.certificate.chain": inline(self.certificate)}
        return "".join(f"{prefix}{name}={value}\n" for name, value in settings.items())


class Endpoint(str):
    """The address of a secured listener. It serves wherever a bootstrap address does, and carries the logins.

    `by_role` has the roles that log in as other users: `producer`, `consumer`, `transactor` and `application`.
    """

    def __new__(cls, address, login, by_role=None):
        endpoint = super().__new__(cls, address)
        endpoint.login, endpoint.by_role = login, by_role or {}
        return endpoint


def login_at(bootstrap, role=None):
    """Without a role, the driver's own login. A plain address needs no login."""
    return bootstrap.by_role.get(role, bootstrap.login) if isinstance(bootstrap, Endpoint) else Login()
