"""Real clients and our commands log in at one broker with each mechanism.

Each user may use only the topic with its name, so a transfer also shows that the principal is the right one.
"""

import contextlib
import pathlib
import subprocess
import time

from broker import BINARY, SETTINGS, Broker
from clients import Failed
from identity import REALM, STORE_PASSWORD, Jvm, Kdc, TokenServer, end
from ports import free_port

KAFKA = "org.apache.kafka.common.security"
PLAIN = f"{KAFKA}.plain.PlainLoginModule required"
SCRAM = f"{KAFKA}.scram.ScramLoginModule required"
OAUTH = f"{KAFKA}.oauthbearer.OAuthBearerLoginModule required"
KERBEROS = "com.sun.security.auth.module.Krb5LoginModule required"
LISTENERS = {
    "INTERNAL": "PLAINTEXT", "SECURE": "SASL_SSL", "CLEAR": "SASL_PLAINTEXT", "MUTUAL": "SSL",
    "BRIEF": "SASL_SSL", "CONTROLLER": "PLAINTEXT",
}
USERS = ("paula", "sam", "sara", "olga", "dev", "kim", "batch-worker", "jack", "petra")
SECRETS = ("paula-secret", "sam-secret", "sara-secret", "olga-secret", "token-secret", STORE_PASSWORD)
SERVER = """
listeners={listeners}
advertised.listeners={advertised}
listener.security.protocol.map={protocols}
inter.broker.listener.name=INTERNAL
authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer
allow.everyone.if.no.acl.found=false
super.users=User:ANONYMOUS
delegation.token.secret.key=token-secret
ssl.keystore.location={directory}/broker.jks
ssl.keystore.password={password}
ssl.truststore.location={directory}/ca-trust.jks
ssl.truststore.password={password}
ssl.principal.mapping.rules=RULE:^CN=([^,]*),O=Mill$/$1/L,DEFAULT
listener.name.mutual.ssl.client.auth=required
sasl.enabled.mechanisms=PLAIN,SCRAM-SHA-256,SCRAM-SHA-512,OAUTHBEARER,GSSAPI
sasl.kerberos.service.name=kafka
sasl.kerberos.principal.to.local.rules=RULE:[2:$1-$2@$0](batch-.*@{realm})s/@.*///L,DEFAULT
listener.name.clear.sasl.enabled.mechanisms=SCRAM-SHA-256,OAUTHBEARER,GSSAPI
listener.name.clear.oauthbearer.sasl.jaas.config={oauth} unsecuredLoginStringClaim_sub="broker";
listener.name.brief.sasl.enabled.mechanisms=SCRAM-SHA-512,GSSAPI
listener.name.brief.scram-sha-512.connections.max.reauth.ms=3000
listener.name.brief.gssapi.connections.max.reauth.ms=3000
listener.name.secure.oauthbearer.sasl.jaas.config={oauth} {provider_trust} unsecuredLoginStringClaim_sub="broker";
listener.name.secure.oauthbearer.sasl.server.callback.handler.class=\
{kafka}.oauthbearer.OAuthBearerValidatorCallbackHandler
listener.name.secure.oauthbearer.sasl.oauthbearer.jwks.endpoint.url={provider}/jwks
sasl.oauthbearer.expected.audience=kafka
sasl.oauthbearer.expected.issuer={provider}
"""
JAAS_FILE = """KafkaServer {{
    {kerberos} useKeyTab=true storeKey=true keyTab="${{keytabs}}/kafka.keytab" principal="kafka/localhost@{realm}";
    // Only this module has users.
    {plain} user_paula="paula-secret";
    {scram};
}};
"""


def expect(text, *parts):
    if missing := [part for part in parts if part not in text]:
        raise Failed(f"{missing} is not in: {text[-1500:]}")


def failure(work):
    """The message of work that must fail."""
    try:
        work()
    except Failed as error:
        return str(error)
    raise Failed("it has succeeded")


def password(user, mechanism, secret=None, options=""):
    module = PLAIN if mechanism == "PLAIN" else SCRAM
    jaas = f'{module} username="{user}" password="{secret or user + "-secret"}" {options};'
    return {"sasl.mechanism": mechanism, "sasl.jaas.config": jaas}


