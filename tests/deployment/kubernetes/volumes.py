"""Provisions a volume for each claim: a folder that all nodes see, so that it follows its pod as a network disk does.

The volumes are of the kind `local`, to which the kubelet applies a pod's `fsGroup`. Their size is not enforced.
"""

from pathlib import Path

from api import Api, Object

ANY_NODE = {"required": {"nodeSelectorTerms": [{"matchExpressions": [{"key": "kubernetes.io/hostname", "operator": "Exists"}]}]}}


def folder_of(claim: Object) -> Path:
    """The folder of a claim's volume."""
    return Path("volumes", claim["metadata"]["uid"]).resolve()


def provision(api: Api) -> None:
    """Serves the claims of all namespaces, until the test ends."""
    while True:
        for event in api.watch("/api/v1/persistentvolumeclaims?watch=true&timeoutSeconds=60"):
            if event["type"] == "ADDED" and not folder_of(event["object"]).exists():
                create(api, event["object"])


def create(api: Api, claim: Object) -> None:
    # A new file system is not empty.
    (folder_of(claim) / "lost+found").mkdir(mode=0o700, parents=True)
    spec = {
        "claimRef": {field: claim["metadata"][field] for field in ("name", "namespace", "uid")},
        "accessModes": claim["spec"]["accessModes"],
        "capacity": claim["spec"]["resources"]["requests"],
        "storageClassName": claim["spec"].get("storageClassName"),
        "local": {"path": str(folder_of(claim))},
        "nodeAffinity": ANY_NODE,
    }
    api.call("POST", "/api/v1/persistentvolumes", {"metadata": {"name": claim["metadata"]["uid"]}, "spec": spec})
