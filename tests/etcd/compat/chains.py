"""Certificate chains from a seed, for `compare-chains`.

A chain begins as a valid one. Then it gets traits, random name constraints, random policies or a wildcard.
"""

import dataclasses
import ipaddress
import random
from collections.abc import Callable, Iterator

from x509 import HASHES, KEY_TYPES, TRUE, Draft, Signer, element, integer, oid, sequence

KEY_ID, KEY_USAGE, NAMES, BASIC, CONSTRAINTS, POINTS, POLICIES, MAPPINGS, ISSUER_ID, POLICY_RULES, USAGES, NO_ANY = (
    f"2.5.29.{number}" for number in (14, 15, 17, 19, 30, 31, 32, 33, 35, 36, 37, 54))
ACCESS, ANY_POLICY, ANY_USAGE = "1.3.6.1.5.5.7.1.1", "2.5.29.32.0", "2.5.29.37.0"
SERVER, CLIENT, CODE = (f"1.3.6.1.5.5.7.3.{number}" for number in (1, 2, 3))
EMAIL, DNS, URI, IP = 0x81, 0x82, 0x86, 0x87

# The host name that the servers allow in the round with wildcards.
ALLOWED_HOST = "m1.peers.example.test"
# Every leaf with a host name has this address too, so that no server asks DNS.
LOOPBACK = element(IP, bytes([127, 0, 0, 1]))

# The reasons for which only kvorum may refuse a chain, as its log has them. docs/operate/tls.md lists them.
SHORT_KEY, SMALL_CURVE, LONG_CHAIN = "RSA key that is too short: 1024 bits", "curve P-224", "more than 10 certificates"
ODD_TIME, ODD_NAME = "invalid validity", "cannot be compared with them"


@dataclasses.dataclass
class Chain:
    """Drafts from the leaf to the trusted certificate, and how they are sent."""

    drafts: list[Draft]
    notes: list[str] = dataclasses.field(default_factory=list)
    # The reasons for which kvorum may refuse it although etcd admits it.
    stricter: set[str] = dataclasses.field(default_factory=set)
    layout: str = "in order"
    is_tls12: bool = False

    def sign(self, signer: Signer) -> tuple[list[bytes], list[bytes]]:
        """The certificates that are sent, and those that are trusted."""
        issuers = self.drafts[1:] + self.drafts[-1:]
        signed = [signer.sign(draft, issuer) for draft, issuer in zip(self.drafts, issuers)]
        leaf, between, root = signed[:1], signed[1:-1], signed[-1:]
        if self.layout == "expired twins first":
            twins = [dataclasses.replace(draft, validity=EXPIRED) for draft in self.drafts[1:-1]]
            between = [signer.sign(twin, issuer) for twin, issuer in zip(twins, issuers[1:])] + between
        return {
            "reversed, twice and with the root": (leaf + root + between[::-1] * 2, root),
            "without intermediates": (leaf, root),
            "untrusted": (signed, []),
            "only the leaf is trusted": (leaf, leaf),
            "only the issuer is trusted": (leaf + between, signed[1:2]),
        }.get(self.layout, (leaf + between, root))


@dataclasses.dataclass
class Trait:
    """A change of one certificate."""

    name: str
    apply: Callable[[Draft], None]
    # etcd does not start if it trusts a malformed certificate.
    is_malformed: bool = False
    stricter: str = ""


def field(name: str, value: object, **more) -> Trait:
    """A trait that sets a field."""
    return Trait(f"{name} {value}", lambda draft: setattr(draft, name, value), **more)


def extension(name: str, identifier: str, value: bytes | None, critical: bool = False, **more) -> Trait:
    """A trait that sets an extension."""
    return Trait(name, lambda draft: draft.set(identifier, value, critical), **more)


def subtrees(tag: int, names: list[bytes]) -> bytes:
    """The permitted (0xA0) or excluded (0xA1) names of a name constraint."""
    return element(tag, *map(sequence, names)) if names else b""


def network(text: str) -> bytes:
    """A constraint on addresses."""
    parsed = ipaddress.ip_network(text)
    return element(IP, parsed.network_address.packed, parsed.netmask.packed)


def texts(tag: int, words: str) -> list[bytes]:
    """Names of one type, from a list that is separated by commas."""
    return [element(tag, word.encode()) for word in words.split(",")]


