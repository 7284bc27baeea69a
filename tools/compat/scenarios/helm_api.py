"""A real Kubernetes API server without controllers or nodes, and releases of the chart on it."""

import base64
import json
import os
import secrets
import ssl
import subprocess
from http.client import HTTPSConnection
from pathlib import Path
from typing import Any

from patience import wait_until

Json = dict[str, Any]
CHART = Path(__file__).resolve().parents[2] / "packaging/helm/broker"
TIMEOUT_SECONDS = 120
PORT = 6443


class Failed(Exception):
    """A command or an API request has failed."""


def run(*command: str | Path, text: str = "", env: dict[str, str] | None = None) -> str:
    done = subprocess.run(command, input=text, env=env, capture_output=True, text=True, timeout=TIMEOUT_SECONDS, check=False)
    if done.returncode != 0:
        raise Failed(f"exit code {done.returncode}: {done.stdout}{done.stderr}")
    return done.stdout


def self_signed(stem: Path, names: list[str]) -> tuple[Path, Path]:
    """Returns the files of a new certificate and its key."""
    certificate, key = stem.with_suffix(".crt"), stem.with_suffix(".key")
    run("openssl", "req", "-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes", "-subj", "/CN=test",
        "-addext", f"subjectAltName={','.join(names)}", "-out", certificate, "-keyout", key)
    return certificate, key


class ApiServer:
    """etcd and kube-apiserver on loopback. They end with the scenario's PID namespace."""

    def __init__(self, folder: Path, advertised: str) -> None:
        certificate, key = self_signed(folder / "api", ["IP:127.0.0.1"])
        self.token = secrets.token_hex()
        self.tls = ssl.create_default_context(cafile=certificate)
        self.helm_env = {"PATH": os.environ["PATH"], "HOME": str(folder), "HELM_KUBEAPISERVER": f"https://127.0.0.1:{PORT}",
                         "HELM_KUBETOKEN": self.token, "HELM_KUBECAFILE": str(certificate)}
        (folder / "tokens").write_text(f"{self.token},test,test,system:masters\n")
        etcd = ["etcd", f"--data-dir={folder}/etcd"]
        server = ["kube-apiserver", "--etcd-servers=http://127.0.0.1:2379", "--bind-address=127.0.0.1", f"--secure-port={PORT}",
                  f"--advertise-address={advertised}", f"--tls-cert-file={certificate}", f"--tls-private-key-file={key}",
                  f"--token-auth-file={folder}/tokens", "--service-cluster-ip-range=10.96.0.0/24", "--service-account-issuer=test",
                  f"--service-account-key-file={certificate}", f"--service-account-signing-key-file={key}"]
        for command in [etcd, server]:
            with (folder / f"{command[0]}.log").open("wb") as log:
                subprocess.Popen(command, stdout=log, stderr=log)
        wait_until("the API server is ready", self.is_ready, TIMEOUT_SECONDS)

    def is_ready(self) -> bool:
        try:
            return self.request("/readyz") == b"ok"
        except (OSError, Failed):
            return False

    def request(self, path: str, body: str | None = None) -> bytes:
        connection = HTTPSConnection("127.0.0.1", PORT, context=self.tls, timeout=TIMEOUT_SECONDS)
        connection.request("POST" if body else "GET", path, body, {"Authorization": f"Bearer {self.token}", "Content-Type": "application/yaml"})
        response = connection.getresponse()
        if response.status >= 300:
            raise Failed(f"{path}: {response.read().decode()}")
        return response.read()

    def create(self, path: str, body: Json | str, dry_run: bool = False) -> Json:
        query = "?fieldValidation=Strict" + ("&dryRun=All" if dry_run else "")
        return json.loads(self.request(path + query, body if isinstance(body, str) else json.dumps(body)))

    def define_pod_monitors(self) -> None:
        """Stands in for the Prometheus Operator's definition, without its schema."""
        group = "monitoring.coreos.com"
        schema = {"openAPIV3Schema": {"type": "object", "x-kubernetes-preserve-unknown-fields": True}}
        spec = {"group": group, "scope": "Namespaced", "names": {"plural": "podmonitors", "kind": "PodMonitor"},
                "versions": [{"name": "v1", "served": True, "storage": True, "schema": schema}]}
        self.create("/apis/apiextensions.k8s.io/v1/customresourcedefinitions", {"metadata": {"name": f"podmonitors.{group}"}, "spec": spec})
        wait_until("PodMonitors are served", lambda: group.encode() in self.request("/apis"), TIMEOUT_SECONDS)


class Release:
    """The release `broker`, in a new namespace that enforces the restricted Pod Security level."""

    def __init__(self, api: ApiServer, namespace: str) -> None:
        self.api, self.namespace = api, namespace
        api.create("/api/v1/namespaces", {"metadata": {"name": namespace, "labels": {"pod-security.kubernetes.io/enforce": "restricted"}}})
        api.create(self.path("serviceaccounts"), {"metadata": {"name": "default"}})

    def path(self, resource: str, group: str = "") -> str:
        return f"/{f'apis/{group}' if group else 'api'}/v1/namespaces/{self.namespace}/{resource}"

    def get(self, resource: str, group: str = "") -> Json:
        return json.loads(self.api.request(self.path(resource, group)))

    def helm(self, *arguments: str | Path, text: str = "") -> str:
        return run("helm", f"--namespace={self.namespace}", *arguments, text=text, env=self.api.helm_env)

    def apply(self, values: Json) -> None:
        """Installs or upgrades. No controller would run the hook: see `hook_template`."""
        self.helm("upgrade", "--install", "--no-hooks", "--values=-", "broker", CHART, text=json.dumps({"image": {"repository": "broker"}} | values))

    def secret(self, name: str) -> dict[str, str]:
        return {key: base64.b64decode(value).decode() for key, value in self.get(f"secrets/{name}")["data"].items()}

    def create_secret(self, name: str, data: dict[str, str]) -> None:
        self.api.create(self.path("secrets"), {"metadata": {"name": name}, "stringData": data})

    def hook_template(self) -> Json:
        return self.api.create(self.path("jobs", "batch"), self.helm("get", "hooks", "broker"), dry_run=True)["spec"]["template"]

    def broker_template(self) -> Json:
        """The pod template, with the fields that the StatefulSet controller adds."""
        spec = self.get("statefulsets/broker", "apps")["spec"]
        pod = spec["template"]["spec"]
        pod["subdomain"] = spec["serviceName"]
        for claim in spec["volumeClaimTemplates"]:
            name = claim["metadata"]["name"]
            pod["volumes"].append({"name": name, "persistentVolumeClaim": {"claimName": name}})
        return spec["template"]

    def admit(self, name: str, template: Json) -> Json:
        """Returns the pod after validation, defaulting and admission."""
        return self.api.create(self.path("pods"), {"metadata": template["metadata"] | {"name": name}, "spec": template["spec"]}, dry_run=True)
