"""X.509 version 1 certificates, of clients and of brokers."""

from checks import IS_REFERENCE, accepted, rejected
from clients import both_accepted, both_rejected, brokerctl
from pki import TRUST, issue, keystore, openssl
from servers import AUTHORIZER, Process, Server, of_listener

import ports

HOST = "/CN=localhost"
CRL = {"ssl.crl.location": "ca.crl"}


def main() -> None:
    issue("valid", subject=HOST, key="rsa:2048")
    issue("expired", subject=HOST, days=-1)
    issue("revoked", subject=HOST)
    issue("delegated", "ann", subject=HOST)
    issue("old-root", "old-root")
    issue("old-leaf", "old-root")
    for action in ("-revoke revoked.crt", "-gencrl -out ca.crl"):
        openssl(f"ca -config openssl.cnf -cert ca.crt -keyfile ca.key {action}")
    presented = ["valid", "revoked", "delegated", "untrusted", "ann"]
    settings = TRUST | keystore("broker") | CRL | AUTHORIZER | {"ssl.client.auth": "required", "super.users": "User:ANONYMOUS;User:CN=ann,O=Example"}
    for name in presented:
        settings |= of_listener(name, keystore(name))
    settings |= {"listener.name.pinned.ssl.truststore.location": "ann.crt", "listener.name.old.ssl.truststore.location": "old-root.crt"}
    server = Server(dict.fromkeys([*presented, "pinned", "old"], "SSL"), settings).start()
    brokerctl(server.client(), "topic create orders").required()

    for version in ("TLSv1.2", "TLSv1.3"):
        client = server.client("valid") | {"ssl.enabled.protocols": version}
        both_accepted(f"{version}: version 1 on both sides, with the subject as principal", client | keystore("ann"), "orders")
        # Kafka has no setting for CRLs.
        for name in ["untrusted", "expired", "delegated"] + ([] if IS_REFERENCE else ["revoked"]):
            rejected(f"the {name} client certificate with {version}", brokerctl(client | keystore(name)), "alert")
    both_accepted("a self-signed version 1 CA", server.client("old") | keystore("old-leaf"))
    # The Java client withholds a certificate whose issuer the server does not name.
    accepted("a client certificate that is itself in the truststore", brokerctl(server.client("pinned") | keystore("ann")))
    if not IS_REFERENCE:
        rejected("a certificate issued by a client in the truststore", brokerctl(server.client("pinned") | keystore("delegated")), "alert")

    for name in ("untrusted", "delegated"):
        both_rejected(f"the {name} broker certificate", server.client(name) | keystore("ann"), "broker's certificate", "SSLHandshakeException")
    rejected("the revoked broker certificate", brokerctl(server.client("revoked") | keystore("ann") | CRL), "revoked")
    # The broker does not start with an expired certificate.
    port = ports.free()
    Process(["openssl", "s_server", "-www", "-cert", "expired.pem", "-accept", f"127.0.0.1:{port}"]).wait_for("ACCEPT")
    both_rejected("the expired broker certificate", server.client("valid") | {"bootstrap.servers": f"localhost:{port}"}, "expired")
    misnamed = server.client("ann") | keystore("ann")
    both_rejected("a common name that is not the host", misnamed, "not valid for", "No name matching")
    both_accepted("any name without host name verification", misnamed | {"ssl.endpoint.identification.algorithm": ""})
