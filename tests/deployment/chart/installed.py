"""An API server on loopback that answers the chart's `lookup` from a list of objects."""

import json
import threading
from collections.abc import Iterator
from contextlib import contextmanager
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

from rendering import Manifest, Object

# Helm 4 also asks for the kinds that it has rendered.
KINDS = {
    "v1": ["ConfigMap", "PersistentVolumeClaim", "Pod", "Secret", "Service", "ServiceAccount"],
    "apps/v1": ["StatefulSet"],
    "policy/v1": ["PodDisruptionBudget"],
    "rbac.authorization.k8s.io/v1": ["Role", "RoleBinding"],
}


def pods(manifest: Manifest, *ordinals: int, is_ready: bool = True) -> list[Object]:
    """These voters, or else all, as they run from the manifest."""
    status = {"conditions": [{"type": "Ready", "status": str(is_ready)}]}
    return [
        {"apiVersion": "v1", "kind": "Pod", "metadata": {"name": f"my-kvorum-{ordinal}"}, "spec": manifest.pod, "status": status}
        for ordinal in ordinals or range(manifest.voters["replicas"])
    ]


def answers(objects: list[Object]) -> dict[str, Object]:
    """The response for each path."""
    groups = [{"name": it.removesuffix("/v1"), "versions": [{"groupVersion": it, "version": "v1"}]} for it in KINDS if it != "v1"]
    found: dict[str, Object] = {"/version": {"gitVersion": "v1.34.0"}, "/api": {"versions": ["v1"]}, "/apis": {"groups": groups}}
    for version, kinds in KINDS.items():
        root = "/api/v1" if version == "v1" else f"/apis/{version}"
        found[root] = {"resources": [{"name": f"{kind.lower()}s", "kind": kind, "namespaced": True} for kind in kinds]}
        for kind in kinds:
            path = f"{root}/namespaces/ns/{kind.lower()}s"
            items = [item for item in objects if item["kind"] == kind]
            found[path] = {"apiVersion": version, "kind": f"{kind}List", "items": items}
            found |= {f"{path}/{item['metadata']['name']}": item for item in items}
    return found


@contextmanager
def cluster(folder: Path, objects: list[Object]) -> Iterator[list[str]]:
    """Yields the flags with which Helm sees these objects."""
    known = answers(objects)

    class Handler(BaseHTTPRequestHandler):
        def do_GET(self) -> None:
            answer = known.get(self.path.partition("?")[0])
            self.send_response(200 if answer else 404)
            self.send_header("Content-Type", "application/json")
            self.end_headers()
            self.wfile.write(json.dumps(answer or {}).encode())

        def log_message(self, *_: object) -> None:
            pass

    with ThreadingHTTPServer(("127.0.0.1", 0), Handler) as server:
        config = {
            "clusters": [{"name": "a", "cluster": {"server": f"http://127.0.0.1:{server.server_port}"}}],
            "contexts": [{"name": "a", "context": {"cluster": "a"}}],
            "current-context": "a",
        }
        (folder / "kubeconfig").write_text(json.dumps(config))
        threading.Thread(target=server.serve_forever, args=[0.01]).start()
        try:
            yield [f"--kubeconfig={folder}/kubeconfig", "--dry-run=server", "--disable-openapi-validation", "--take-ownership"]
        finally:
            server.shutdown()
