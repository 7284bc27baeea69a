"""A prefix of the S3 server's bucket, as an operator's tools see it. Object names are relative to the prefix."""

from xml.etree import ElementTree

from s3 import BUCKET, S3, SECRET

# Small brokers that tier at once, and delete whatever they may without delay.
SETTINGS = {"shards": 1, "journal_file_bytes": "4MiB", "low_space_bytes": "1MiB", "offsets_topic_num_partitions": 1, "transaction_state_log_num_partitions": 1,
            "log_retention_check_interval_ms": 200, "log_cleaner_backoff_ms": 200, "remote_delete_delay_ms": 0, "remote_quarantine_ms": 0,
            "restore_point_interval_ms": 500, "restore_point_retention_ms": 0, "zookeeper_listen": "off"}


class Bucket:
    def __init__(self, s3: S3, prefix: str) -> None:
        self.s3, self.prefix, self.url = s3, prefix, f"s3://{BUCKET}/{prefix}"

    def arguments(self, secret: str = SECRET, /, **settings: object) -> list[str]:
        """For a broker."""
        return self.s3.arguments(*(f"{name}={value}" for name, value in (SETTINGS | settings).items()), url=self.url, secret=secret)

    def names(self, directory: str = "") -> set[str]:
        listing = ElementTree.fromstring(self.s3.request("GET", BUCKET, query={"list-type": "2", "prefix": f"{self.prefix}/{directory}"}) or b"")
        if listing.findtext("{*}IsTruncated") == "true":
            raise RuntimeError(f"{self.url}/{directory} has more objects than one listing returns")
        return {(key.text or "").removeprefix(f"{self.prefix}/") for key in listing.iterfind("{*}Contents/{*}Key")}

    def get(self, name: str) -> bytes | None:
        return self.s3.request("GET", f"{BUCKET}/{self.prefix}/{name}")

    def put(self, name: str, content: bytes) -> None:
        self.s3.request("PUT", f"{BUCKET}/{self.prefix}/{name}", content)

    def delete(self, name: str) -> None:
        self.s3.request("DELETE", f"{BUCKET}/{self.prefix}/{name}")

    def containing(self, directory: str, text: str) -> list[str]:
        return [name for name in sorted(self.names(directory)) if text.encode() in (self.get(name) or b"")]

    def flip_bit(self, name: str, text: str) -> None:
        """Corrupts this text in an object."""
        content = bytearray(self.get(name) or b"")
        content[content.index(text.encode())] ^= 1
        self.put(name, bytes(content))

    def copy_new_to(self, other: "Bucket") -> None:
        """Like `aws s3 sync` without `--delete`."""
        for name in sorted(self.names() - other.names()):
            if (content := self.get(name)) is not None:
                other.put(name, content)
