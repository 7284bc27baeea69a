"""Encodes requests and decodes responses as dictionaries, by the tables in protocol/schema.

A field that a request does not name has its default. A field that the version lacks is left out, so one dictionary serves all versions.
"""

import io
import re
import struct
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

REPOSITORY = Path(__file__).resolve().parents[3]
FORMATS = {"bool": "?", "int8": "b", "int16": "h", "uint16": "H", "int32": "i", "int64": "q", "float64": "d", "uuid": "16s"}
ALL_VERSIONS = range(1 << 15)
NO_UUID = bytes(16)
FIELD = re.compile(r"( +)(\w+) +(\[?)(\w+)\]?(?:\?\S*)?(?: +(\d\S*))?(?: +tag (\d+))?(?: += (\S+))?")

Message = dict[str, Any]


@dataclass
class Field:
    name: str
    type: str
    is_array: bool
    is_nullable: bool
    versions: range
    tag: int | None
    default_text: str | None

    def default(self) -> Any:
        if self.default_text == "null":
            return None
        if self.default_text:
            return self.default_text == "true" if self.type == "bool" else int(self.default_text)
        if self.is_array:
            return []
        return {"string": "", "bytes": b"", "records": b"", "uuid": NO_UUID, "bool": False}.get(self.type, 0 if self.type in FORMATS else {})


@dataclass
class Layout:
    """A request or a response: its structs by name, with the message itself under the empty name."""

    flexible: range
    structs: dict[str, list[Field]] = field(default_factory=dict)


@dataclass
class Api:
    key: int
    layouts: dict[str, Layout] = field(default_factory=dict)


def parse_versions(text: str | None) -> range:
    if not text:
        return ALL_VERSIONS
    if text.endswith("+"):
        return ALL_VERSIONS[int(text[:-1]):]
    first, _, last = text.partition("-")
    return range(int(first), int(last or first) + 1)


