"""TLS, DIGEST-MD5 and Kerberos on the ZooKeeper port, and an import from a secured ZooKeeper."""

from http.client import HTTPConnection
from pathlib import Path

import kdc
from checks import IS_REFERENCE, JAVA, accepted, properties, rejected, report, serials
from clients import probe
from pki import TRUST, keystore
from servers import AUTHORIZER, Process, Server
from znodes import DIGEST, USERS, connect, digest, port_settings, sasl, znodes

import ports


def start_zookeeper(module: str) -> int:
    """ZooKeeper serves only one SASL mechanism."""
    port, jaas = ports.free(), Path(f"{next(serials)}.jaas")
    jaas.write_text(f"Server {{ {module} }};")
    config = properties({
        "dataDir": Path(f"data-{next(serials)}").absolute(), "secureClientPort": port, "secureClientPortAddress": "127.0.0.1",
        "admin.enableServer": "false", "serverCnxnFactory": "org.apache.zookeeper.server.NettyServerCnxnFactory", "fips-mode": "false",
        "ssl.keyStore.location": "broker.pem", "ssl.trustStore.location": "ca.crt", "ssl.trustStore.type": "PEM", "ssl.clientAuth": "want",
        "ssl.hostnameVerification": "false", "authProvider.1": "org.apache.zookeeper.server.auth.SASLAuthenticationProvider",
        "sessionRequireClientSASLAuth": "true", "superUser": "admin",
    })
    Process([*JAVA, f"-Djava.security.auth.login.config={jaas}", "org.apache.zookeeper.server.ZooKeeperServerMain", config]).wait_for("checkIntervalMs")
    return port


def start_broker(protocol: str) -> int:
    port = ports.free()
    Server({}, port_settings(port, protocol) | AUTHORIZER).start()
    return port


def passwords_and_certificates(port: int) -> None:
    connect([port], digest("app"), "ann")
    accepted("DIGEST-MD5 and a certificate give two identities", probe("identities"), "sasl:app, x509:CN=ann,O=Example")
    accepted("a large znode with a sasl ACL", probe("create", "/sasl", "sasl", "app", 900_000))
    accepted("its owner reads it", probe("get", "/sasl"), "900000")
    accepted("an x509 ACL", probe("create", "/x509", "x509", "CN=ann,O=Example", 1))
    accepted("an auth ACL", probe("create", "/auth", "auth", "", 1))
    rejected("an x509 ACL without a name", probe("create", "/invalid", "x509", "ann", 1), "InvalidACL")
    connect([port], digest("other"))
    for path in ("/sasl", "/x509", "/auth"):
        rejected(f"another user at {path}", probe("get", path), "NoAuth")
    connect([port], digest("app", "wrong"))
    rejected("a wrong password (java)", probe("get", "/"), "AuthFailed", "ConnectionLoss")
    connect([port], certificate="ann")
    rejected("a client without SASL", probe("get", "/"), "Session closed because client failed to authenticate")
    accepted("a super user bypasses ACLs", znodes(port, sasl(digest("admin")), "get /x509"))
    accepted("brokerctl with a certificate", znodes(port, sasl(digest("other")) | keystore("ann"), "get /x509"))
    for what, module in {"a wrong password": digest("app", "wrong"), "an unknown user": digest("nobody")}.items():
        rejected(f"{what} (brokerctl)", znodes(port, sasl(module), "ls /"), "auth")
    rejected("an untrusted certificate", znodes(port, sasl(digest("app")) | keystore("untrusted"), "ls /"), "alert", "reset", "broken pipe")


def tickets(port: int) -> None:
    connect([port], kdc.module("App/worker"))
    accepted("Kerberos with a host in the principal", probe("identities"), f"sasl:App/worker@{kdc.REALM}")
    accepted("an ACL for a principal", probe("create", "/ticket", "sasl", f"ann@{kdc.REALM}", 1))
    accepted("Kerberos (brokerctl)", znodes(port, sasl(kdc.module("ann")), "get /ticket"))
    rejected("a principal whose short name is a super user's", znodes(port, sasl(kdc.module("admin")), "get /ticket"), "NoAuth")
    rejected("a ticket for another service", znodes(port, sasl(kdc.module("ann")) | {"sasl.kerberos.service.name": "web"}, "ls /"), "auth")


def optional_login() -> None:
    port = start_broker("PLAINTEXT")
    for module, identity in ((digest("app"), "sasl:app"), (kdc.module("ann"), "sasl:ann@"), ("", "[ip:127.0.0.1]")):
        connect([port], module, has_tls=False)
        accepted(f"optional SASL without TLS: {identity}", probe("identities"), identity)


def console() -> None:
    token = "t" * 32
    Path("admin-token").write_text(token)
    requests = [("POST", "", '{"path": "/open", "data": ""}'), ("GET", "?path=/open", None), ("DELETE", "?path=/open", None)]
    for protocol, settings, expected in [
        ("SASL_SSL", {}, 403),
        ("SSL", {"listener.name.zookeeper.ssl.client.auth": "required"}, 403),
        ("SSL", {}, 200),
        ("SASL_SSL", {"admin.token.file": "admin-token"}, 200),
    ]:
        admin = ports.free()
        Server({}, port_settings(ports.free(), protocol) | settings | {"admin": f"127.0.0.1:{admin}"}).start()
        statuses = []
        for method, query, body in requests:
            connection = HTTPConnection("127.0.0.1", admin)
            connection.request(method, f"/v1/znodes{query}", body, {"Content-Type": "application/json", "Authorization": f"Bearer {token}"})
            statuses.append(connection.getresponse().status)
        report.check(statuses == [expected] * 3, f"the console's znodes with {protocol} and {settings}: {statuses}")


def main() -> None:
    source = start_zookeeper(f"{DIGEST} {USERS};")
    port = source if IS_REFERENCE else start_broker("SASL_SSL")
    passwords_and_certificates(port)
    tickets(start_zookeeper(kdc.module("zookeeper/localhost")) if IS_REFERENCE else port)
    if IS_REFERENCE:
        return
    admin = sasl(digest("admin"))
    accepted("a super user reads cluster metadata", znodes(port, admin, "ls /brokers/ids"), "1")
    rejected("other users at cluster metadata", znodes(port, sasl(digest("app")), "ls /brokers/ids"), "NoAuth")
    rejected("brokerctl without SASL", znodes(port, TRUST | {"security.protocol": "SSL"}, "ls /"), "SASL")
    connect([source], digest("app"))
    probe("create", "/imported", "sasl", "app", 1).required()
    accepted("an import from ZooKeeper", znodes(port, admin, f"import localhost:{source} --source-config {properties(admin)}"))
    accepted("the imported ACL admits its user", znodes(port, sasl(digest("app")), "get /imported"))
    rejected("others at the imported znode", znodes(port, sasl(digest("other")), "get /imported"), "NoAuth")
    optional_login()
    console()