def unsigned(user):
    jaas = f'{OAUTH} unsecuredLoginStringClaim_sub="{user}" unsecuredLoginExtension_trace="1";'
    return {"sasl.mechanism": "OAUTHBEARER", "sasl.jaas.config": jaas}


class SecuredBroker(Broker):
    """It gets its listeners from a server.properties. The one at `port` is plaintext."""

    def __init__(self, settings, port, environment):
        self.environment = environment
        super().__init__(settings, port)

    def start(self):
        file = pathlib.Path(self.directory, "server.properties")
        file.write_text("\n".join([*SETTINGS, *self.settings, f"log.dirs={self.directory}/data", "cores=2"]))
        with open(f"{self.directory}.log", "ab") as log:
            self.process = subprocess.Popen(
                [BINARY, "serve", "--config", file],
                env=self.environment, stdin=subprocess.DEVNULL, stdout=log, stderr=log
            )
        deadline = time.monotonic() + 60
        while self.runs() and time.monotonic() < deadline:
            with contextlib.suppress(OSError):
                return self.ask_versions()
            time.sleep(0.02)
        words = self.last_words()
        self.remove()
        raise Failed(f"the broker does not start: {words}")


class Site:
    """A broker, the services around it, and its clients."""

    def __init__(self, directory, stack):
        self.directory, self.ports = directory, {name: free_port() for name in LISTENERS}
        self.kdc = Kdc(directory, ["kafka/localhost", "other/localhost", "kim", "batch/Worker"])
        stack.callback(end, self.kdc.process)
        self.provider_trust = (
            f'ssl.truststore.location="{directory}/ca-trust.jks" ssl.truststore.password="{STORE_PASSWORD}"'
        )
        self.write_certificates(stack)
        self.provider = TokenServer(directory / "provider.p12", directory / "assertion.pub")
        stack.callback(end, self.provider.process)
        self.java = Jvm(directory, {
            "java.security.krb5.conf": self.kdc.configuration,
            "org.apache.kafka.sasl.oauthbearer.allowed.urls": f"{self.provider.url}/token",
            "org.apache.kafka.sasl.oauthbearer.allowed.files": directory / "assertion.key",
        })
        stack.callback(end, self.java.process)
        jaas = JAAS_FILE.format(kerberos=KERBEROS, plain=PLAIN, scram=SCRAM, realm=REALM)
        (directory / "jaas.conf").write_text(jaas)
        java_options = f"-Djava.security.auth.login.config={directory}/jaas.conf -Dkeytabs={directory}"
        self.broker = self.start_broker(java_options)
        stack.callback(self.broker.remove)
        self.ask("allow", "INTERNAL", {}, *USERS)
        self.ask("user", "INTERNAL", {}, "SCRAM-SHA-256", "sam", "sam-secret")
        self.ask("user", "INTERNAL", {}, "SCRAM-SHA-512", "sara", "sara-secret")

    def write_certificates(self, stack):
        tool = Jvm(self.directory, {})
        stack.callback(end, tool.process)
        tool.authority("ca")
        tool.certificate("broker.jks", "broker", "RSA")
        tool.certificate("provider.p12", "provider", "EC")
        tool.certificate("jack.jks", "Jack", "RSA")
        tool.certificate("petra.p12", "Petra", "EC")
        tool.certificate("expired.jks", "Jack", "EC", validity="-startdate -3d -validity 1")
        # Self-signed with the real authority's name, so that Java offers it.
        tool.keytool("forged.jks", "-genkeypair -alias own -keyalg EC -dname CN=ca")
        for command in ("genpkey -algorithm RSA -out assertion.key",
                        "pkey -in assertion.key -pubout -out assertion.pub",
                        "pkey -in assertion.key -aes256 -passout pass:key-secret -out encrypted.key"):
            subprocess.run(["openssl", *command.split()], cwd=self.directory, capture_output=True, check=True)

    def settings(self):
        return SERVER.format(
            listeners=",".join(f"{name}://127.0.0.1:{port}" for name, port in self.ports.items()),
            advertised=",".join(f"{name}://localhost:{port}" for name, port in self.ports.items()),
            protocols=",".join(f"{name}:{protocol}" for name, protocol in LISTENERS.items()),
            directory=self.directory, password=STORE_PASSWORD, realm=REALM, oauth=OAUTH, kafka=KAFKA,
            provider=self.provider.url, provider_trust=self.provider_trust,
        ).strip().splitlines()

    def start_broker(self, java_options):
        own = ["controller.listener.names=CONTROLLER", f"audit.log.file={self.directory}/audit.log"]
        own += ["process.roles=broker,controller", "node.id=1",
                f"controller.quorum.voters=1@127.0.0.1:{self.ports['CONTROLLER']}"]
        environment = {**self.kdc.environment, "KAFKA_OPTS": java_options}
        return SecuredBroker([*self.settings(), *own], self.ports["INTERNAL"], environment)

    def properties(self, listener, settings):
        """Writes the file that Java and our commands both read."""
        common = {
            "bootstrap.servers": f"localhost:{self.ports[listener]}", "security.protocol": LISTENERS[listener],
            "ssl.truststore.location": self.directory / "ca-trust.jks", "ssl.truststore.password": STORE_PASSWORD,
            "fetch.max.wait.ms": 20, "retry.backoff.ms": 20, "enable.metrics.push": "false",
        }
        file = self.directory / "client.properties"
        file.write_text("".join(f"{name}={value}\n" for name, value in {**common, **settings}.items()))
        return file

    def ask(self, verb, listener, settings, *arguments):
        return self.java.ask(verb, self.properties(listener, settings), *arguments)

    def run(self, command, text=""):
        ran = subprocess.run(
            command, input=text, env=self.kdc.environment, capture_output=True, text=True, timeout=60, check=False
        )
        if ran.returncode:
            raise Failed(ran.stdout + ran.stderr)
        return ran.stdout

    def command(self, listener, settings, *arguments):
        connection = ["--bootstrap", f"localhost:{self.ports[listener]}"]
        return self.run([BINARY, *arguments, *connection, "--command-config", self.properties(listener, settings)])

    def oauth(self, user, secret=None):
        return {
            "sasl.mechanism": "OAUTHBEARER", "sasl.oauthbearer.token.endpoint.url": f"{self.provider.url}/token",
            "sasl.login.callback.handler.class": f"{KAFKA}.oauthbearer.OAuthBearerLoginCallbackHandler",
            "sasl.jaas.config":
                f'{OAUTH} clientId="{user}" clientSecret="{secret or user + "-secret"}" {self.provider_trust};',
        }

    def assertion(self, user):
        prefix = "sasl.oauthbearer.assertion"
        return {
            **self.oauth(user), "sasl.jaas.config": f"{OAUTH} {self.provider_trust};",
            f"{prefix}.private.key.file": self.directory / "assertion.key",
            f"{prefix}.claim.iss": user, f"{prefix}.claim.sub": user, f"{prefix}.claim.aud": self.provider.url,
        }

    def kerberos(self, principal, service="kafka"):
        keytab = self.directory / f"{principal.split('/')[0]}.keytab"
        jaas = f'{KERBEROS} useKeyTab=true storeKey=true keyTab="{keytab}" principal="{principal}@{REALM}";'
        return {"sasl.mechanism": "GSSAPI", "sasl.kerberos.service.name": service, "sasl.jaas.config": jaas}

    def key_store(self, name):
        return {
            "ssl.keystore.location": self.directory / name, "ssl.keystore.password": STORE_PASSWORD,
            "ssl.keystore.type": "JKS" if name.endswith(".jks") else "PKCS12",
        }

    def only_topic(self, listener, settings, user):
        listed = self.command(listener, settings, "topics", "list", "--json")
        if (visible := [it for it in USERS if f'"{it}"' in listed]) != [user]:
            raise Failed(f"our command sees the topics {visible} as {user}")
        return "logged in"

    def admitted(self, listener, settings, user):
        records = self.ask("transfer", listener, settings, user, 0).split()[0]
        self.only_topic(listener, settings, user)
        return f"{records} records"

    def logged(self, cause):
        """Waits for a cause, which the client is not told, in the broker's logs."""
        deadline = time.monotonic() + 60
        while cause not in self.logs():
            if time.monotonic() > deadline:
                expect(self.logs(), cause)
            time.sleep(0.05)

    def logs(self):
        with open(f"{self.broker.directory}.log", encoding="utf-8") as log:
            return log.read() + (self.directory / "audit.log").read_text()

    def refused(self, listener, settings, message):
        """Java and our commands get the same message."""
        expect(failure(lambda: self.ask("connect", listener, settings)), "AuthenticationException", message)
        expect(failure(lambda: self.command(listener, settings, "topics", "list")), message)
        return "refused"


