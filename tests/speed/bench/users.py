"""Users, roles and permissions as a large company has them, for servers of etcd's API."""

import base64
import http.client
import json

USERS = 1_000
ROLES = 100
RANGES = 100

# The first user, whose password is the name. One of its ranges holds every key that the load writes.
USER = "user0"


def add_users(endpoint):
    """Adds users and turns authentication on. The first ones have a role each, and the role of the first user allows all keys
    but those of the others."""
    connection = http.client.HTTPConnection(endpoint, timeout=60)

    def call(path, **message):
        connection.request("POST", f"/v3/auth/{path}", json.dumps(message))
        answer = connection.getresponse()
        text = answer.read().decode()
        if answer.status != 200:
            raise SystemExit(f"{endpoint} refused {path} {message}: {text}")

    # Permissions come before users: etcd goes through those of all users at each change.
    for role in range(ROLES):
        call("role/add", name=f"role{role}")
        for place in range(RANGES):
            key, end = f"~{role:03}/{place:03}/", f"~{role:03}/{place:03}0"
            if role == place == 0:
                key, end = "\0", "~"
            permission = {"permType": "READWRITE", "key": encode(key), "range_end": encode(end)}
            call("role/grant", name=f"role{role}", perm=permission)
    call("user/add", name="root", password="root")
    call("user/grant", user="root", role="root")
    for number in range(USERS):
        call("user/add", name=f"user{number}", password=f"user{number}")
    # etcd takes tens of milliseconds for each, so not all users get one.
    for number in range(ROLES):
        call("user/grant", user=f"user{number}", role=f"role{number}")
    call("enable")


def encode(key):
    """A key as JSON has it."""
    return base64.b64encode(key.encode()).decode()
