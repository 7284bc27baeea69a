"""Tests the Helm chart. Start it with `helm`, which provides its namespaces.

usage: helm.py FOLDER
"""

import json
import os
import sys
import tomllib
from collections.abc import Callable
from functools import partial
from pathlib import Path

from helm_api import CHART, TIMEOUT_SECONDS, ApiServer, Failed, Json, Release, self_signed
from helm_pods import NODE_IP, Network, Pod
from patience import wait_until

FOLDER = Path(sys.argv[1])
# In place of the resource limits.
SMALL = {"shards": 1, "memory": "256M", "journal_file_bytes": "16M"}
# Special to YAML, Helm, the kubelet, the shell or JAAS.
AWKWARD = """a: 'b' "c" \\d #{{e}} $(SECURITY_PROTOCOL) $$ &"""
INVALID: list[tuple[Json, str]] = [
    ({"image": {}}, "image.repository is required"),
    ({"replica": 3}, "'replica' not allowed"),
    ({"replicas": 2}, "must be at least controllers"),
    ({"controllers": 2}, "must be one of 1, 3, 5"),
    ({"controllers": 1}, "cannot change from 3 to 1"),
    ({"fullnameOverride": "1st"}, "must be a DNS label"),
    ({"config": {"node.id": 1}}, "managed by the chart"),
    ({"config": {"super.users": "User:other"}}, "must include User:admin"),
    ({"auth": {"users": [{"name": "admin"}]}}, "already defined"),
    ({"auth": {"enabled": False, "users": [{"name": "a"}]}}, "requires auth.enabled"),
    ({"auth": {"users": [{"name": "a", "acls": [{"operations": ["read"]}]}]}}, "needs topics"),
    ({"serviceAccount": {"annotations": {"a": "b"}}}, "requires serviceAccount.create"),
    ({"external": {"enabled": True}}, "requires tls.existingSecret"),
    ({"external": {"enabled": True, "allowInsecure": True, "type": "LoadBalancer"}}, "must contain {id}"),
]


def check(holds: bool, what: str) -> None:
    print(f"{'ok    ' if holds else 'FAILED'}  {what}", flush=True)
    assert holds, what


def check_rejected(action: Callable[[], object], message: str) -> None:
    try:
        action()
    except Failed as error:
        check(message in str(error), f"rejected: {message}")
    else:
        check(False, f"rejected: {message}")


class Cluster:
    """The pods of a release, and the records that they have acknowledged."""

    def __init__(self, network: Network, release: Release) -> None:
        self.network, self.release = network, release
        self.pods: dict[int, Pod] = {}
        self.acknowledged: list[str] = []

    def launch(self, node: int, address: str = "") -> Pod:
        manifest = self.release.admit(f"broker-{node}", self.release.broker_template())
        self.pods[node] = Pod(FOLDER, self.network, self.release, manifest, address)
        return self.pods[node]

    def start(self, node: int, address: str = "") -> Pod:
        pod = self.launch(node, address)
        wait_until(f"{pod.name} passes its startup probe", lambda: pod.passes("startup"), TIMEOUT_SECONDS)
        return pod

    def await_lookups(self, pod: Pod, others: list[Pod]) -> None:
        lookups = {(pod.address, other.fqdn) for other in others}
        wait_until(f"{pod.name} fails to resolve a peer", lambda: lookups & self.network.misses, TIMEOUT_SECONDS)

    def publish(self) -> None:
        """Updates DNS, in which the names of Services lead straight to pods, and waits until all pods are ready."""
        self.network.records[f"broker.{self.release.namespace}.svc.cluster.local"] = self.pods[0].address
        for node, pod in self.pods.items():
            self.network.records.update({pod.fqdn: pod.address, f"kafka-{node}.example.test": pod.address})
        for pod in self.pods.values():
            wait_until(f"{pod.name} is ready", partial(pod.passes, "readiness"), TIMEOUT_SECONDS)

    def ctl(self, *arguments: str, text: str = "") -> str:
        return self.pods[0].exec("brokerctl", *arguments, text=text)

    def produce(self, *options: str) -> None:
        records = [str(len(self.acknowledged) + index) for index in range(100)]
        self.ctl(*options, "produce", "orders", "--acks=all", "--key-separator=:", text="".join(f"{record}:{record}\n" for record in records))
        self.acknowledged += records

    def verify(self, what: str) -> None:
        self.ctl("cluster", "--wait=100")
        self.produce()
        check(sorted(self.ctl("consume", "orders").split(), key=int) == self.acknowledged, f"{what}: healthy, with all {len(self.acknowledged)} records")

    def crash(self) -> None:
        for pod in self.pods.values():
            pod.crash()


