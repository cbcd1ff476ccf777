"""A pytest plug-in for kafka-python's tests of TLS, which start a broker of their own.

Their source package lacks the scripts for that. The key stores are still the ones that the tests generate.
"""

import os

import pytest
from broker import Broker
from logins import Login
from suites.kafka import Kafka
from test.integration.fixtures import KafkaFixture


def pytest_collection_modifyitems(items):
    """The first test's time includes five runs of keytool."""
    for item in items:
        if "ssl_kafka" in item.fixturenames:
            item.add_marker(pytest.mark.timeout(300))


def start(fixture):
    if fixture.running:
        return
    settings = [
        f"listeners=SSL://127.0.0.1:{fixture.port}", f"advertised.listeners=SSL://localhost:{fixture.port}",
        "security.inter.broker.protocol=SSL", *fixture._ssl_config().splitlines(),
    ]
    if os.environ.get("AGAINST_KAFKA"):
        fixture.broker = Kafka(settings, fixture.port)
    else:
        fixture.broker = Broker(settings, fixture.port, Login(authority=f"{fixture.ssl_dir}/ca-cert"))
    fixture.running = True


def stop(fixture):
    if fixture.running and not fixture.external:
        fixture.broker.remove()
        fixture.running = False


KafkaFixture.open = KafkaFixture.start = start
KafkaFixture.stop = stop
