"""Clients of a secured ZooKeeper port, and the settings of that port."""

import kdc
from checks import Outcome, Settings, properties
from clients import JAAS_FILE, brokerctl, probe
from pki import TRUST, keystore
from servers import of_listener

DIGEST = "org.apache.zookeeper.server.auth.DigestLoginModule required"
USERS = 'user_admin="admin-secret" user_app="app-secret" user_other="other-secret"'


def port_settings(port: int, protocol: str) -> dict[str, object]:
    own = {"sasl.jaas.config": USERS, "sasl.kerberos.keytab": "zookeeper.keytab"}
    return keystore("broker") | TRUST | of_listener("zookeeper", own | ({"ssl.client.auth": "requested"} if "SSL" in protocol else {})) | {
        "zookeeper.listen": f"127.0.0.1:{port}", "zookeeper.security.protocol": protocol, "zookeeper.super.users": "sasl:admin",
    }


def digest(user: str, password: str = "") -> str:
    return f'{DIGEST} username="{user}" password="{password or f"{user}-secret"}";'


def connect(ports: list[int], module: str = "", certificate: str = "", has_tls: bool = True) -> None:
    """Replaces the session of the Java client."""
    JAAS_FILE.write_text(f"Client {{ {module} }};" if module else "")
    settings = {"sasl.client": str(bool(module)).lower(), "sasl.client.canonicalize.hostname": "false", "request.timeout": "30000",
                "server.principal": "zookeeper/localhost"}
    if has_tls:
        settings |= {"client.secure": "true", "clientCnxnSocket": "org.apache.zookeeper.ClientCnxnSocketNetty",
                     "ssl.trustStore.location": "ca.crt", "ssl.trustStore.type": "PEM"}
    if certificate:
        settings["ssl.keyStore.location"] = f"{certificate}.pem"
    # In FIPS mode, which is the default, the client does not use DIGEST-MD5.
    file = properties({f"zookeeper.{name}": value for name, value in settings.items()} | {"zookeeper.fips-mode": "false"})
    probe("connect", ",".join(f"127.0.0.1:{port}" for port in ports), file).required()


def sasl(module: str, protocol: str = "SASL_SSL") -> dict[str, object]:
    mechanism = "GSSAPI" if module.startswith(kdc.MODULE) else "DIGEST-MD5"
    return TRUST | {"security.protocol": protocol, "sasl.mechanism": mechanism, "sasl.jaas.config": module, "sasl.kerberos.service.name": "zookeeper"}


def znodes(port: int, settings: Settings, command: str) -> Outcome:
    return brokerctl({}, f"znodes --zookeeper localhost:{port} --zookeeper-config {properties(settings)} {command}")
