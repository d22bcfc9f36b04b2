"""Makes certificates with openssl, and puts them on a host as an operator of etcd would."""

from pathlib import Path

from hosts import Host
from processes import output

FOLDER = "/etc/etcd/pki"
# Only root may read the certificates of clients.
CLIENT_FOLDER = "/srv/clients"
NEW_CERTIFICATE = ["openssl", "req", "-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes", "-days", "365"]


def create_authority() -> None:
    """Writes ca.crt and ca.key into the test's folder."""
    output(*NEW_CERTIFICATE, "-subj", "/CN=ca", "-keyout", "ca.key", "-out", "ca.crt")


def install(host: Host, users: list[str]) -> None:
    """Gives a host the certificate of its member, which only the user etcd can read, and one for each of `users`."""
    host.write(f"{FOLDER}/ca.crt", Path("ca.crt").read_text())
    issue(host.file(f"{FOLDER}/member"), host.name, f"subjectAltName=IP:{host.address},IP:127.0.0.1")
    for user in users:
        issue(host.file(f"{CLIENT_FOLDER}/{user}"), user)
    host.read(f"chown -R etcd:etcd {FOLDER}; chmod -R go= {FOLDER} {CLIENT_FOLDER}")


def client_flags(user: str) -> str:
    """The flags with which a client is `user`."""
    return f"--cacert {FOLDER}/ca.crt --cert {CLIENT_FOLDER}/{user}.crt --key {CLIENT_FOLDER}/{user}.key"


def issue(stem: Path, name: str, *more_extensions: str) -> None:
    stem.parent.mkdir(exist_ok=True)
    extensions = ["basicConstraints=CA:FALSE", "extendedKeyUsage=serverAuth,clientAuth", *more_extensions]
    files = ["-CA", "ca.crt", "-CAkey", "ca.key", "-keyout", f"{stem}.key", "-out", f"{stem}.crt"]
    output(*NEW_CERTIFICATE, "-subj", f"/CN={name}", *files, *(word for one in extensions for word in ("-addext", one)))
