"""MIT's KDC on a loopback port. Each principal has the keytab NAME.keytab."""

import os
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from checks import DEADLINE_SECONDS, run

import ports
from patience import wait_until

REALM = "EXAMPLE.COM"
MODULE = "com.sun.security.auth.module.Krb5LoginModule required"


def kadmin(command: str) -> None:
    run(f"kadmin.local {command}").required()


def module(principal: str) -> str:
    return f'{MODULE} useKeyTab=true storeKey=true keyTab="{principal.split("/")[0]}.keytab" principal="{principal}@{REALM}";'


@contextmanager
def realm() -> Iterator[None]:
    folder, address = Path.cwd(), f"127.0.0.1:{ports.free()}"
    config = folder / "krb5.conf"
    config.write_text(f"""[libdefaults]
default_realm = {REALM}
dns_lookup_kdc = false
dns_lookup_realm = false
dns_canonicalize_hostname = false
qualify_shortname = ""
rdns = false
[realms]
{REALM} = {{
  kdc = {address}
  kdc_listen = {address}
  kdc_tcp_listen = {address}
  database_name = {folder}/principals
  key_stash_file = {folder}/stash
}}
[logging]
default = FILE:{folder}/kdc.log
""")
    os.environ.update(KRB5_CONFIG=str(config), KRB5_KDC_PROFILE=str(config), KRB5CCNAME=f"FILE:{folder}/tickets", KRB5RCACHEDIR=str(folder))
    run("kdb5_util create -s -P master-secret").required()
    for principal in ("kafka/localhost", "zookeeper/localhost", "web/localhost", "admin", "ann", "App/worker"):
        kadmin(f"addprinc -randkey {principal}")
        kadmin(f"ktadd -k {principal.split('/')[0]}.keytab {principal}")
    with subprocess.Popen(["krb5kdc", "-n"], stderr=subprocess.DEVNULL) as process:
        try:
            wait_until("the KDC issues a ticket", lambda: run("kinit -kt admin.keytab admin").is_ok, DEADLINE_SECONDS)
            yield
        finally:
            process.kill()
