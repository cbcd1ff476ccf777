#!/usr/bin/env python3
"""Writes chains.txt and key.pem with OpenSSL 3.0, and Java 17's verdicts on the chains to java.tsv.

Each chain begins with the leaf, and its last certificate is the trust store. The keys protect nothing.
"""

import dataclasses
import pathlib
import subprocess
import tempfile

HERE = pathlib.Path(__file__).resolve().parent


@dataclasses.dataclass
class Certificate:
    """Without extensions, OpenSSL 3.0 writes version 1."""

    extensions: tuple = ()
    subject: str = ""
    digest: str = "sha256"
    days: int = 36500


def leaf(*extensions, **fields):
    return Certificate(("basicConstraints=CA:FALSE", *extensions), **fields)


def authority(*extensions, **fields):
    return Certificate(("basicConstraints=critical,CA:TRUE", *extensions), **fields)


ROOT = authority()
ONLY_SIGNS = "keyUsage=critical,digitalSignature"
POLICY = "certificatePolicies=1.2.3.4"
NEEDS_POLICY = authority(POLICY, "policyConstraints=requireExplicitPolicy:0")
OF_TEAM = authority("nameConstraints=critical,permitted;DNS:team.example")
NO_AUTHORITY_BELOW = Certificate(("basicConstraints=critical,CA:TRUE,pathlen:0",))
CHAINS = {
    "plain": [leaf(), ROOT],
    "all-usages": [leaf(ONLY_SIGNS, "extendedKeyUsage=serverAuth,clientAuth", "nsCertType=client,server"), ROOT],
    "only-encipherment": [leaf("keyUsage=critical,keyEncipherment"), ROOT],
    "only-agreement": [leaf("keyUsage=keyAgreement,nonRepudiation"), ROOT],
    "only-client": [leaf("extendedKeyUsage=clientAuth"), ROOT],
    "only-server": [leaf("extendedKeyUsage=serverAuth"), ROOT],
    "any-usage": [leaf("extendedKeyUsage=anyExtendedKeyUsage"), ROOT],
    "netscape-client": [leaf("nsCertType=client"), ROOT],
    "netscape-server": [leaf("nsCertType=server"), ROOT],
    "netscape-critical": [leaf("nsCertType=critical,client,server"), ROOT],
    "damaged-usage": [leaf("keyUsage=critical,DER:0500"), ROOT],
    "critical-unknown": [leaf("1.2.3.4=critical,DER:0500"), ROOT],
    "critical-policy": [leaf("certificatePolicies=critical,1.2.3.4"), ROOT],
    "critical-revocation-list": [leaf("crlDistributionPoints=critical,URI:http://ca.example/list"), ROOT],
    "critical-damaged-names": [leaf("subjectAltName=critical,DER:30020500"), ROOT],
    "critical-name-with-space": [leaf("subjectAltName=critical,URI:no scheme"), ROOT],
    "expired": [leaf(days=-1), ROOT],
    "sha1": [leaf(digest="sha1"), ROOT],
    "version-1": [Certificate(), ROOT],
    "issued-authority": [authority(), ROOT],
    "no-subject": [leaf("subjectAltName=DNS:app", subject="/"), ROOT],
    "no-subject-critical-names": [leaf("subjectAltName=critical,URI:spiffe://example/app", subject="/"), ROOT],
    "subject-with-spaces": [leaf(subject="/O= a /CN=admin\u00a0"), ROOT],
    "trusted-authority": [ROOT],
    "trusted-version-1": [Certificate()],
    "trusted-critical-policy": [leaf("certificatePolicies=critical,1.2.3.4")],
    "trusted-only-encipherment": [leaf("keyUsage=keyEncipherment")],
    "trusted-expired": [leaf(days=-1)],
    "root-may-not-sign": [leaf(), authority(ONLY_SIGNS)],
    "root-is-leaf": [leaf(), leaf()],
    "root-version-1": [leaf(), Certificate()],
    "root-expired": [leaf(), authority(days=-1)],
    "root-path-length": [leaf(), authority(), NO_AUTHORITY_BELOW],
    "issuer": [leaf(), authority("keyUsage=keyCertSign"), ROOT],
    "issuer-may-not-sign": [leaf(), authority(ONLY_SIGNS), ROOT],
    "upper-issuer-may-not-sign": [leaf(), authority(), authority("keyUsage=cRLSign"), ROOT],
    "issuer-is-leaf": [leaf(), leaf(), ROOT],
    "issuer-version-1": [leaf(), Certificate(), ROOT],
    "issuer-expired": [leaf(), authority(days=-1), ROOT],
    "issuer-path-length": [leaf(), authority(), NO_AUTHORITY_BELOW, ROOT],
    "issuer-only-server": [leaf(), authority("extendedKeyUsage=serverAuth"), ROOT],
    "issuer-any-usage": [leaf(), authority("extendedKeyUsage=anyExtendedKeyUsage"), ROOT],
    "issuer-netscape-mail": [leaf(), authority("nsCertType=emailCA"), ROOT],
    "policy-present": [leaf(POLICY), NEEDS_POLICY, ROOT],
    "policy-missing": [leaf(), NEEDS_POLICY, ROOT],
    "policy-other": [leaf("certificatePolicies=1.2.3.5"), NEEDS_POLICY, ROOT],
    "policy-maps-any": [leaf(), authority("policyMappings=2.5.29.32.0:1.2.3.4"), ROOT],
    "name-permitted": [leaf("subjectAltName=DNS:a.team.example"), OF_TEAM, ROOT],
    "name-foreign": [leaf("subjectAltName=DNS:other.example"), OF_TEAM, ROOT],
    "cn-permitted": [leaf(subject="/CN=a.Team.example"), OF_TEAM, ROOT],
    "cn-foreign": [leaf(subject="/CN=admin"), OF_TEAM, ROOT],
    "cn-same-suffix": [leaf(subject="/CN=steam.example"), OF_TEAM, ROOT],
    "cn-of-person": [leaf(subject="/CN=Ann Smith"), OF_TEAM, ROOT],
    "cn-excluded": [leaf(subject="/CN=admin"), authority("nameConstraints=excluded;DNS:admin"), ROOT],
    "cn-foreign-address": [
        leaf(subject="/CN=192.0.2.1"), authority("nameConstraints=permitted;IP:10.0.0.0/255.0.0.0"), ROOT,
    ],
    "foreign-mail": [
        leaf(subject="/emailAddress=a@other.example"), authority("nameConstraints=permitted;email:team.example"), ROOT,
    ],
}


