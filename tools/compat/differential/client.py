"""One connection to a broker, with an optional SCRAM-SHA-256 login."""

import hashlib
import hmac
import secrets
import socket
from base64 import b64decode, b64encode
from dataclasses import dataclass

import codec
from codec import Message

TIMEOUT_SECONDS = 90
# All users have this credential.
SALT, ITERATIONS = b"differential-salt", 4096
SALTED_PASSWORD = hashlib.pbkdf2_hmac("sha256", b"password", SALT, ITERATIONS)
# Stands for the response of a broker that closes the connection.
DISCONNECTED = "DISCONNECTED"


@dataclass
class Request:
    api: str
    version: int
    body: Message


class Connection:
    def __init__(self, port: int, client_id: str, user: str | None) -> None:
        self.socket = socket.create_connection(("127.0.0.1", port), TIMEOUT_SECONDS)
        self.input = self.socket.makefile("rb")
        self.client_id, self.correlation_id = client_id, 0
        if user:
            self.log_in(user)

    def close(self) -> None:
        self.input.close()
        self.socket.close()

    def send(self, request: Request) -> None:
        self.correlation_id += 1
        self.socket.sendall(codec.encode_request(request.api, request.version, self.correlation_id, self.client_id, request.body))

    def receive(self, request: Request) -> Message:
        try:
            size = self.input.read(4)
        except ConnectionResetError:
            size = b""
        if not size:
            return {"error_code": DISCONNECTED}
        return codec.decode_response(request.api, request.version, self.correlation_id, self.input.read(int.from_bytes(size)))

    def log_in(self, user: str) -> None:
        self.login_step(Request("SaslHandshake", 1, {"mechanism": "SCRAM-SHA-256"}))
        first = f"n={user},r={secrets.token_hex(16)}"
        challenge = self.login_step(Request("SaslAuthenticate", 2, {"auth_bytes": f"n,,{first}".encode()}))["auth_bytes"].decode()
        attributes = dict(part.split("=", 1) for part in challenge.split(","))
        if b64decode(attributes["s"]) != SALT:
            raise RuntimeError(f"user {user} does not exist")
        final = f"c=biws,r={attributes['r']}"
        key = hmac.digest(SALTED_PASSWORD, b"Client Key", "sha256")
        signature = hmac.digest(hashlib.sha256(key).digest(), f"{first},{challenge},{final}".encode(), "sha256")
        proof = b64encode(bytes(a ^ b for a, b in zip(key, signature, strict=True)))
        self.login_step(Request("SaslAuthenticate", 2, {"auth_bytes": f"{final},p=".encode() + proof}))

    def login_step(self, request: Request) -> Message:
        self.send(request)
        response = self.receive(request)
        if response["error_code"] != "NONE":
            raise RuntimeError(f"login failed: {response}")
        return response
