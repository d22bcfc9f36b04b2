"""JSON web tokens for servers that check their signature."""

import base64
import hashlib
import hmac
import json
import re
import time

# What servers and tokens are signed with here.
SECRET = b"a secret of these comparisons, and of nothing else"
# `{token:USER:REVISION:SECONDS}`: of that user, for rules up to that revision, valid for so long.
WORD = r"\{token:(\w+):(\d+):(-?\d+)\}"


def fill_in_tokens(text):
    """`text` with signed tokens for the words."""
    return re.sub(WORD, lambda match: sign(match[1], int(match[2]), int(match[3])), text)


def sign(user, revision, seconds):
    """A token as etcd issues it."""
    claims = {"username": user, "revision": revision, "exp": int(time.time()) + seconds}
    parts = ({"alg": "HS256", "typ": "JWT"}, claims)
    signed = ".".join(encode(json.dumps(part).encode()) for part in parts)
    return f"{signed}.{encode(hmac.digest(SECRET, signed.encode(), hashlib.sha256))}"


def encode(data):
    """Base64 for URLs, without padding."""
    return base64.urlsafe_b64encode(data).rstrip(b"=").decode()