def parse_schema(*names: str) -> dict[str, Api]:
    apis: dict[str, Api] = {}
    for line in (line for name in names for line in (REPOSITORY / "protocol/schema" / name).read_text().partition("\nmodule ")[0].splitlines()):
        line = line.partition("#")[0]
        match line.split():
            case ["api", name, key, *_] if line[0] != " ":
                api = apis[name] = Api(int(key))
            case [("request" | "response") as direction, _, *flexible] if line[0] != " ":
                layout = api.layouts[direction] = Layout(parse_versions(flexible[1]) if flexible else range(0))
                parents = [""]
            case ["struct", name]:
                parents = [name]
            case _ if found := FIELD.match(line):
                indent, name, bracket, kind, versions, tag, default = found.groups()
                parents[len(indent) // 2:] = [kind]
                member = Field(name, kind, bool(bracket), "?" in found[0], parse_versions(versions), int(tag) if tag else None, default)
                layout.structs.setdefault(parents[-2], []).append(member)
    return apis


APIS = parse_schema("core.txt", "groups.txt", "admin.txt", "transactions.txt", "security.txt", "telemetry.txt", "share.txt", "streams.txt")
ERROR_NAMES = {int(code): name for name, code in re.findall(r"(?m)^\s*([A-Z_]+) = (-?\d+)", (REPOSITORY / "protocol/records/src/error.rs").read_text())}


def unsigned_varint(value: int) -> bytes:
    return bytes([value]) if value < 0x80 else bytes([value & 0x7F | 0x80]) + unsigned_varint(value >> 7)


class Encoder:
    def __init__(self, layout: Layout, version: int) -> None:
        self.structs, self.version, self.is_flexible = layout.structs, version, version in layout.flexible

    def struct(self, name: str, message: Message) -> bytes:
        if unknown := message.keys() - {member.name for member in self.structs[name]}:
            raise KeyError(f"unknown fields: {sorted(unknown)}")
        members = [member for member in self.structs[name] if self.version in member.versions]
        body = b"".join(self.field(member, message.get(member.name, member.default())) for member in members if member.tag is None)
        if not self.is_flexible:
            return body
        tagged = [(member.tag, self.field(member, message[member.name])) for member in members if member.tag is not None and member.name in message]
        return body + unsigned_varint(len(tagged)) + b"".join(unsigned_varint(tag) + unsigned_varint(len(data)) + data for tag, data in tagged)

    def field(self, member: Field, value: Any) -> bytes:
        if member.is_array:
            return self.length(value, "i") + b"".join(self.value(member.type, element) for element in value or [])
        if member.is_nullable and member.type in self.structs:
            return b"\xff" if value is None else b"\x01" + self.struct(member.type, value)
        return self.value(member.type, value)

    def value(self, kind: str, value: Any) -> bytes:
        if kind in FORMATS:
            return struct.pack(">" + FORMATS[kind], value)
        if kind in self.structs:
            return self.struct(kind, value)
        data = value.encode() if isinstance(value, str) else value
        return self.length(data, "h" if kind == "string" else "i") + (data or b"")

    def length(self, value: Any, classic_format: str) -> bytes:
        length = -1 if value is None else len(value)
        return unsigned_varint(length + 1) if self.is_flexible else struct.pack(">" + classic_format, length)


class Decoder:
    """Gives error codes by name."""

    def __init__(self, layout: Layout, version: int, data: bytes) -> None:
        self.structs, self.version, self.is_flexible, self.input = layout.structs, version, version in layout.flexible, io.BytesIO(data)

    def struct(self, name: str) -> Message:
        members = [member for member in self.structs[name] if self.version in member.versions]
        message = {member.name: self.field(member) for member in members if member.tag is None}
        tagged = {member.tag: member for member in members if member.tag is not None}
        for _ in range(self.varint() if self.is_flexible else 0):
            tag, size = self.varint(), self.varint()
            if tag in tagged:
                message[tagged[tag].name] = self.field(tagged[tag])
            else:
                message[f"tag_{tag}"] = self.input.read(size)
        return message

    def field(self, member: Field) -> Any:
        if member.is_array:
            length = self.length("i")
            return None if length < 0 else [self.value(member.type) for _ in range(length)]
        if member.is_nullable and member.type in self.structs and self.number("b") < 0:
            return None
        value = self.value(member.type)
        return ERROR_NAMES.get(value, f"ERROR_{value}") if member.name.endswith("error_code") else value

    def value(self, kind: str) -> Any:
        if kind in FORMATS:
            return self.number(FORMATS[kind])
        if kind in self.structs:
            return self.struct(kind)
        length = self.length("h" if kind == "string" else "i")
        if length < 0:
            return None
        data = self.input.read(length)
        return data.decode() if kind == "string" else data

    def length(self, classic_format: str) -> int:
        return self.varint() - 1 if self.is_flexible else self.number(classic_format)

    def number(self, code: str) -> Any:
        return struct.unpack(">" + code, self.input.read(struct.calcsize(code)))[0]

    def varint(self) -> int:
        byte = self.number("B")
        return byte if byte < 0x80 else byte & 0x7F | self.varint() << 7


def encode_request(api: str, version: int, correlation_id: int, client_id: str, body: Message) -> bytes:
    encoder = Encoder(APIS[api].layouts["request"], version)
    header = struct.pack(">hhih", APIS[api].key, version, correlation_id, len(client_id)) + client_id.encode() + (b"\0" if encoder.is_flexible else b"")
    frame = header + encoder.struct("", body)
    return struct.pack(">i", len(frame)) + frame


def decode_response(api: str, version: int, correlation_id: int, frame: bytes) -> Message:
    decoder = Decoder(APIS[api].layouts["response"], version, frame)
    if decoder.number("i") != correlation_id or (decoder.is_flexible and api != "ApiVersions" and decoder.varint()):
        raise ValueError(f"unexpected header in a {api} response")
    message = decoder.struct("")
    if decoder.input.read():
        raise ValueError(f"trailing bytes in a {api} v{version} response")
    return message
