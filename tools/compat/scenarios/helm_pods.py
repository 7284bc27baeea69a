"""Stands in for the kubelet, the pod network and cluster DNS.

The host's /usr replaces the image. Resource limits and seccomp profiles are not applied.
"""

import itertools
import os
import re
import shlex
import socket
import struct
import subprocess
import threading
from http.client import HTTPConnection
from pathlib import Path

from helm_api import TIMEOUT_SECONDS, Json, Release, run

SUBNET = "10.213.78"
NODE_IP = f"{SUBNET}.1"


class Network:
    """A bridge without a route out, and a DNS server that responds with NXDOMAIN to names that are not in `records`."""

    def __init__(self) -> None:
        self.records: dict[str, str] = {}
        self.misses: set[tuple[str, str]] = set()  # client address and name
        self.numbers = itertools.count(2)
        run("ip", "-batch", "-", text=f"""link set lo up
            link add name pods address 02:00:00:00:00:01 type bridge
            address add {NODE_IP}/24 dev pods
            link set pods up""")
        self.dns = socket.socket(type=socket.SOCK_DGRAM)
        self.dns.bind((NODE_IP, 53))
        threading.Thread(target=self.serve_dns, daemon=True).start()

    def serve_dns(self) -> None:
        while True:
            query, client = self.dns.recvfrom(512)
            labels, at = [], 12
            while length := query[at]:
                labels.append(query[at + 1:at + 1 + length].decode())
                at += 1 + length
            name, wants_ipv4 = ".".join(labels), query[at + 1:at + 3] == b"\0\1"
            address = self.records.get(name)
            if not address:
                self.misses.add((client[0], name))
            # RFC 1035, section 4.1.
            record = struct.pack("!HHHIH", 0xC00C, 1, 1, 30, 4) + socket.inet_aton(address) if address and wants_ipv4 else b""
            header = query[:2] + struct.pack("!5H", 0x8580 if address else 0x8583, 1, bool(record), 0, 0)
            self.dns.sendto(header + query[12:at + 5] + record, client)

    def attach(self, address: str = "") -> tuple[str, str]:
        """Returns the name of a new network namespace and its link, and its address: by default, an unused one."""
        number = next(self.numbers)
        name, address = f"pod{number}", address or f"{SUBNET}.{number}"
        # A reused address keeps its MAC address, so that ARP caches stay valid.
        mac = "02:00:" + socket.inet_aton(address).hex(":")
        run("ip", "netns", "add", name)
        run("ip", "link", "add", name, "up", "master", "pods", "type", "veth", "peer", "name", "eth0", "address", mac, "netns", name)
        run("ip", "-n", name, "-batch", "-", text=f"address add {address}/24 dev eth0\nlink set lo up\nlink set eth0 up")
        return name, address