EXPIRED = (b"200101000000Z", b"210101000000Z")
DIRECTORY = sequence(subtrees(0xA0, [element(0xA4, Draft("elsewhere").subject())]))
LAYOUTS = ["expired twins first", "reversed, twice and with the root", "without intermediates", "untrusted"]
TRUSTING_LAYOUTS = ["only the leaf is trusted", "only the issuer is trusted"]
TRAITS = [
    *(field("version", version) for version in (1, 2)),
    Trait("version 1 without extensions", lambda draft: vars(draft).update(version=1, extensions=[])),
    *(field("key_type", name, is_malformed=name == "secp256k1", stricter={"RSA-1024": SHORT_KEY, "P-224": SMALL_CURVE}.get(name, ""))
      for name in KEY_TYPES),
    *(field("hash", name) for name in HASHES),
    *(field("name_tag", tag) for tag in (0x13, 0x14, 0x16, 0x1E)),
    field("is_forged", True),
    field("serial", 0),
    field("serial", 2**170),
    field("serial", -5, is_malformed=True),
    field("validity", EXPIRED),
    field("validity", (b"80000101000000Z", b"90000101000000Z")),
    field("validity", (b"200101000000+0100", b"90000101000000Z"), is_malformed=True, stricter=ODD_TIME),
    extension("no basic constraints", BASIC, None),
    extension("CA:FALSE", BASIC, sequence(), True),
    extension("CA:FALSE written out", BASIC, sequence(b"\x01\x01\x00")),
    extension("CA:TRUE", BASIC, sequence(TRUE)),
    *(extension(f"path length {length}", BASIC, sequence(TRUE, integer(length)), is_malformed=length < 0) for length in (-1, 0, 1)),
    extension("key usage: signatures", KEY_USAGE, element(3, b"\x07\x80"), True),
    extension("key usage: certificates", KEY_USAGE, element(3, b"\x02\x04"), True),
    extension("key usage: none", KEY_USAGE, element(3, b"\x00")),
    *(extension(f"usages {usages}", USAGES, sequence(*map(oid, usages)), critical=len(usages) == 2)
      for usages in ([], [CLIENT], [SERVER], [SERVER, CLIENT], [ANY_USAGE], [CODE], [CODE, ANY_USAGE], ["1.2.3"])),
    extension("unknown extension", "1.2.3.4", b"\x05\x00"),
    extension("unknown critical extension", "1.2.3.4", b"\x05\x00", True),
    extension("critical issuer's names", "2.5.29.18", sequence(LOOPBACK), True),
    extension("critical policies", POLICIES, sequence(sequence(oid(ANY_POLICY))), True),
    extension("a policy twice", POLICIES, sequence(sequence(oid("1.2.3")) * 2), is_malformed=True),
    extension("critical CRL URL", POINTS, sequence(sequence(element(0xA0, element(0xA0, *texts(URI, "http://crl.test"))))), True),
    extension("key id", KEY_ID, element(4, b"one")),
    extension("another issuer's key id", ISSUER_ID, sequence(element(0x80, b"two"))),
    extension("critical key id", KEY_ID, element(4, b"one"), True, is_malformed=True),
    extension("critical issuer's URL", ACCESS, sequence(), True, is_malformed=True),
    extension("no names", NAMES, None),
    extension("another address", NAMES, sequence(element(IP, bytes([127, 0, 0, 2])))),
    extension("critical names of another type", NAMES, sequence(element(0x88, b"\x2a\x03")), True),
    extension("short address", NAMES, sequence(LOOPBACK, element(IP, b"abc")), is_malformed=True),
    extension("broken URI", NAMES, sequence(LOOPBACK, *texts(URI, "https://a b/")), is_malformed=True),
    extension("constraint on subjects", CONSTRAINTS, DIRECTORY),
    extension("critical constraint on subjects", CONSTRAINTS, DIRECTORY, True),
    extension("empty constraints", CONSTRAINTS, sequence(), is_malformed=True),
    Trait("an extension twice", lambda draft: draft.extensions.extend([("1.2.3.5", False, b"\x05\x00")] * 2), is_malformed=True),
]

# For each type: names, and constraints that they may meet.
NAME_TYPES = [
    (texts(DNS, "a.test,x.a.test,X.A.TEST,xa.test,*.a.test,y.x.a.test,b.test,a.test."), texts(DNS, "a.test,.a.test,x.a.test,test,,B.test")),
    (texts(URI, "spiffe://a.test/etcd,spiffe://x.a.test,https://u@a.test:1/,https://a.test@b.test,urn:a:b,https://127.0.0.1/"),
     texts(URI, "a.test,.a.test,b.test,test")),
    (texts(EMAIL, 'ada@a.test,Ada@A.test,bob@x.a.test,ada@b.test,ada,"a b"@a.test'), texts(EMAIL, "a.test,.a.test,ada@a.test,b.test")),
    ([element(IP, ipaddress.ip_address(text).packed) for text in ("10.0.0.1", "127.0.0.9", "fd00::1", "::ffff:10.0.0.1")],
     [network(text) for text in ("127.0.0.0/8", "127.0.0.0/29", "10.0.0.0/8", "0.0.0.0/0", "fd00::/8", "::/0")]),
]
ODD_NAMES = [NAME_TYPES[2][0][-1], NAME_TYPES[3][0][-1]]
WILDCARDS = texts(DNS, "m1.peers.example.test,M1.PEERS.example.test,*.peers.example.test,*.PEERS.example.test,*.example.test,"
                       "m*.peers.example.test,m1.*.example.test,*.*.example.test,*,*.m1.peers.example.test,m1.peers.example.test.,"
                       "*.peers.example.test.,.peers.example.test,m2.peers.example.test")


