"""Serves a directory as a read-only S3 bucket with a fixed latency. All other requests get a 503."""

import http.client
import sys
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import Any

# As much as the broker reads ahead with memory=1G.
RANGE_BYTES, RANGES_AT_ONCE = 8 << 20, 8


class SlowBucket(ThreadingHTTPServer):
    request_queue_size = 128
    latency_ms = 50

    def __init__(self, folder: Path) -> None:
        super().__init__(("127.0.0.1", 0), Ranges)
        self.folder = folder
        (folder / "credentials").write_text("AWS_ACCESS_KEY_ID=test\nAWS_SECRET_ACCESS_KEY=test\n")
        self.settings = ["remote_url=s3://bucket", f"remote_endpoint=http://127.0.0.1:{self.server_port}", f"remote_credentials={folder / 'credentials'}"]
        threading.Thread(target=self.serve_forever, daemon=True).start()

    def handle_error(self, request: Any, client_address: Any) -> None:
        """A stopping broker resets its connections."""
        if not isinstance(sys.exc_info()[1], ConnectionError):
            super().handle_error(request, client_address)

    def bare_bytes_per_second(self) -> float:
        """Reads all chunks with parallel GETs, and discards them."""
        def get(path: Path, start: int) -> int:
            connection, buffer = http.client.HTTPConnection("127.0.0.1", self.server_port), bytearray(1 << 20)
            connection.request("GET", f"/bucket/{path.relative_to(self.folder)}", headers={"Range": f"bytes={start}-{start + RANGE_BYTES - 1}"})
            response = connection.getresponse()
            return sum(iter(lambda: response.readinto(buffer), 0))

        ranges = [(path, start) for path in self.folder.glob("chunks/*/*/*/*") for start in range(0, path.stat().st_size, RANGE_BYTES)]
        begun = time.monotonic()
        with ThreadPoolExecutor(RANGES_AT_ONCE) as pool:
            return sum(pool.map(lambda one: get(*one), ranges)) / (time.monotonic() - begun)


class Ranges(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    disable_nagle_algorithm = True
    server: SlowBucket

    def do_GET(self) -> None:
        time.sleep(self.server.latency_ms / 1e3)
        if "Range" not in self.headers:
            self.wfile.write(b"HTTP/1.1 503 Slow Down\r\nContent-Length: 0\r\n\r\n")
            return
        path = self.server.folder / self.path.removeprefix("/bucket/")
        size = path.stat().st_size
        first, last = (min(int(number), size - 1) for number in self.headers["Range"].removeprefix("bytes=").split("-"))
        self.wfile.write(f'HTTP/1.1 206 Partial Content\r\nETag: "1"\r\nContent-Length: {last + 1 - first}\r\nContent-Range: bytes {first}-{last}/{size}\r\n\r\n'.encode())
        with path.open("rb") as file:
            self.connection.sendfile(file, first, last + 1 - first)
