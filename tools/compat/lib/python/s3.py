"""An S3 server (SeaweedFS) with one bucket, behind a proxy that delays requests and answers some with 503."""

import atexit
import hashlib
import hmac
import http.client
import os
import random
import shutil
import subprocess
import tempfile
import threading
import time
from contextlib import closing
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import Any
from urllib.parse import quote, urlencode

import ports
from patience import wait_until

BUCKET = "tiered"
URL = f"s3://{BUCKET}/a prefix"
KEY, SECRET = "test", "test-secret"


class Proxy(ThreadingHTTPServer):
    request_queue_size = 256

    def __init__(self, upstream: int) -> None:
        super().__init__(("127.0.0.1", ports.free()), Forward)
        self.upstream, self.delay_max, self.refused_share, self.refused = upstream, 0.0, 0.0, 0
        # Objects with this text in their name cannot be read.
        self.unreadable: str | None = None
        threading.Thread(target=self.serve_forever, daemon=True).start()

    def handle_error(self, request: Any, client_address: Any) -> None:
        """Either end may be killed, and the other sees its connection close."""


class Forward(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    disable_nagle_algorithm = True
    server: Proxy

    def forward(self) -> None:
        body = self.rfile.read(int(self.headers.get("Content-Length", 0)))
        time.sleep(random.uniform(0, self.server.delay_max))
        if random.random() < self.server.refused_share:
            self.server.refused += 1
            return self.respond(503, [], b"<Error><Code>SlowDown</Code></Error>")
        if self.command == "GET" and self.server.unreadable and self.server.unreadable in self.path.partition("?")[0]:
            return self.respond(403, [], b"<Error><Code>AccessDenied</Code></Error>")
        upstream = http.client.HTTPConnection("127.0.0.1", self.server.upstream)
        upstream.request(self.command, self.path, body, dict(self.headers))
        response = upstream.getresponse()
        return self.respond(response.status, response.getheaders(), response.read())

    def respond(self, status: int, headers: list[tuple[str, str]], body: bytes) -> None:
        self.send_response_only(status)
        for name, value in headers:
            if name.lower() not in ("content-length", "transfer-encoding"):
                self.send_header(name, value)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    do_GET = do_PUT = do_POST = do_DELETE = forward


class S3:
    def __init__(self) -> None:
        self.folder = Path(tempfile.mkdtemp(prefix="s3.", dir=os.environ.get("BROKER_TMP")))
        self.ports = {f"{part}.port{kind}": ports.free() for part in ("master", "volume", "filer", "s3") for kind in ("", ".grpc")}
        self.proxy = Proxy(self.ports["s3.port"])
        atexit.register(shutil.rmtree, self.folder, ignore_errors=True)
        atexit.register(self.kill)
        self.start()
        wait_until("the S3 server has created the bucket", lambda: self.put(BUCKET), 120, pause=0.5)
        # A new server takes a while to store its first object.
        wait_until("the S3 server stores objects", lambda: self.put(f"{BUCKET}/probe", bytes(4096)), 120, pause=0.5)

    def start(self) -> None:
        options = [f"-dir={self.folder}", "-ip=127.0.0.1", "-s3", "-s3.port.iceberg=0", "-master.telemetry=false", "-master.volumeSizeLimitMB=256", "-volume.max=100"]
        environment = {"AWS_ACCESS_KEY_ID": KEY, "AWS_SECRET_ACCESS_KEY": SECRET, "AWS_EC2_METADATA_DISABLED": "true", "TMPDIR": str(self.folder)}
        with open(self.folder / "log", "ab") as log:
            command = [os.environ["WEED_BIN"], "server", *options, *(f"-{name}={port}" for name, port in self.ports.items())]
            self.process = subprocess.Popen(command, env=environment, cwd=self.folder, stdout=log, stderr=log)

    def request(self, method: str, path: str, body: bytes = b"", query: dict[str, str] | None = None) -> bytes | None:
        """Sends a signed request past the proxy. Returns None for a 404, and raises OSError for other failures."""
        host, now = f"127.0.0.1:{self.ports['s3.port']}", time.strftime("%Y%m%dT%H%M%SZ", time.gmtime())
        path, parameters = quote(f"/{path}"), urlencode(sorted((query or {}).items()), quote_via=quote)
        headers = {"host": host, "x-amz-content-sha256": hashlib.sha256(body).hexdigest(), "x-amz-date": now}
        names, scope = ";".join(headers), f"{now[:8]}/us-east-1/s3/aws4_request"
        canonical = "\n".join([method, path, parameters, *(f"{name}:{value}" for name, value in headers.items()), "", names, headers["x-amz-content-sha256"]])
        signature = f"AWS4{SECRET}".encode()
        for part in (*scope.split("/"), f"AWS4-HMAC-SHA256\n{now}\n{scope}\n{hashlib.sha256(canonical.encode()).hexdigest()}"):
            signature = hmac.digest(signature, part.encode(), "sha256")
        headers["authorization"] = f"AWS4-HMAC-SHA256 Credential={KEY}/{scope}, SignedHeaders={names}, Signature={signature.hex()}"
        with closing(http.client.HTTPConnection(host, timeout=30)) as connection:
            connection.request(method, f"{path}?{parameters}".rstrip("?"), body, headers)
            response = connection.getresponse()
            content = response.read()
        if response.status >= 300 and response.status != 404:
            raise OSError(f"{method} {path}: {response.status} {content!r}")
        return None if response.status == 404 else content

    def put(self, path: str, body: bytes = b"") -> bool:
        try:
            return self.request("PUT", path, body) is not None
        except OSError:
            return False

    def kill(self) -> None:
        self.process.kill()
        self.process.wait()

    def arguments(self, *settings: str, url: str = URL, secret: str = SECRET) -> list[str]:
        """For a broker."""
        credentials = self.folder / f"credentials.{secret}"
        credentials.write_text(f"AWS_ACCESS_KEY_ID={KEY}\nAWS_SECRET_ACCESS_KEY={secret}\n")
        own = [f"remote_url={url}", f"remote_endpoint=http://127.0.0.1:{self.proxy.server_port}", f"remote_credentials={credentials}"]
        return [word for setting in (*own, *settings) for word in ("--set", setting)]