class Generator:
    """Makes chains. Each has CAs with names of its own, so that one file can trust all."""

    def __init__(self, seed: int) -> None:
        self.random = random.Random(seed)
        self.count = 0

    def valid(self, length: int) -> Chain:
        """A chain of this many certificates that breaks no rule."""
        self.count += 1
        drafts = [Draft(f"chain {self.count} depth {depth}", key_number=depth) for depth in range(length)]
        drafts[0].set(NAMES, sequence(LOOPBACK))
        for draft in drafts[1:]:
            draft.set(BASIC, sequence(TRUE), True)
        for draft in drafts:
            draft.is_pss = self.random.random() < 0.5
        return Chain(drafts, is_tls12=self.random.random() < 0.3)

    def add(self, chain: Chain, trait: Trait, depth: int) -> Chain:
        """Gives one certificate a trait, unless etcd would have to trust a malformed one."""
        is_trusted = depth == len(chain.drafts) - 1 or chain.layout in TRUSTING_LAYOUTS
        if not (trait.is_malformed and is_trusted):
            trait.apply(chain.drafts[depth])
            chain.notes.append(f"{trait.name} at depth {depth}")
            chain.stricter |= {trait.stricter} - {""}
        return chain

    def single_traits(self) -> Iterator[Chain]:
        """Every trait alone at every depth, every layout, and the longest chains."""
        for trait in TRAITS:
            for depth in range(2 if trait.is_malformed else 3):
                yield self.add(self.valid(3), trait, depth)
        for layout in LAYOUTS + TRUSTING_LAYOUTS:
            yield dataclasses.replace(self.valid(4), layout=layout)
        yield self.valid(10)
        yield dataclasses.replace(self.valid(11), stricter={LONG_CHAIN})

    def mixed_traits(self) -> Chain:
        """A few traits at once."""
        chain = self.valid(self.random.randint(1, 5))
        if self.random.random() < 0.3:
            chain.layout = self.random.choice(LAYOUTS + TRUSTING_LAYOUTS)
        for trait in self.random.sample(TRAITS, self.random.randint(2, 3)):
            self.add(chain, trait, self.random.randrange(len(chain.drafts)))
        return chain

    def constrained(self) -> Chain:
        """Names, and CAs that constrain names of their types."""
        chain = self.valid(self.random.randint(2, 4))
        types = self.random.sample(NAME_TYPES, self.random.choice([1, 1, 2]))
        for depth, draft in enumerate(chain.drafts):
            if depth == 0 or self.random.random() < 0.2:
                names = [self.random.choice(names) for names, _ in types]
                draft.set(NAMES, sequence(LOOPBACK, *names), self.random.random() < 0.3)
                chain.notes.append(f"names {names} at depth {depth}")
                chain.stricter |= {ODD_NAME for name in names if name in ODD_NAMES}
            if depth == 1 or self.random.random() < 0.3:
                permitted, excluded = ([one for _, pool in types for one in self.random.sample(pool, count)]
                                       for count in self.random.choice([(1, 0), (2, 0), (0, 1), (2, 1)]))
                draft.set(CONSTRAINTS, sequence(subtrees(0xA0, permitted), subtrees(0xA1, excluded)), self.random.random() < 0.7)
                chain.notes.append(f"permits {permitted} and excludes {excluded} at depth {depth}")
        return chain

    def with_policies(self) -> Chain:
        """Policies, mappings and policy constraints."""
        chain = self.valid(self.random.randint(2, 5))
        pool = ["1.2.3.1", "1.2.3.2", ANY_POLICY]
        for depth, draft in enumerate(chain.drafts):
            policies = self.random.sample(pool, self.random.choice([0, 1, 1, 1, 2, 2, 2, 3]))
            mapping = self.random.choices(pool, [6, 6, 1], k=2) if self.random.random() < 0.3 else None
            explicit, no_mapping, no_any = (self.random.choice([0, 0, 1, 2]) if self.random.random() < share else None
                                            for share in (0.5, 0.25, 0.25))
            rules = [integer(count, tag) for count, tag in ((explicit, 0x80), (no_mapping, 0x81)) if count is not None]
            draft.set(POLICIES, sequence(*(sequence(oid(policy)) for policy in policies)) if policies else None, True)
            draft.set(MAPPINGS, sequence(sequence(*map(oid, mapping))) if mapping else None, True)
            draft.set(POLICY_RULES, sequence(*rules) if rules else None, True)
            draft.set(NO_ANY, None if no_any is None else integer(no_any), True)
            chain.notes.append(f"{policies=} {mapping=} {explicit=} {no_mapping=} {no_any=} at depth {depth}")
        # A CA that has signed its own new key does not count for the constraints.
        if len(chain.drafts) > 3 and self.random.random() < 0.3:
            chain.drafts[1].name = chain.drafts[2].name
            chain.notes.append("self-issued at depth 1")
        return chain

    def wildcards(self) -> Iterator[Chain]:
        """Leaves with names that may stand for `ALLOWED_HOST`."""
        for name in WILDCARDS:
            yield self.add(self.valid(3), extension(f"name {name!r}", NAMES, sequence(LOOPBACK, name)), 0)
        ignored = extension("the name", NAMES, sequence(LOOPBACK, WILDCARDS[0]))
        yield self.add(self.add(self.valid(3), ignored, 0), field("version", 1), 0)