def delegation_token(site):
    token, hmac = site.ask("token", "SECURE", password("sam", "SCRAM-SHA-256")).split()
    settings = password(token, "SCRAM-SHA-512", hmac, "tokenauth=true")
    # With a token, a client cannot create another.
    expect(failure(lambda: site.ask("token", "SECURE", settings)), "UnsupportedByAuthenticationException")
    return site.admitted("SECURE", settings, "sam")


def reauthentication(site, settings, user):
    records, logins, closed = map(int, site.ask("transfer", "BRIEF", settings, user, 3).split())
    # On a busy machine a request can arrive after the session's end, which closes the connection.
    if closed > 1:
        raise Failed(f"{logins} re-authentications, and {closed} connections were closed")
    return f"{records} records, {logins} re-authentications"


def encrypted_assertion_key(site):
    prefix = "sasl.oauthbearer.assertion.private.key"
    key = {f"{prefix}.file": site.directory / "encrypted.key", f"{prefix}.passphrase": "key-secret"}
    return site.only_topic("SECURE", {**site.assertion("olga"), **key}, "olga")


def ticket_cache(site):
    settings = {"sasl.mechanism": "GSSAPI", "sasl.kerberos.service.name": "kafka"}
    expect(failure(lambda: site.only_topic("SECURE", settings, "kim")), "kinit")
    site.kdc.run("kinit", "-kt", site.directory / "kim.keytab", "kim")
    return site.only_topic("SECURE", settings, "kim")


