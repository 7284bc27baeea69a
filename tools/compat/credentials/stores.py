"""The formats of keystores and truststores, in the broker and in brokerctl."""

from pathlib import Path

from checks import accepted, rejected, report
from clients import bench, both_accepted, brokerctl
from pki import PASSWORD, TRUST, concatenate, issue, keystore, keytool, openssl, text_of
from servers import Server, of_listener

Forms = dict[str, dict[str, object]]


def store(file: str, kind: str = "keystore") -> dict[str, object]:
    return {f"ssl.{kind}.type": "JKS", f"ssl.{kind}.location": file, f"ssl.{kind}.password": PASSWORD}


def pkcs12(name: str, options: str = "") -> dict[str, object]:
    openssl(f"pkcs12 -export -in leaf.pem -name leaf -passout pass:{PASSWORD} -out {name}.p12 {options}")
    return store(f"{name}.p12")


def converted(kind: str, key_password: str) -> dict[str, object]:
    keytool(f"-importkeystore -srckeystore modern.p12 -srcstorepass {PASSWORD} -srcalias leaf "
            f"-destkeystore leaf.{kind} -deststoretype {kind} -deststorepass {PASSWORD} -destkeypass {key_password}")
    return store(f"leaf.{kind}") | {"ssl.key.password": key_password}


def encrypted(name: str, command: str) -> dict[str, object]:
    openssl(f"{command} -in leaf.key -passout pass:{PASSWORD} -out {name}.key")
    concatenate(f"{name}.pem", f"{name}.key", "leaf.crt", "intermediate.crt")
    return keystore(name) | {"ssl.key.password": PASSWORD}


def java_forms() -> Forms:
    forms: Forms = {
        "pkcs12": pkcs12("modern"),
        "pkcs12rc2": pkcs12("legacy", "-legacy"),
        "pkcs12nomac": pkcs12("nomac", "-nomac"),
        "jks": converted("jks", "key-secret"),
        "keytool": converted("pkcs12", PASSWORD),
        "pem3des": encrypted("3des", "pkcs8 -topk8 -v1 PBE-SHA1-3DES"),
        "inline": {"ssl.keystore.type": "PEM", "ssl.keystore.key": text_of("broker.key"),
                   "ssl.keystore.certificate.chain": text_of("broker.crt")},
    }
    # The JDK encodes these keys differently from OpenSSL.
    for name, algorithm in {"p256": "EC -groupname secp256r1", "p521": "EC -groupname secp521r1", "ed25519": "Ed25519"}.items():
        keytool(f"-genkeypair -keyalg {algorithm} -dname CN=localhost -keystore {name}.p12 -storepass {PASSWORD}")
        openssl(f"pkcs12 -in {name}.p12 -passin pass:{PASSWORD} -nokeys -out {name}.crt")
        forms[name] = store(f"{name}.p12")
    return forms


def further_forms() -> Forms:
    concatenate("unordered.pem", "ca.crt", "intermediate.crt", "leaf.key", "leaf.crt")
    Path("unordered.pem").chmod(0o644)
    return {
        "unordered": keystore("unordered"),
        "pbes2aes": encrypted("aes", "pkcs8 -topk8 -v2 aes256"),
        "pbes2sha1": encrypted("sha1", "pkcs8 -topk8 -v2 aes128 -v2prf hmacWithSHA1"),
        # The default of `openssl req -newkey`.
        "pbes2des3": encrypted("des3", "pkcs8 -topk8 -v2 des3"),
    }


def invalid_stores(forms: Forms) -> None:
    issue("short", extensions="host", key="rsa:1024")
    concatenate("mismatch.pem", "broker.key", "leaf.crt")
    whole = Path("leaf.jks").read_bytes()
    Path("truncated.jks").write_bytes(whole[:500])
    chain_length = whole.index(b"\0\x05X.509") - 4
    Path("corrupt.jks").write_bytes(whole[:chain_length] + b"\xff" + whole[chain_length + 1:])
    for what, settings, reason in [
        ("a wrong JKS password", forms["jks"] | {"ssl.keystore.password": "wrong"}, "password is wrong"),
        ("a wrong JKS key password", forms["jks"] | {"ssl.key.password": "wrong"}, "ssl.key.password"),
        ("a wrong PKCS#12 password", forms["pkcs12"] | {"ssl.keystore.password": "wrong"}, "password is wrong"),
        ("a wrong PEM key password", forms["pem3des"] | {"ssl.key.password": "wrong"}, "ssl.key.password"),
        ("a truncated store", store("truncated.jks"), "corrupt"),
        ("a corrupt truststore without a password", keystore("broker") | {"ssl.truststore.location": "corrupt.jks"}, "corrupt.jks"),
        ("JCEKS", converted("jceks", PASSWORD), "keytool -importkeystore"),
        ("OpenSSL's legacy encryption", encrypted("dek", "rsa -traditional -aes128"), "openssl pkcs8"),
        ("a short RSA key", keystore("short"), "2048"),
        ("another certificate's key", keystore("mismatch"), "does not belong"),
    ]:
        rejected(what, Server({"tls": "SSL"}, TRUST | {"ssl.client.auth": "required"} | settings).check(), reason)


def main() -> None:
    issue("intermediate", extensions="authority")
    issue("leaf", "intermediate", "host", key="rsa:2048")
    common = java_forms()
    forms = common | further_forms()
    invalid_stores(forms)
    valid = [name for name, form in forms.items() if accepted(f"--check reads {name}", Server({"tls": "SSL"}, form).check())]
    trust = TRUST | {"ssl.truststore.location": concatenate("trusted.crt", "ca.crt", "p256.crt", "p521.crt", "ed25519.crt")}
    settings = trust | {"ssl.client.auth": "required"}
    for name in valid:
        settings |= of_listener(name, forms[name])
    server = Server(dict.fromkeys(valid, "SSL"), settings).start()
    for name in valid:
        client = server.client(name) | trust | forms[name]
        if name in common:
            both_accepted(f"{name} on both sides", client)
        else:
            accepted(f"{name} on both sides (brokerctl)", brokerctl(client))
    output = server.process.log.read_text() + server.check("--print-config").required()
    output += brokerctl(server.client(), "config get broker 1 --all").required()
    secrets = (PASSWORD, "key-secret", text_of("broker.key").splitlines()[3])
    report.check(not any(secret in output for secret in secrets), "the log, --print-config and DescribeConfigs reveal no secret")
    client = server.client("jks") | forms["jks"]
    for kind in ("jks", "pkcs12"):
        keytool(f"-importcert -file ca.crt -keystore trust.{kind} -storetype {kind} -storepass {PASSWORD}")
        both_accepted(f"a {kind} truststore", client | store(f"trust.{kind}", "truststore"))
    both_accepted("a JKS truststore without its password", client | {"ssl.truststore.type": "JKS", "ssl.truststore.location": "trust.jks"})
    accepted("bench reads JKS stores", bench(client | store("trust.jks", "truststore")))
    del client["ssl.truststore.location"]
    both_accepted("an inline truststore", client | {"ssl.truststore.certificates": text_of("ca.crt")})
