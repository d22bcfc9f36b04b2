"""Certificates written field by field, so that they may break any rule. openssl makes the keys and the signatures."""

import base64
import dataclasses
import pathlib
import subprocess

# The options of `openssl genpkey` for each type of key.
KEY_TYPES = {
    **{curve: f"-algorithm EC -pkeyopt ec_paramgen_curve:{curve}" for curve in ("P-224", "P-256", "P-384", "P-521", "secp256k1")},
    **{f"RSA-{bits}": f"-algorithm RSA -pkeyopt rsa_keygen_bits:{bits}" for bits in (768, 1024, 2048, 3072)},
    "Ed25519": "-algorithm ED25519",
    "Ed448": "-algorithm ED448",
}
# For each hash: the last numbers of its identifiers with RSA, with ECDSA and alone, and its length.
HASHES = {
    "sha1": ("5", "1", "", 20),
    "sha224": ("14", "3.1", "4", 28),
    "sha256": ("11", "3.2", "1", 32),
    "sha384": ("12", "3.3", "2", 48),
    "sha512": ("13", "3.4", "3", 64),
}
NULL = b"\x05\x00"
TRUE = b"\x01\x01\xff"


def element(tag: int, *contents: bytes) -> bytes:
    """An element in DER."""
    body = b"".join(contents)
    digits = len(body).to_bytes(4, "big").lstrip(b"\0")
    return bytes([tag, len(body)] if len(body) < 128 else [tag, 128 + len(digits), *digits]) + body


def sequence(*contents: bytes) -> bytes:
    """A sequence of elements."""
    return element(0x30, *contents)


def integer(number: int, tag: int = 2) -> bytes:
    """An integer, under another tag if one is given."""
    return element(tag, number.to_bytes(number.bit_length() // 8 + 1, "big", signed=True))


def oid(dotted: str) -> bytes:
    """An object identifier."""
    first, second, *rest = map(int, dotted.split("."))
    encoded = []
    for arc in (first * 40 + second, *rest):
        shifts = range((max(arc.bit_length(), 1) - 1) // 7 * 7, -1, -7)
        encoded += [arc >> shift & 127 | (128 if shift else 0) for shift in shifts]
    return element(6, bytes(encoded))


def pem(certificates: list[bytes]) -> str:
    """Certificates in PEM."""
    blocks = (base64.encodebytes(der).decode() for der in certificates)
    return "".join(f"-----BEGIN CERTIFICATE-----\n{block}-----END CERTIFICATE-----\n" for block in blocks)


def openssl(*arguments: object, data: bytes = b"") -> bytes:
    """The output of openssl."""
    return subprocess.run(["openssl", *map(str, arguments)], input=data, capture_output=True, check=True).stdout


@dataclasses.dataclass
class Draft:
    """A certificate that is not signed yet."""

    name: str
    key_type: str = "P-256"
    # Drafts with the same type and number have the same key.
    key_number: int = 0
    version: int = 3
    serial: int = 1
    name_tag: int = 0x0C
    validity: tuple[bytes, bytes] = (b"200101000000Z", b"90000101000000Z")
    # The hash of the issuer's signature, and its padding if the issuer has an RSA key.
    hash: str = "sha256"
    is_pss: bool = False
    is_forged: bool = False
    # Identifier, criticality and value.
    extensions: list[tuple[str, bool, bytes]] = dataclasses.field(default_factory=list)

    def set(self, identifier: str, value: bytes | None, critical: bool = False) -> None:
        """Replaces an extension, or removes it."""
        self.extensions = [other for other in self.extensions if other[0] != identifier]
        if value is not None:
            self.extensions.append((identifier, critical, value))

    def subject(self) -> bytes:
        """The distinguished name."""
        text = self.name.encode("utf-16-be" if self.name_tag == 0x1E else "ascii")
        return sequence(element(0x31, sequence(oid("2.5.4.3"), element(self.name_tag, text))))


class Signer:
    """Signs drafts. Keys are made at their first use, and stay in a folder."""

    def __init__(self, folder: pathlib.Path) -> None:
        self.folder = folder

    def key(self, draft: Draft) -> pathlib.Path:
        """The file with the private key. The public one is beside it."""
        path = self.folder / f"{draft.key_type}-{draft.key_number}.key"
        if not path.exists():
            openssl("genpkey", *KEY_TYPES[draft.key_type].split(), "-out", path)
            openssl("pkey", "-in", path, "-pubout", "-outform", "DER", "-out", path.with_suffix(".pub"))
        return path

    def sign(self, draft: Draft, issuer: Draft) -> bytes:
        """The certificate in DER. Extensions are written whatever the version is."""
        algorithm, options = signature_algorithm(draft, issuer)
        extensions = [sequence(oid(name), TRUE * critical, element(4, value)) for name, critical, value in draft.extensions]
        signed = sequence(
            element(0xA0, integer(draft.version - 1)) if draft.version > 1 else b"",
            integer(draft.serial),
            algorithm,
            issuer.subject(),
            sequence(*(element(0x18 if len(time) == 15 else 0x17, time) for time in draft.validity)),
            draft.subject(),
            self.key(draft).with_suffix(".pub").read_bytes(),
            element(0xA3, sequence(*extensions)) if extensions else b"",
        )
        # Ed25519 cannot be signed from a pipe.
        message = self.folder / "message"
        message.write_bytes(signed + b"!" * draft.is_forged)
        signature = openssl("pkeyutl", "-sign", "-rawin", "-in", message, "-inkey", self.key(issuer), *options)
        return sequence(signed, algorithm, element(3, b"\0", signature))


def signature_algorithm(draft: Draft, issuer: Draft) -> tuple[bytes, list[str]]:
    """The identifier of the signature's algorithm, and openssl's options for it."""
    if issuer.key_type.startswith("Ed"):
        return sequence(oid("1.3.101.112" if issuer.key_type == "Ed25519" else "1.3.101.113")), []
    with_rsa, with_ecdsa, alone, length = HASHES[draft.hash]
    options = ["-digest", draft.hash]
    if not issuer.key_type.startswith("RSA"):
        return sequence(oid(f"1.2.840.10045.4.{with_ecdsa}")), options
    # The key is too short for the padding of PSS.
    if not draft.is_pss or not alone or issuer.key_type in ("RSA-768", "RSA-1024"):
        return sequence(oid(f"1.2.840.113549.1.1.{with_rsa}"), NULL), options
    digest = sequence(oid(f"2.16.840.1.101.3.4.2.{alone}"), NULL)
    mask = sequence(oid("1.2.840.113549.1.1.8"), digest)
    parameters = sequence(element(0xA0, digest), element(0xA1, mask), element(0xA2, integer(length)))
    options += ["-pkeyopt", "rsa_padding_mode:pss", "-pkeyopt", "rsa_pss_saltlen:digest"]
    return sequence(oid("1.2.840.113549.1.1.10"), parameters), options
