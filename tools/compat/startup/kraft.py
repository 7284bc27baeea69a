"""KRaft configurations without a cluster secret."""

from nodes import AUTHORIZER, WAIT_SECONDS, Node, all_ready, await_brokers, configure, contains, equal, fails, launch, metadata, read_back, round_trip, sh

from patience import wait_until

VOTERS = "controller.quorum.voters=0@localhost:9190,1@localhost:9191,2@localhost:9192"
BOOTSTRAP_SERVERS = "controller.quorum.bootstrap.servers=localhost:9190,localhost:9191,localhost:9192"
ONE_VOTER = "controller.quorum.voters=0@localhost:9190"
COMBINED = "broker,controller"
CLUSTER_ID = "c3RhcnR1cC1zdWl0ZS1pZA"


def node_settings(node_id: int, roles: str) -> list[str]:
    listeners = {"broker": f"PLAINTEXT://:{9092 + node_id}", "controller": f"CONTROLLER://:{9190 + node_id}"}
    return [
        f"node.id={node_id}",
        f"process.roles={roles}",
        "listeners=" + ",".join(listeners[role] for role in roles.split(",")),
        "controller.listener.names=CONTROLLER",
        "listener.security.protocol.map=CONTROLLER:PLAINTEXT,PLAINTEXT:PLAINTEXT",
    ]


def start(node_id: int, roles: str, *lines: str, **variables: str) -> Node:
    return launch(f"node-{node_id}", *node_settings(node_id, roles), *lines, **variables)


def form_and_restart_with_a_node_down(*lines: str) -> None:
    nodes = all_ready([start(node_id, COMBINED, *lines, CLUSTER_ID=CLUSTER_ID, KAFKA_CREATE_TOPICS="initial:2:3") for node_id in range(3)])
    await_brokers({0, 1, 2})
    equal(metadata().cluster_id, CLUSTER_ID)
    assert any("WARN" in line and "authenticat" in line for line in nodes[0].log.read_text().splitlines())
    wait_until("the initial topic exists", lambda: "initial" in metadata().topics, WAIT_SECONDS)
    round_trip("before", replicas=3)
    nodes.pop().stop()
    for node in nodes:
        node.kill()
    all_ready([node.start() for node in nodes])
    read_back("before")
    round_trip("after", replicas=2)


def test_voters() -> None:
    form_and_restart_with_a_node_down(VOTERS)


def test_bootstrap_servers_on_epoll() -> None:
    form_and_restart_with_a_node_down(BOOTSTRAP_SERVERS, "io.backend=epoll")


def test_separate_roles() -> None:
    brokers = [start(node_id, "broker", BOOTSTRAP_SERVERS) for node_id in (3, 4)]
    controllers = all_ready([start(node_id, "controller", BOOTSTRAP_SERVERS) for node_id in range(3)])
    all_ready(brokers)
    await_brokers({3, 4}, 9095)
    round_trip("before", "-b localhost:9095", replicas=2)
    controllers[0].stop()
    # The restarted broker has a new internal port.
    brokers[1].stop().start().ready()
    round_trip("after", "-b localhost:9096", replicas=2)
    brokers[0].stop()
    read_back("after", "-b localhost:9096")


def test_broker_joins_a_single_combined_node() -> None:
    nodes = all_ready([start(node_id, roles, ONE_VOTER, "offsets.topic.replication.factor=2") for node_id, roles in enumerate([COMBINED, "broker"])])
    round_trip("kept", replicas=2)
    for node in reversed(nodes):
        node.stop()
    all_ready([node.start() for node in nodes])
    read_back("kept")


def test_broker_joins_a_combined_node_with_a_routable_address() -> None:
    sh("ip address add 203.0.113.1/32 dev lo")
    lines = ["controller.quorum.voters=0@203.0.113.1:9190", "offsets.topic.replication.factor=1"]
    all_ready([start(node_id, roles, *lines) for node_id, roles in enumerate([COMBINED, "broker"])])
    round_trip("replicated", replicas=2)


def test_single_node_keeps_its_data_whether_or_not_it_accepts_others() -> None:
    """The voter's name does not resolve."""
    voter = "controller.quorum.voters=0@kafka.invalid:9190"
    node = start(0, COMBINED, voter).ready()
    round_trip("kept")
    for line in ("", "controller.quorum.voters=0@renamed.invalid:9190", "cluster.standalone=true", ""):
        node.kill()
        node = start(0, COMBINED, voter, line).ready()
        read_back("kept")


def test_standalone_controller_and_its_broker_name_the_remedy() -> None:
    remedy = "cluster.authentication=none"
    controller, broker = start(0, COMBINED, ONE_VOTER).ready(), start(1, "broker", ONE_VOTER)
    round_trip("kept")
    contains(controller.log.read_text(), remedy)
    wait_until("the broker names the remedy", lambda: remedy in broker.log.read_text(), WAIT_SECONDS)
    controller.stop()
    all_ready([start(0, COMBINED, ONE_VOTER, remedy), broker])
    read_back("kept", "-b localhost:9093")


def test_node_of_another_cluster_does_not_join() -> None:
    """Without a secret, only the cluster id keeps a new node out of the wrong cluster."""
    start(0, "controller", ONE_VOTER, CLUSTER_ID=CLUSTER_ID).ready()
    other = start(1, "broker", ONE_VOTER, CLUSTER_ID="YW5vdGhlci1jbHVzdGVyIQ")
    wait_until("the node exits or is ready", lambda: other.process.poll() is not None or bool(other.output.read_text()), WAIT_SECONDS)
    assert other.process.returncode, "the node joined a cluster with another id"
    contains(other.log.read_text(), CLUSTER_ID)


def test_secured_cluster_requires_a_secret() -> None:
    protocols = ["CONTROLLER:SSL,PLAINTEXT:PLAINTEXT", "CONTROLLER:SASL_PLAINTEXT,PLAINTEXT:PLAINTEXT", "CONTROLLER:PLAINTEXT,PLAINTEXT:SASL_PLAINTEXT"]
    for line in [f"authorizer.class.name={AUTHORIZER}", *(f"listener.security.protocol.map={value}" for value in protocols)]:
        for roles, node_id, quorum in ((COMBINED, 0, VOTERS), ("broker", 3, BOOTSTRAP_SERVERS)):
            fails(f"broker {configure('node', *node_settings(node_id, roles), quorum, line)}", "secret")