def defaults(api: ApiServer) -> None:
    release = Release(api, "defaults")
    release.helm("lint", "--strict", "--set=image.repository=broker", CHART)
    release.apply({})
    template = release.broker_template()
    release.admit("broker-0", template)
    check_rejected(lambda: release.admit("unconfined", template | {"spec": template["spec"] | {"securityContext": {}}}), "violates PodSecurity")
    headless = release.get("services/broker-headless")["spec"]
    budget = release.get("poddisruptionbudgets/broker", "policy")["spec"]
    selectors = [headless["selector"], release.get("services/broker")["spec"]["selector"], budget["selector"]["matchLabels"]]
    check(all(selector == template["metadata"]["labels"] for selector in selectors), "the Services and the disruption budget select the pods")
    parallel = release.get("statefulsets/broker", "apps")["spec"]["podManagementPolicy"] == "Parallel"
    check(parallel and headless["publishNotReadyAddresses"], "pods start and resolve before any is ready")

    def credentials() -> tuple[dict[str, str], str]:
        return release.secret("broker-cluster"), release.secret("broker-users")["admin"]

    generated = credentials()
    release.apply({"replicas": 5, "auth": {"users": [{"name": "007"}]}})
    check(credentials() == generated and "007" in release.secret("broker-users"), "an upgrade keeps the credentials and adds new ones")
    check(release.broker_template() == template, "adding brokers and users restarts no pod")
    for values, message in INVALID:
        check_rejected(partial(release.apply, values), message)
    release.helm("uninstall", "broker")
    release.apply({
        "image": {"repository": "broker", "tag": "1.10", "pullSecrets": ["123"]}, "storage": {"className": "true"},
        "seccomp": {"localhostProfile": "broker.json"}, "podSecurityContext": {"runAsUser": None, "runAsGroup": None, "fsGroup": None},
        "podLabels": {"a": "no"}, "podAnnotations": {"a": AWKWARD}, "nodeSelector": {"a": "1"}, "tolerations": [{"operator": "Exists"}],
        "extraEnv": [{"name": "A", "value": "1"}], "extraVolumes": [{"name": "a", "emptyDir": {}}], "extraVolumeMounts": [{"name": "a", "mountPath": "/a"}],
    })
    check(credentials() == generated, "a reinstallation keeps the credentials")
    pod = release.admit("broker-0", release.broker_template())
    context = pod["spec"]["securityContext"]
    check(context["seccompProfile"]["type"] == "Localhost" and "runAsUser" not in context, "a Localhost profile without fixed ids is admitted")
    check(pod["metadata"]["annotations"]["a"] == AWKWARD, "annotations stay text")


def service_accounts(api: ApiServer) -> None:
    release = Release(api, "identity")
    release.apply({})
    check("serviceAccountName" not in release.broker_template()["spec"], "pods use the default service account unless one is chosen")
    templates = []
    for role in ("first", AWKWARD):
        annotations = {"eks.amazonaws.com/role-arn": role}
        release.apply({"serviceAccount": {"create": True, "annotations": annotations}, "podLabels": {"azure.workload.identity/use": "true"}, "auth": {"users": [{"name": "a"}]}})
        templates.append(release.broker_template())
        check(annotations.items() <= release.get("serviceaccounts/broker")["metadata"]["annotations"].items(), "a service account is created with its annotations")
    check(templates[0] != templates[1], "changing them restarts the pods")
    check(release.admit("broker-0", templates[1])["spec"]["serviceAccountName"] == "broker", "the brokers use it")
    check("serviceAccountName" not in release.hook_template()["spec"], "the users job does not")
    release.apply({"serviceAccount": {"name": "123"}})
    check(release.broker_template()["spec"]["serviceAccountName"] == "123", "an existing service account can be named")
    release.helm("uninstall", "broker")


