"""Builds record batches, and summarizes those that a fetch returns."""

import gzip
import struct
import time
from functools import reduce

from codec import Message, unsigned_varint

GZIP, TRANSACTIONAL, CONTROL = 0x01, 0x10, 0x20
# Base offset, length, leader epoch, magic, CRC; then what the CRC covers: attributes, last offset delta, two timestamps, the producer, the count.
PREFIX, HEADER = struct.Struct(">qiibI"), struct.Struct(">hiqqqhii")
CRC32C_TABLE = [reduce(lambda crc, _: crc >> 1 ^ (0x82F63B78 if crc & 1 else 0), range(8), byte) for byte in range(256)]


def crc32c(data: bytes) -> int:
    return reduce(lambda crc, byte: CRC32C_TABLE[(crc ^ byte) & 0xFF] ^ crc >> 8, data, 0xFFFFFFFF) ^ 0xFFFFFFFF


def varint(value: int) -> bytes:
    return unsigned_varint(value << 1 ^ value >> 63)


def batch(producer_id: int = -1, epoch: int = -1, sequence: int = -1, *, attributes: int = 0, count: int = 1, value_bytes: int = 1) -> bytes:
    now_ms = int(time.time() * 1000)
    records = (b"\0\0" + varint(delta) + varint(-1) + varint(value_bytes) + bytes(value_bytes) + b"\0" for delta in range(count))
    covered = HEADER.pack(attributes, count - 1, now_ms, now_ms, producer_id, epoch, sequence, count)
    payload = b"".join(varint(len(record)) + record for record in records)
    covered += gzip.compress(payload) if attributes & GZIP else payload
    return PREFIX.pack(0, len(covered) + 9, -1, 2, crc32c(covered)) + covered


def summarize(data: bytes) -> list[Message]:
    """The complete batches. Kafka may cut the last one, which clients ignore."""
    batches = []
    while len(data) >= PREFIX.size + HEADER.size:
        base_offset, length, leader_epoch, _, _ = PREFIX.unpack_from(data)
        if len(data) < length + 12:
            break
        attributes, _, _, _, producer_id, epoch, sequence, count = HEADER.unpack_from(data, PREFIX.size)
        batches.append({
            "base_offset": base_offset, "leader_epoch": leader_epoch, "attributes": attributes, "producer_id": producer_id, "producer_epoch": epoch,
            "base_sequence": sequence, "count": count, "marker": data[PREFIX.size + HEADER.size:length + 12] if attributes & CONTROL else None,
        })
        data = data[length + 12:]
    return batches
