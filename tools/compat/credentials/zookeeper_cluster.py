"""Identities on every node of a cluster, including a controller-only node, and after the node that leads the tree is lost."""

import socket
import ssl
from pathlib import Path

import kdc
from checks import DEADLINE_SECONDS, accepted, rejected
from clients import probe
from pki import keystore
from servers import AUTHORIZER, Server
from znodes import connect, digest, port_settings, sasl, znodes

import ports
from patience import wait_until


def start_cluster() -> dict[int, Server]:
    """The nodes by their ZooKeeper port. The first is the only controller."""
    Path("cluster-secret").write_text("0123456789abcdef" * 3)
    nodes = {ports.free(): Server({}, AUTHORIZER) for _ in range(4)}
    voters = next(iter(nodes.values())).settings["controller.quorum.voters"]
    for number, (port, node) in enumerate(nodes.items(), 1):
        role, listener = ("controller", "controller") if number == 1 else ("broker", "open")
        node.settings |= port_settings(port, "SASL_SSL") | {
            "node.id": number, "process.roles": role, "listeners": f"{listener.upper()}://localhost:{node.ports[listener]}",
            "controller.quorum.voters": voters, "cluster.secret.file": "cluster-secret", "offsets.topic.replication.factor": 3,
        }
        node.launch()
    for node in nodes.values():
        node.wait()
    return nodes


def is_leader(port: int) -> bool:
    context = ssl.create_default_context(cafile="ca.crt")
    context.verify_flags &= ~ssl.VERIFY_X509_STRICT
    with context.wrap_socket(socket.create_connection(("127.0.0.1", port), DEADLINE_SECONDS), server_hostname="localhost") as connection:
        connection.sendall(b"srvr")
        return "Mode: leader" in connection.makefile().read()


def main() -> None:
    nodes = start_cluster()
    _, *brokers = nodes
    admin, app, other = (sasl(digest(user)) for user in ("admin", "app", "other"))
    wait_until("the tree has a leader", lambda: znodes(brokers[0], admin, "set /ready yes").is_ok, DEADLINE_SECONDS)
    leader = next(filter(is_leader, brokers))
    followers = [port for port in brokers if port != leader]
    connect(followers, kdc.module("ann"), "ann")
    accepted("the Java client on a follower", probe("create", "/own", "auth", "", 1))
    for number, port in enumerate(nodes, 1):
        accepted(f"node {number}: Kerberos", znodes(port, sasl(kdc.module("ann")), "get /own"))
        accepted(f"node {number}: a certificate", znodes(port, app | keystore("ann"), "get /own"))
        accepted(f"node {number}: a super user", znodes(port, admin, "ls /brokers/ids"), "4")
        rejected(f"another user on node {number}", znodes(port, other, "get /own"), "NoAuth")
    probe("get", "/own").required()
    nodes[leader].process.kill()
    probe("await", "Disconnected").required()
    accepted("the client authenticates again after a failover", probe("await", "SaslAuthenticated"))
    wait_until("the tree accepts writes", lambda: znodes(followers[0], admin, "set /own changed").is_ok, DEADLINE_SECONDS)
    accepted("its watch on a protected znode fires", probe("await", "NodeDataChanged"))
    accepted("it still has access", probe("set", "/own"))
    rejected("another user after the failover", znodes(followers[0], other, "get /own"), "NoAuth")