def old_librdkafka(site):
    """Before 2.6.1 it repeats its SCRAM nonce."""
    settings = ["security.protocol=SASL_PLAINTEXT", "sasl.mechanisms=SCRAM-SHA-256", "sasl.username=sam",
                "sasl.password=sam-secret"]
    kcat = ["kcat", "-b", f"localhost:{site.ports['CLEAR']}", *(part for it in settings for part in ("-X", it))]
    expect(site.run([*kcat, "-L"]), 'topic "sam"')
    return "logged in"


def mismatches(site):
    """Our commands name the setting that fits the listener."""
    sam = password("sam", "SCRAM-SHA-256")
    for listener, settings, advice in (
        ("INTERNAL", {**sam, "security.protocol": "SASL_PLAINTEXT"}, "security.protocol=PLAINTEXT"),
        ("CLEAR", {**sam, "security.protocol": "SASL_SSL"}, "SASL_PLAINTEXT"),
        ("SECURE", {**sam, "security.protocol": "SASL_PLAINTEXT"}, "SASL_SSL"),
        ("CLEAR", {"security.protocol": "PLAINTEXT"}, "asks for a SASL login"),
        ("CLEAR", password("paula", "PLAIN"), "SCRAM-SHA-256"),
        ("SECURE", {**sam, "ssl.truststore.location": site.directory / "forged.jks"}, "certificate"),
        ("SECURE", site.oauth("olga", "wrong"), "invalid_client"),
    ):
        expect(failure(lambda it=(listener, settings): site.command(*it, "topics", "list")), advice)
    return "explained"


def bad_certificates(site):
    for store in ("expired.jks", "forged.jks"):
        settings = {**site.key_store(store), "default.api.timeout.ms": 5000, "request.timeout.ms": 5000}
        failure(lambda settings=settings: site.ask("connect", "MUTUAL", settings))
    expect(failure(lambda: site.command("MUTUAL", site.key_store("forged.jks"), "topics", "list")), "certificate")
    return "refused"


