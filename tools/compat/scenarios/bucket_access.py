"""A broker uses the identities that Kubernetes platforms give a pod, and sends checksums exactly if its bucket requires them.

usage: bucket_access.py
"""

import base64
import hashlib
import os
import subprocess
import sys
import tempfile
from collections import Counter
from functools import partial
from pathlib import Path
from typing import ClassVar

from broker import Broker, Report
from restarts import brokerctl, wait_until
from s3 import KEY, S3, SECRET, Forward
from s3_faults import TOPIC, Log
from token_service import CLIENT, ROLE, TENANT, TokenService

SETTINGS = ["shards=1", "journal_file_bytes=16M", "log_retention_check_interval_ms=200"]
LOCKED = "locked"
RETENTION = ("<ObjectLockConfiguration><ObjectLockEnabled>Enabled</ObjectLockEnabled>"
             "<Rule><DefaultRetention><Mode>COMPLIANCE</Mode><Days>1</Days></DefaultRetention></Rule></ObjectLockConfiguration>")


def identities(report: Report, folder: Path) -> None:
    file = folder / "token"
    mock, sts = TokenService(file), TokenService(file, is_tls=True)
    # Whatever the broker decides, it reaches no real metadata service.
    confined = {"HOME": str(folder), "SSL_CERT_FILE": str(sts.certificate), "AWS_METADATA_ENDPOINT": mock.url, "AWS_ENDPOINT_URL_STS": sts.url, "AZURE_MSI_ENDPOINT": mock.url,
                "GCE_METADATA_HOST": mock.address, "GCE_METADATA_IP": mock.address}
    platforms = [
        ("IAM roles for service accounts", "s3", "environment", {"AWS_ROLE_ARN": ROLE, "AWS_WEB_IDENTITY_TOKEN_FILE": str(file), "AWS_STS_REGIONAL_ENDPOINTS": "regional"}),
        ("EKS Pod Identity", "s3", "environment", {"AWS_CONTAINER_CREDENTIALS_FULL_URI": f"{mock.url}/v1/credentials", "AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE": str(file)}),
        ("GKE Workload Identity", "gs", "instance", {}),
        ("AKS workload identity", "az", "environment", {"AZURE_STORAGE_ACCOUNT_NAME": "account", "AZURE_CLIENT_ID": CLIENT, "AZURE_TENANT_ID": TENANT,
                                                        "AZURE_FEDERATED_TOKEN_FILE": str(file), "AZURE_AUTHORITY_HOST": f"{sts.url}/"}),
    ]
    for number, (name, scheme, source, variables) in enumerate(platforms):
        settings = [*SETTINGS, f"remote_url={scheme}://bucket", f"remote_endpoint={mock.url}", f"remote_credentials={source}"]
        broker = Broker(*(f"--set={setting}" for setting in settings))
        broker.environment = confined | variables
        for token in (f"first-{number}", f"rotated-{number}"):
            file.write_text(token)
            if not broker.alive():
                broker.start()
            wait_until(f"{name}: the bucket sees the credential for {token}", partial(mock.has_seen, token))
        report.check(not broker.panicked(), f"{name} works with remote_credentials={source}, also after its token is rotated")
        broker.end()


class ChecksumRules(Forward):
    """Requires checksums for the locked bucket as AWS does, and rejects them for others as some S3-compatible servers do."""

    accepted: ClassVar[Counter[str]] = Counter()

    def forward(self) -> None:
        has_checksum = any(name.lower().startswith("x-amz-checksum-") for name in self.headers)
        kind = "delete" if self.path.endswith("?delete") else "read" if self.command != "PUT" else "part" if "partNumber=" in self.path else "put"
        is_locked = self.path.startswith(f"/{LOCKED}")
        if is_locked and kind != "read" and not has_checksum:
            return self.reject(400, "InvalidRequest", "Content-MD5 OR x-amz-checksum- HTTP header is required for Put Object requests with Object Lock parameters")
        if not is_locked and kind != "delete" and has_checksum:
            return self.reject(501, "NotImplemented", "Header 'x-amz-checksum-algorithm' with value 'SHA256' not implemented")
        self.accepted[kind] += 1
        return super().forward()

    def reject(self, status: int, code: str, message: str) -> None:
        self.rfile.read(int(self.headers.get("Content-Length", 0)))
        self.respond(status, [], f"<Error><Code>{code}</Code><Message>{message}</Message></Error>".encode())

    do_GET = do_PUT = do_POST = do_DELETE = forward


def create_locked_bucket(s3: S3) -> None:
    url = f"http://127.0.0.1:{s3.ports['s3.port']}/{LOCKED}"
    put = ["curl", "--fail", "--noproxy", "*", "--aws-sigv4", "aws:amz:us-east-1:s3", "--user", f"{KEY}:{SECRET}", "--header", "x-amz-content-sha256: UNSIGNED-PAYLOAD", "--request", "PUT"]
    digest = base64.b64encode(hashlib.md5(RETENTION.encode()).digest()).decode()
    subprocess.run([*put, "--header", "x-amz-bucket-object-lock-enabled: true", url], capture_output=True, check=True)
    subprocess.run([*put, "--header", f"Content-MD5: {digest}", "--header", "Content-Type: application/xml", "--data", RETENTION, f"{url}?object-lock="], capture_output=True, check=True)


def tiers(report: Report, arguments: list[str], what: str) -> None:
    ChecksumRules.accepted.clear()
    broker = Broker(*arguments)
    broker.start()
    brokerctl(broker.bootstrap, "topic", "create", TOPIC, "--partitions", "1", "--config", "remote.storage.enable=true")
    log = Log(broker)
    # More than one part, in one chunk.
    log.produce(500)
    brokerctl(broker.bootstrap, "topic", "alter", TOPIC, "--set", "local.retention.ms=0")
    wait_until("all records have left the disk", log.is_evicted)
    log.rewind()
    wait_until("the consumer has read everything", log.reads_to_end)
    log.consumer.close()
    wait_until("expired objects are deleted", lambda: broker.metric("broker_remote_deleted_objects_total") > 0)
    has_all_kinds = all(ChecksumRules.accepted[kind] for kind in ("put", "part", "delete"))
    failures = [line for line in Path(broker.log_path).read_text().splitlines() if " in the bucket: " in line]
    report.check(has_all_kinds and not failures, "; ".join([f"{what}: none of {dict(ChecksumRules.accepted)} fails", *failures[:3]]))
    broker.end()


def main() -> int:
    report = Report("bucket-access")
    with tempfile.TemporaryDirectory(dir=os.environ.get("BROKER_TMP")) as folder:
        identities(report, Path(folder))
    s3 = S3()
    s3.proxy.RequestHandlerClass = ChecksumRules
    create_locked_bucket(s3)
    settings = [*SETTINGS, "restore_point_interval_ms=1000", "restore_point_retention_ms=0", "remote_delete_delay_ms=0"]
    tiers(report, s3.arguments(*settings, url=f"s3://{LOCKED}"), "a bucket with Object Lock")
    tiers(report, s3.arguments(*settings), "a server without checksums")
    return report.close()


if __name__ == "__main__":
    sys.exit(main())