def single_node(api: ApiServer, network: Network, auth: bool) -> None:
    release = Release(api, "sasl" if auth else "plaintext")
    config = SMALL | {"broker.rack": AWKWARD, "log.retention.ms": 86400000}
    release.apply({"replicas": 1, "controllers": 1, "config": config, "auth": {"enabled": auth}, "external": {"enabled": True, "allowInsecure": True}})
    cluster = Cluster(network, release)
    pod = cluster.start(0)
    cluster.publish()
    cluster.verify(f"one node with {release.namespace}")
    settings = tomllib.loads(pod.exec(*pod.command, "--print-config"))
    check(settings["broker_rack"] == AWKWARD, "settings stay text")
    port = release.get("services/broker-0-external")["spec"]["ports"][0]["nodePort"]
    check(settings["advertised_listeners"].endswith(f"EXTERNAL://{NODE_IP}:{port}"), "it advertises its node port")
    pod.delete()
    release.helm("uninstall", "broker")


def changed_controllers(api: ApiServer, network: Network) -> None:
    """A reinstallation keeps the volumes, and has no StatefulSet to compare the value with."""
    release = Release(api, "changed")
    cluster = Cluster(network, release)

    def install(controllers: int) -> None:
        release.apply({"replicas": 3, "controllers": controllers, "config": SMALL})

    install(1)
    cluster.start(0)
    cluster.publish()
    cluster.ctl("topic", "create", "orders")
    cluster.produce()
    cluster.crash()
    release.helm("uninstall", "broker")
    install(3)
    first, others = cluster.pods[0], [cluster.launch(1), cluster.launch(2)]
    del network.records[first.fqdn]
    network.records.update({pod.fqdn: pod.address for pod in others})
    for pod in others * 3:
        network.misses.clear()
        cluster.await_lookups(pod, [first])
    check(not any((pod.claim / "meta.properties").exists() for pod in others), "new controllers do not start without the first pod")
    first = cluster.launch(0)
    is_refused = first.process.wait(TIMEOUT_SECONDS) == 1 and "cannot change from 1 to 3" in first.claim.with_suffix(".log").read_text()
    check(is_refused, "the first pod rejects another number of controllers")
    for pod in others:
        pod.process.terminate()
    check([pod.process.wait(TIMEOUT_SECONDS) for pod in others] == [0, 0], "waiting pods stop on SIGTERM")
    release.helm("uninstall", "broker")
    install(1)
    for node in range(3):
        cluster.start(node)
    cluster.publish()
    cluster.verify("the number of controllers is restored")
    cluster.crash()


def secured_values(release: Release) -> Json:
    domain = f"{release.namespace}.svc.cluster.local"
    certificate, key = self_signed(FOLDER / "tls", [f"DNS:broker.{domain}", f"DNS:*.broker-headless.{domain}", "DNS:*.example.test"])
    release.create_secret("tls", {"tls.crt": certificate.read_text(), "tls.key": key.read_text()})
    release.create_secret("passwords", {"admin": f"{AWKWARD}\n", "shop": "shop-secret"})
    release.create_secret("cluster", {"cluster-secret": "s" * 32, "admin-token": "t" * 32})
    acls = [{"topics": ["orders"], "operations": ["write"]}, {"groups": [AWKWARD], "operations": ["read"]}]
    return {
        "config": SMALL, "existingSecret": "cluster", "tls": {"existingSecret": "tls"}, "metrics": {"podMonitor": {"enabled": True}},
        "auth": {"existingSecret": "passwords", "users": [{"name": "shop", "acls": acls}]},
        "external": {"enabled": True, "type": "LoadBalancer", "host": "kafka-{id}.example.test", "annotations": {"node": "{id}"}},
    }