def run(*command, text=None):
    return subprocess.run(command, input=text, stdout=subprocess.PIPE, text=True, check=True).stdout


def issue(work, chain):
    """Returns the chain as PEM. All chains share the key of each position."""
    text = ""
    for position, certificate in reversed(list(enumerate(chain))):
        key, extensions, issuer = work / f"{position}.key", work / "extensions", work / "issuer"
        if not key.exists():
            key.write_text(run("openssl", "genpkey", "-algorithm", "EC", "-pkeyopt", "ec_paramgen_curve:P-256"))
        subject = certificate.subject or (f"/CN=Issuer {position}" if position else "/CN=app")
        request = run("openssl", "req", "-new", "-utf8", "-key", key, "-subj", subject)
        options = ["-CA", issuer, "-CAkey", work / f"{position + 1}.key"] if text else ["-signkey", key]
        if certificate.extensions:
            extensions.write_text("\n".join(certificate.extensions))
            options += ["-extfile", extensions]
        options += ["-days", str(certificate.days), f"-{certificate.digest}"]
        text = run("openssl", "x509", "-req", *options, text=request) + text
        issuer.write_text(text)
    return text


def main():
    with tempfile.TemporaryDirectory() as directory:
        work = pathlib.Path(directory)
        (HERE / "chains.txt").write_text("".join(f"# {name}\n{issue(work, it)}" for name, it in CHAINS.items()))
        (HERE / "key.pem").write_text((work / "0.key").read_text())
    (HERE / "java.tsv").write_text(run("java", "-Dfile.encoding=UTF-8", HERE / "Verdicts.java", HERE / "chains.txt"))


if __name__ == "__main__":
    main()