def provider_down(site):
    """The broker keeps the keys, so a token that was issued before stays valid."""
    settings = site.oauth("olga")
    file = site.directory / "token"
    file.write_text(site.provider.token(site.directory / "ca.pem", "olga"))
    end(site.provider.process)
    expect(failure(lambda: site.command("SECURE", settings, "topics", "list")), "cannot get an OAuth token")
    return site.only_topic("SECURE", {**settings, "sasl.oauthbearer.token.endpoint.url": f"file:{file}"}, "olga")


def causes(site):
    """The operator learns why the logins have failed, and no secret."""
    for cause in ("wrong password", "unknown user", "no credential", "no signature", "expected.audience",
                  "expected.issuer", "the token expired", "other/localhost"):
        site.logged(cause)
    if shown := [secret for secret in SECRETS if secret in site.logs()]:
        raise Failed(f"the logs show {shown}")
    return "logged"


def cases(site):
    """Each name, with a function and its arguments after the site."""
    admitted, refused = Site.admitted, Site.refused
    scram, plain = "invalid credentials with SASL mechanism SCRAM-SHA-256", "Invalid username or password"
    return {
        "PLAIN": (admitted, "SECURE", password("paula", "PLAIN"), "paula"),
        "SCRAM-SHA-256": (admitted, "CLEAR", password("sam", "SCRAM-SHA-256"), "sam"),
        "SCRAM-SHA-512": (admitted, "SECURE", password("sara", "SCRAM-SHA-512"), "sara"),
        "a delegation token": (delegation_token,),
        "OAUTHBEARER": (admitted, "SECURE", site.oauth("olga"), "olga"),
        "OAUTHBEARER with an assertion": (admitted, "SECURE", site.assertion("olga"), "olga"),
        "OAUTHBEARER with an encrypted key": (encrypted_assertion_key,),
        "OAUTHBEARER, unsecured": (admitted, "CLEAR", unsigned("dev"), "dev"),
        "GSSAPI": (admitted, "SECURE", site.kerberos("kim"), "kim"),
        "GSSAPI with a mapping rule": (admitted, "CLEAR", site.kerberos("batch/Worker"), "batch-worker"),
        "GSSAPI with a ticket cache": (ticket_cache,),
        "a certificate in JKS": (admitted, "MUTUAL", site.key_store("jack.jks"), "jack"),
        "a certificate in PKCS12": (admitted, "MUTUAL", site.key_store("petra.p12"), "petra"),
        "re-authentication with SCRAM": (reauthentication, password("sara", "SCRAM-SHA-512"), "sara"),
        "re-authentication with GSSAPI": (reauthentication, site.kerberos("kim"), "kim"),
        "SCRAM of librdkafka 2.0": (old_librdkafka,),
        "a wrong PLAIN password": (refused, "SECURE", password("paula", "PLAIN", "wrong"), plain),
        "an unknown PLAIN user": (refused, "SECURE", password("nobody", "PLAIN"), plain),
        "a wrong SCRAM password": (refused, "CLEAR", password("sam", "SCRAM-SHA-256", "wrong"), scram),
        "an unknown SCRAM user": (refused, "CLEAR", password("nobody", "SCRAM-SHA-256"), scram),
        "an unsigned token": (refused, "SECURE", unsigned("olga"), "invalid_token"),
        "a token for another audience": (refused, "SECURE", site.oauth("other-audience"), "invalid_token"),
        "a token of another issuer": (refused, "SECURE", site.oauth("other-issuer"), "invalid_token"),
        "an expired token": (refused, "SECURE", site.oauth("expired"), "invalid_token"),
        "a ticket for another service": (refused, "CLEAR", site.kerberos("kim", "other"), "GSSAPI"),
        "expired and forged certificates": (bad_certificates,),
        "settings that do not fit": (mismatches,),
        "an identity provider that is down": (provider_down,),
        "the causes of failed logins": (causes,),
    }


def check(directory, report, new_site=Site):
    """Calls `report` with the broker, the name and the work of each case."""
    directory.mkdir()
    with contextlib.ExitStack() as stack:
        site = new_site(directory, stack)
        for name, (work, *arguments) in cases(site).items():
            report(site.broker, f"security, {name}", lambda work=work, arguments=arguments: work(site, *arguments))
