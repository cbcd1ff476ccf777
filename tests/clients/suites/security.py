"""The listeners, users and ACLs that the suites expect. They suit Apache Kafka too."""

from broker import millstream
from logins import Endpoint, Login
from secured import AUTHORIZER, Certificates, create_user, sasl_settings, tls_settings

PORT, SECOND_PORT = 9092, 9093
# kafka-go's own server is set up like this: only resources with ACLs are closed.
OPEN = [AUTHORIZER, "allow.everyone.if.no.acl.found=true"]


def listeners(*protocols):
    """The first one has PORT, and the second SECOND_PORT."""
    def at(host):
        return ",".join(f"{protocol}://{host}:{PORT + index}" for index, protocol in enumerate(protocols))

    return [
        f"listeners={at('127.0.0.1')}", f"advertised.listeners={at('localhost')}",
        f"security.inter.broker.protocol={protocols[0]}",
    ]


def for_kafka_go():
    users = {"adminplain": "admin-secret"}
    return [*OPEN, *listeners("PLAINTEXT", "SASL_PLAINTEXT"), *sasl_settings("SASL_PLAINTEXT", users)]


def prepare_kafka_go_sasl(bootstrap):
    millstream(bootstrap, "topics", "create", "test-writer-0")
    for bits in (256, 512):
        create_user(bootstrap, f"adminscram{bits}", f"admin-secret-{bits}", f"SCRAM-SHA-{bits}")
    return {}


def for_franz_go():
    """Its two tests of SCRAM use no TLS."""
    users = {"admin": "admin-secret"}
    return [
        AUTHORIZER, "allow.everyone.if.no.acl.found=false", "super.users=User:admin", *tls_settings(),
        *listeners("SASL_SSL", "SASL_PLAINTEXT"), *sasl_settings("SASL_SSL", users),
        *sasl_settings("SASL_PLAINTEXT", users),
        # As in its own CI: TestShareGroupETL may release a record five times, and expects it back.
        "group.share.delivery.count.limit=10",
    ]


def prepare_franz_go(bootstrap):
    """The tests' user is not a super user, so the ACLs decide each request. Returns the tests' environment."""
    authority = Certificates.path("ca.pem")
    admin = Endpoint(bootstrap, Login("PLAIN", "admin", "admin-secret", authority))
    create_user(admin, "franz", "franz-secret", "SCRAM-SHA-256")
    resources = "--cluster --topic * --group * --transactional-id *"
    millstream(admin, *f"acls create --principal franz --operation all {resources}".split())
    return {
        "KGO_TEST_TLS": f"ca:{authority}", "KGO_TEST_SCRAM": "franz:franz-secret",
        "KGO_TEST_SCRAM_SEEDS": f"127.0.0.1:{SECOND_PORT}",
    }