def late_names(cluster: Cluster) -> None:
    first, *others = cluster.start(0), cluster.launch(1), cluster.launch(2)
    cluster.await_lookups(first, others)
    for pod in others:
        cluster.await_lookups(pod, [first])
    check(first.passes("liveness") and not first.passes("readiness"), "the first pod is live but not ready while names do not resolve")
    cluster.publish()
    cluster.ctl("topic", "create", "orders", "--partitions=6")
    cluster.verify("names resolve late")


def users(cluster: Cluster) -> None:
    release = cluster.release
    for occasion in ["installation", "upgrade"]:
        job = Pod(FOLDER, cluster.network, release, release.admit("users", release.hook_template()))
        check(job.process.wait(TIMEOUT_SECONDS) == 0, f"the users job of an {occasion} succeeds")
    check(json.dumps(AWKWARD) in cluster.ctl("--json", "acl", "list"), "ACL resource names stay text")
    properties = ["security.protocol=SASL_SSL", "ssl.truststore.location=/etc/broker/tls/tls.crt", "sasl.mechanism=SCRAM-SHA-512",
                  "sasl.username=shop", "sasl.password=shop-secret"]
    cluster.pods[0].exec("tee", "/tmp/shop.properties", text="\n".join(properties))
    shop = ["--command-config=/tmp/shop.properties", "--bootstrap=kafka-1.example.test:9094"]
    cluster.produce(*shop)
    check_rejected(lambda: cluster.ctl(*shop, "consume", "orders"), "TOPIC_AUTHORIZATION_FAILED")
    cluster.verify("a user produces through the external listener")


def metrics(cluster: Cluster) -> None:
    (endpoint,) = cluster.release.get("podmonitors/broker", "monitoring.coreos.com")["spec"]["podMetricsEndpoints"]
    reference = endpoint["authorization"]["credentials"]
    token, pod = cluster.release.secret(reference["name"])[reference["key"]], cluster.pods[0]
    check((pod.http_status(endpoint), pod.http_status(endpoint, token)) == (401, 200), "metrics require the PodMonitor's token")


def changing_addresses(cluster: Cluster) -> None:
    for node in [2, 1, 0]:
        cluster.pods[node].delete()
        cluster.start(node)
        cluster.publish()
        cluster.produce()
    cluster.verify("a rolling restart with new addresses")
    cluster.pods[1].crash()
    cluster.start(1)
    cluster.publish()
    cluster.verify("a crashed node returns with a new address")
    addresses = [pod.address for pod in cluster.pods.values()]
    cluster.crash()
    # Members of a cluster do not wait for the first pod.
    for node in [2, 1, 0]:
        cluster.start(node, addresses[node - 1])
    cluster.publish()
    cluster.verify("all nodes crash and return with each other's addresses")


def unreachable_leader(cluster: Cluster) -> None:
    cluster.ctl("partition", "elect")
    cluster.pods[3].crash()
    cluster.produce()
    cluster.start(3)
    cluster.publish()
    cluster.verify("writes continue while a former leader is unreachable")


def three_nodes(api: ApiServer, network: Network) -> None:
    release = Release(api, "secured")
    values = secured_values(release)
    release.apply(values)
    cluster = Cluster(network, release)
    late_names(cluster)
    users(cluster)
    metrics(cluster)
    changing_addresses(cluster)
    release.apply(values | {"replicas": 4})
    check(release.get("services/broker-3-external")["metadata"]["annotations"]["node"] == "3", "a fourth broker gets a load balancer")
    cluster.start(3)
    cluster.publish()
    cluster.ctl("partition", "move", "orders", "--to=3,1,2")
    cluster.verify("partitions move to the fourth broker")
    unreachable_leader(cluster)


def main() -> None:
    assert os.getpid() == 1, "start this module with the script `helm`"
    os.umask(0o022)
    try:
        network = Network()
        api = ApiServer(FOLDER, NODE_IP)
        api.define_pod_monitors()
        defaults(api)
        service_accounts(api)
        single_node(api, network, auth=False)
        single_node(api, network, auth=True)
        changed_controllers(api, network)
        three_nodes(api, network)
    except BaseException:
        for log in sorted(FOLDER.glob("*.log")):
            print(f"--- {log.name}", *log.read_text().splitlines()[-25:], sep="\n", flush=True)
        raise


if __name__ == "__main__":
    main()
