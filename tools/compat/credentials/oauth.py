"""The client credentials grant, against a mock identity provider, and unsecured tokens."""

import base64
import hmac
import json
import ssl
import threading
import time
from http.server import BaseHTTPRequestHandler, HTTPServer
from pathlib import Path
from urllib.parse import parse_qs

from checks import accepted, rejected
from clients import bench, both_accepted, brokerctl, java, probe
from pki import issue, keystore
from servers import AUTHORIZER, Server, running

KEY = b"k" * 32
MODULE = "org.apache.kafka.common.security.oauthbearer.OAuthBearerLoginModule required"
URL = "sasl.oauthbearer.token.endpoint.url"


def encoded(content: bytes) -> str:
    return base64.urlsafe_b64encode(content).decode().rstrip("=")


def token(lifetime_seconds: int) -> str:
    now = int(time.time())
    claims = {"sub": "admin", "iss": "mock", "aud": "kafka", "iat": now - 7200, "exp": now + lifetime_seconds}
    signed = ".".join(encoded(json.dumps(part).encode()) for part in ({"alg": "HS256", "kid": "one"}, claims))
    return f"{signed}.{encoded(hmac.digest(KEY, signed.encode(), 'sha256'))}"


class Provider(BaseHTTPRequestHandler):
    def do_POST(self) -> None:
        form = parse_qs(self.rfile.read(int(self.headers["Content-Length"])).decode())
        status, body = 200, {"/token": {"access_token": token(36_000)}, "/expired": {"access_token": token(-3600)}}.get(self.path, {})
        if self.headers["Authorization"] != "Basic " + base64.b64encode(b"tool:tool-secret").decode():
            status, body = 401, {"error": "invalid_client"}
        elif form != {"grant_type": ["client_credentials"], "scope": ["read write"]}:
            status, body = 400, {"error": "invalid_scope"}
        content = json.dumps(body).encode()
        self.send_response(status)
        self.send_header("Content-Length", str(len(content)))
        self.end_headers()
        self.wfile.write(content)

    def log_message(self, *_: object) -> None:
        pass


def provider(certificate: str) -> str:
    server = running.enter_context(HTTPServer(("127.0.0.1", 0), Provider))
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(f"{certificate}.pem")
    server.socket = context.wrap_socket(server.socket, server_side=True)
    threading.Thread(target=server.serve_forever, daemon=True).start()
    running.callback(server.shutdown)
    return f"https://localhost:{server.server_port}"


def grant(url: str, secret: str = "tool-secret", scope: str = "read write", trusted: str = "ca.crt") -> dict[str, str]:
    options = f'clientId="tool" clientSecret="{secret}" scope="{scope}" ssl.truststore.type="PEM" ssl.truststore.location="{trusted}"'
    return {URL: url, "sasl.jaas.config": f"{MODULE} {options};"}


def unsecured() -> None:
    """Only Kafka accepts them."""
    validator = f'{MODULE} unsecuredLoginStringClaim_sub="kafka" unsecuredValidatorRequiredScope="write";'
    settings = {"sasl.enabled.mechanisms": "OAUTHBEARER", "listener.name.plain.oauthbearer.sasl.jaas.config": validator}
    kafka = Server({"plain": "SASL_PLAINTEXT"}, AUTHORIZER | settings, is_kafka=True).start()
    brokerctl(kafka.client(), "topic create orders").required()
    options = 'unsecuredLoginStringClaim_sub="admin" unsecuredLoginListClaim_scope="|read|write" unsecuredLoginNumberClaim_n="1"'
    both_accepted("an unsecured token", kafka.client("plain") | {"sasl.mechanism": "OAUTHBEARER", "sasl.jaas.config": f"{MODULE} {options};"}, "orders")


def main() -> None:
    Path("keys.json").write_text(json.dumps({"keys": [{"kty": "oct", "kid": "one", "k": encoded(KEY)}]}))
    Path("token").write_text(token(36_000))
    issue("self-signed", "self-signed", "authority", "/CN=localhost")
    server = Server({"tls": "SASL_SSL"}, keystore("broker") | AUTHORIZER | {
        "sasl.enabled.mechanisms": "OAUTHBEARER",
        "sasl.oauthbearer.jwks.endpoint.url": Path("keys.json").absolute().as_uri(),
        "sasl.oauthbearer.expected.issuer": "mock",
        "sasl.oauthbearer.expected.audience": "kafka",
    }).start()
    brokerctl(server.client(), "topic create orders").required()
    client = server.client("tls") | {
        "sasl.mechanism": "OAUTHBEARER",
        "sasl.login.callback.handler.class": "org.apache.kafka.common.security.oauthbearer.OAuthBearerLoginCallbackHandler",
    }
    base = provider("broker")
    url = f"{base}/token"
    for what, settings in {
        "credentials in the login module": grant(url),
        "a setting that overrides the module": grant(url, "wrong") | {"sasl.oauthbearer.client.credentials.client.secret": "tool-secret"},
        "a self-signed provider in the truststore": grant(f"{provider('self-signed')}/token", trusted="self-signed.crt"),
        "a token file": {URL: Path("token").absolute().as_uri(), "sasl.jaas.config": f"{MODULE};"},
    }.items():
        probe("property", "org.apache.kafka.sasl.oauthbearer.allowed.urls", settings[URL]).required()
        for tool in (java, brokerctl):
            accepted(f"{what} ({tool.__name__})", tool(client | settings), "orders")
    accepted("bench", bench(client | grant(url)))
    for what, settings, reason in [
        ("a wrong secret", grant(url, "wrong"), "401"),
        ("a wrong scope, with the provider's reason", grant(url, scope="other"), "invalid_scope"),
        ("an untrusted provider", grant(url, trusted="other-ca.crt"), "certificate"),
        ("a response without a token", grant(f"{base}/empty"), "access_token"),
        ("an expired token", grant(f"{base}/expired"), "authentication"),
    ]:
        rejected(what, brokerctl(client | settings), reason)
    unsecured()
