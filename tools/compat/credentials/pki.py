"""Keys and certificates. For each name there are NAME.key, NAME.crt, and NAME.pem with the key and the chain."""

from pathlib import Path

from checks import run

PASSWORD = "store-secret"
ELLIPTIC = "ec -pkeyopt ec_paramgen_curve:P-256"
TRUST: dict[str, object] = {"ssl.truststore.type": "PEM", "ssl.truststore.location": "ca.crt"}
CONFIG = """
[ca]
default_ca = issuer
[issuer]
database = index.txt
default_md = sha256
default_crl_days = 2
crlnumber = crlnumber
[authority]
basicConstraints = critical,CA:TRUE
[host]
subjectAltName = DNS:localhost,IP:127.0.0.1
"""


def openssl(arguments: str) -> str:
    return run(f"openssl {arguments}").required()


def keytool(arguments: str) -> None:
    run(f"keytool -J-XX:TieredStopAtLevel=1 -J-XX:+UseSerialGC -noprompt {arguments}").required()


def text_of(*files: str) -> str:
    return "".join(Path(file).read_text() for file in files).strip()


def concatenate(target: str, *files: str) -> str:
    Path(target).write_text(text_of(*files) + "\n")
    return target


def issue(name: str, issuer: str = "ca", extensions: str = "", subject: str = "", days: int = 2, key: str = ELLIPTIC) -> None:
    """Without extensions, the certificate has version 1."""
    openssl(f"req -new -newkey {key} -nodes -keyout {name}.key -subj '{subject or f'/CN={name}'}' -out {name}.csr")
    signer = f"-signkey {name}.key" if issuer == name else f"-CA {issuer}.crt -CAkey {issuer}.key"
    options = f"-extfile openssl.cnf -extensions {extensions}" if extensions else ""
    openssl(f"x509 -req -in {name}.csr {signer} -days {days} {options} -out {name}.crt")
    if not extensions and "Version: 1" not in openssl(f"x509 -in {name}.crt -text"):
        raise RuntimeError("this OpenSSL does not create version 1 certificates by default; use 3.0 or 3.1")
    concatenate(f"{name}.pem", f"{name}.key", *dict.fromkeys([f"{name}.crt", f"{issuer}.crt"]))


def keystore(name: str) -> dict[str, object]:
    return {"ssl.keystore.type": "PEM", "ssl.keystore.location": f"{name}.pem"}


def create() -> None:
    Path("openssl.cnf").write_text(CONFIG)
    Path("index.txt").touch()
    Path("crlnumber").write_text("01\n")
    issue("ca", extensions="authority")
    issue("broker", extensions="host", key="rsa:2048")
    issue("ann", subject="/O=Example/CN=ann")
    # Another key with the trusted CA's name, so that only the signature differs.
    issue("other-ca", "other-ca", "authority", "/CN=ca")
    issue("untrusted", "other-ca", subject="/CN=localhost")