class Pod:
    """A running pod. A later one with the same name gets the same persistent volume."""

    def __init__(self, folder: Path, network: Network, release: Release, manifest: Json, address: str = "") -> None:
        self.release, self.name, self.spec = release, manifest["metadata"]["name"], manifest["spec"]
        (self.container,) = self.spec["containers"]
        self.sandbox, self.address = network.attach(address)
        self.folder, self.claim = folder / self.sandbox, folder / f"{release.namespace}-{self.name}"
        self.fqdn = f"{self.name}.{self.spec.get('subdomain', 'pod')}.{release.namespace}.svc.cluster.local"
        self.env = {"PATH": "/opt:/usr/sbin:/usr/bin:/sbin:/bin"}
        fields = {"metadata.name": self.name, "status.podIP": self.address, "status.hostIP": NODE_IP}
        for entry in self.container["env"]:
            self.env[entry["name"]] = fields[entry["valueFrom"]["fieldRef"]["fieldPath"]] if "valueFrom" in entry else self.expand(entry["value"])
        self.command = [self.expand(word) for word in self.container["command"] + self.container.get("args", [])]
        self.enter = self.prepare()
        with self.claim.with_suffix(".log").open("ab") as log:
            self.process = subprocess.Popen(self.enter + self.command, env=self.env, stdin=subprocess.DEVNULL, stdout=log, stderr=log)

    def expand(self, text: str) -> str:
        return re.sub(r"\$\$|\$\((\w+)\)", lambda found: self.env.get(found[1], found[0]) if found[1] else "$", text)

    def volume(self, volume: Json) -> Path:
        """Creates a volume with the kubelet's layout: owned by root and fsGroup, with links to projected files."""
        group = self.spec["securityContext"]["fsGroup"]
        path = self.claim if "persistentVolumeClaim" in volume else self.folder / volume["name"]
        path.mkdir(exist_ok=True)
        os.chown(path, 0, group)
        path.chmod(0o2775)
        if path == self.claim:
            (path / "lost+found").mkdir(0o700, exist_ok=True)
        elif source := volume.get("secret") or volume.get("configMap"):
            files = self.release.secret(source["secretName"]) if "secret" in volume else self.release.get(f"configmaps/{source['name']}")["data"]
            (path / "..data").mkdir()
            for name, content in files.items():
                (path / name).symlink_to(f"..data/{name}")
                (path / name).write_text(content)
                (path / name).chmod(source["defaultMode"] | 0o440)
        return path

    def prepare(self) -> list[str]:
        """Creates the root directory, which the pod's user cannot write. Returns the prefix that runs a command in it."""
        root = self.folder / "root"
        for directory in ["etc", "opt"]:
            (root / directory).mkdir(parents=True)
        (root / "etc/hosts").write_text(f"127.0.0.1 localhost\n{self.address} {self.fqdn} {self.name}\n")
        search = f"{self.release.namespace}.svc.cluster.local svc.cluster.local cluster.local"
        (root / "etc/resolv.conf").write_text(f"nameserver {NODE_IP}\nsearch {search}\noptions ndots:5\n")
        volumes = {volume["name"]: self.volume(volume) for volume in self.spec["volumes"]}
        mounts = [(Path(path), path, True) for path in ["/usr", "/bin", "/lib", "/lib64", "/dev", "/proc", "/sys"] if Path(path).exists()]
        mounts += [(Path(os.environ[f"{name.upper()}_BIN"]), f"/opt/{name}", True) for name in ["broker", "brokerctl"]]
        mounts += [(volumes[mount["name"]], mount["mountPath"], mount.get("readOnly", False)) for mount in self.container["volumeMounts"]]
        script = [f"hostname {self.name}"]
        for source, inside, read_only in mounts:
            target = root / inside.lstrip("/")
            if source.is_dir():
                target.mkdir(parents=True)
            else:
                target.touch()
            script.append(shlex.join(["mount", "-o", "bind,ro" if read_only else "bind", str(source), str(target)]))
        ids = self.spec["securityContext"]
        return ["nsenter", f"--net=/run/netns/{self.sandbox}", "unshare", "--mount", "--uts", "sh", "-ec", "\n".join([*script, 'exec "$@"']), "-",
                "chroot", str(root), "setpriv", f"--reuid={ids['runAsUser']}", f"--regid={ids['runAsGroup']}", f"--groups={ids['fsGroup']}",
                "--no-new-privs", "--bounding-set=-all"]

    def exec(self, *command: str, text: str = "") -> str:
        return run(*self.enter, *command, text=text, env=self.env)

    def http_status(self, endpoint: Json, token: str = "") -> int | None:
        (port,) = (port["containerPort"] for port in self.container["ports"] if port["name"] == endpoint["port"])
        connection = HTTPConnection(self.address, port, timeout=10)
        try:
            connection.request("GET", endpoint["path"], headers={"Authorization": f"Bearer {token}"} if token else {})
            return connection.getresponse().status
        except OSError:
            return None

    def passes(self, probe: str) -> bool:
        assert self.process.poll() is None, f"{self.name} exited with {self.process.returncode}"
        return self.http_status(self.container[f"{probe}Probe"]["httpGet"]) == 200

    def delete(self) -> None:
        self.exec(*self.container["lifecycle"]["preStop"]["exec"]["command"])
        self.process.terminate()
        assert self.process.wait(TIMEOUT_SECONDS) == 0, f"{self.name} exited with {self.process.returncode}"
        run("ip", "link", "delete", self.sandbox)

    def crash(self) -> None:
        """Fails like a machine: peers get no connection reset."""
        run("ip", "link", "delete", self.sandbox)
        self.process.kill()
        self.process.wait()
