"""The TLS and SASL settings of ../README.md, by the names that each library has for them."""

import os
import ssl

SASL_OF_PYTHON = {
    "security_protocol": "PROTOCOL", "sasl_mechanism": "MECHANISM",
    "sasl_plain_username": "USER", "sasl_plain_password": "PASSWORD",
}


def from_environment(variables):
    return {name: value for name, variable in variables.items() if (value := os.environ.get(f"LOGIN_{variable}"))}


def librdkafka():
    return from_environment({
        "security.protocol": "PROTOCOL", "sasl.mechanism": "MECHANISM", "sasl.username": "USER",
        "sasl.password": "PASSWORD", "ssl.ca.location": "AUTHORITY", "ssl.certificate.location": "CERTIFICATE",
        "ssl.key.location": "KEY",
    })


def kafka_python():
    files = {"ssl_cafile": "AUTHORITY", "ssl_certfile": "CERTIFICATE", "ssl_keyfile": "KEY"}
    return from_environment(SASL_OF_PYTHON | files)


def aiokafka():
    settings = from_environment(SASL_OF_PYTHON)
    if authority := os.environ.get("LOGIN_AUTHORITY"):
        settings["ssl_context"] = ssl.create_default_context(cafile=authority)
    if certificate := os.environ.get("LOGIN_CERTIFICATE"):
        settings["ssl_context"].load_cert_chain(certificate, os.environ["LOGIN_KEY"])
    return settings
