"""A mock of the clouds' token services, and of a bucket that notes the credentials of each request and denies it.

The credential for the identity token T is `issued-for-T`. It expires so soon that a client renews it at once.
"""

import json
import ssl
import subprocess
import threading
from datetime import UTC, datetime, timedelta
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import Any
from urllib.parse import parse_qsl, urlsplit

ROLE, CLIENT, TENANT = "arn:aws:iam::123456789012:role/broker", "client", "tenant"
LIFETIME_SECONDS = 60


class TokenService(ThreadingHTTPServer):
    def __init__(self, token_file: Path, is_tls: bool = False) -> None:
        super().__init__(("127.0.0.1", 0), Handler)
        self.token_file, self.certificate = token_file, token_file.with_name("service.crt")
        self.authorizations: list[str] = []
        self.address = f"127.0.0.1:{self.server_port}"
        self.url = f"{'https' if is_tls else 'http'}://{self.address}"
        if is_tls:
            key = self.certificate.with_suffix(".key")
            subprocess.run(["openssl", "req", "-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes", "-subj", "/CN=test", "-addext", "subjectAltName=IP:127.0.0.1",
                            "-addext", "basicConstraints=critical,CA:FALSE", "-out", self.certificate, "-keyout", key], check=True, capture_output=True)
            context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
            context.load_cert_chain(self.certificate, key)
            self.socket = context.wrap_socket(self.socket, server_side=True)
        threading.Thread(target=self.serve_forever, daemon=True).start()

    def has_seen(self, token: str) -> bool:
        return any(f"issued-for-{token}" in authorization for authorization in self.authorizations)


class Handler(BaseHTTPRequestHandler):
    server: TokenService

    def serve(self) -> None:
        url, body = urlsplit(self.path), self.rfile.read(int(self.headers.get("Content-Length", 0)))
        # The base class collapses leading slashes.
        path, fields = urlsplit(f"http://host{self.requestline.split()[1]}").path, dict(parse_qsl(url.query) + parse_qsl(body.decode(errors="replace")))
        expiration = f"{datetime.now(UTC) + timedelta(seconds=LIFETIME_SECONDS):%Y-%m-%dT%H:%M:%SZ}"
        if fields.get("Action") == "AssumeRoleWithWebIdentity" and fields.get("RoleArn") == ROLE:
            keys = f"<AccessKeyId>issued-for-{fields['WebIdentityToken']}</AccessKeyId><SecretAccessKey>s</SecretAccessKey><SessionToken>t</SessionToken>"
            result = f"<AssumeRoleWithWebIdentityResult><Credentials>{keys}<Expiration>{expiration}</Expiration></Credentials></AssumeRoleWithWebIdentityResult>"
            self.respond(200, f"<AssumeRoleWithWebIdentityResponse>{result}</AssumeRoleWithWebIdentityResponse>")
        elif path == "/v1/credentials":
            self.respond(200, json.dumps({"AccessKeyId": f"issued-for-{self.headers['Authorization']}", "SecretAccessKey": "s", "Token": "t", "Expiration": expiration}))
        elif path == "/computeMetadata/v1/instance/service-accounts/default/token":
            self.grant(self.server.token_file.read_text())
        elif path == f"/{TENANT}/oauth2/v2.0/token" and fields.get("client_id") == CLIENT:
            self.grant(fields["client_assertion"])
        else:
            self.server.authorizations.append(self.headers.get("Authorization", ""))
            self.respond(403, "<Error><Code>AccessDenied</Code></Error>")

    def grant(self, token: str) -> None:
        self.respond(200, json.dumps({"access_token": f"issued-for-{token}", "expires_in": LIFETIME_SECONDS}))

    def respond(self, status: int, text: str) -> None:
        self.send_response_only(status)
        self.send_header("Content-Length", str(len(text)))
        self.end_headers()
        self.wfile.write(text.encode())

    def log_message(self, format: str, *args: Any) -> None:
        pass

    do_GET = do_PUT = do_POST = serve
