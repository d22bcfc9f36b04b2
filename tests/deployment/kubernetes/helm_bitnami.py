"""The chart in place of Bitnami's, as docs/operate/bitnami.md describes it."""

import json

import page
from cluster import IMAGE
from pods import Pods
from processes import Server, attempt, expect, output, section, wait_for
from releases import CHART, PATIENCE, Release, cordoned, kubectl, other_chart

OLD_ETCD = "10.0.0.2"
# One of the range that OpenShift gives to a namespace.
ARBITRARY_ID = 1000680000


def install_parent(pods: Pods, helm: str, name: str, settings: str) -> dict[str, str]:
    """Returns what the parent has rendered for its client."""
    chart = other_chart(name)
    image = f"--set-string=etcd.image.registry={IMAGE.partition('/')[0]},etcd.image.tag=1"
    output(helm, "install", "app", str(chart), f"--values={chart}/kvorum.yaml", image, f"--set={settings}")
    return dict(pods.api.call("GET", pods.path("configmaps/app-client"))["data"])


def await_write(endpoint: str, *flags: str) -> None:
    command = ["etcdctl", f"--endpoints={endpoint}", *PATIENCE, *flags, "put", "key", "value"]
    wait_for(f"a write at {endpoint}", lambda: attempt(command).returncode == 0)


def below_apisix(pods: Pods) -> None:
    section("Install below APISIX's values, with a password, another port and arbitrary ids")
    with cordoned(*pods.cluster.nodes):
        client = install_parent(pods, "helm", "APISIX", "etcd.auth.rbac.create=true,etcd.service.port=4001,etcd.arbitraryIds=true")
        assign_ids("statefulset/app-etcd")
    password = pods.secret(client["name"])[client["key"]].decode()
    wait_for("three ready pods", lambda: len(pods.endpoints("app-etcd")) == 3)
    await_write(client["endpoints"], f"--user=root:{password}")
    refused = pods.execute("app-etcd-0", "kvorumctl", "get", "key").stdout
    expect("user name is empty" in refused, f"a read without a user: {refused}")
    owner = (pods.volume("data-app-etcd-0") / "data").stat().st_uid
    expect(owner == ARBITRARY_ID, f"the data belongs to {owner}")


def assign_ids(statefulset: str) -> None:
    """Plays OpenShift, which refuses a pod with ids of its own."""
    ids = {"runAsUser": ARBITRARY_ID, "runAsGroup": 0, "fsGroup": ARBITRARY_ID}
    context = json.loads(kubectl("get", statefulset, "--output=jsonpath={.spec.template.spec.securityContext}"))
    expect(not ids.keys() & context.keys(), f"the pods have ids: {context}")
    kubectl("patch", statefulset, "--patch", json.dumps({"spec": {"template": {"spec": {"securityContext": ids}}}}))
    kubectl("wait", statefulset, "--for=jsonpath={.status.observedGeneration}=2")
    kubectl("delete", "pods", "--all")


def below_milvus(pods: Pods) -> None:
    section("Install below Milvus' values, without volumes")
    endpoints = install_parent(pods, "helm3", "Milvus", "etcd.persistence.enabled=false")["endpoints"].split()
    expect(len(endpoints) == 3, f"the endpoints are {endpoints}")
    wait_for("three ready pods", lambda: len(pods.endpoints("app-etcd")) == 3)
    for endpoint in endpoints:
        await_write(endpoint)

    section("Refuse to take over the StatefulSet of another chart")
    kubectl("annotate", "statefulset/app-etcd", "kvorum/persistence-")
    chart = other_chart("Milvus")
    refused = attempt(["helm3", "upgrade", "app", str(chart), "--reuse-values"]).stdout
    expect("is of another chart" in refused, refused)


def move_in(pods: Pods) -> None:
    section("Move the data of an etcd in")
    url = f"http://{OLD_ETCD}:2379"
    etcd = Server("old", ["etcd", "--data-dir=old.etcd", f"--listen-client-urls={url}", f"--advertise-client-urls={url}"])
    wait_for("the old etcd", lambda: attempt(["etcdctl", f"--endpoints={url}", "put", "old", "value"]).returncode == 0)
    for line in ("user add root:old", "user grant-role root root", "auth enable"):
        output("etcdctl", f"--endpoints={url}", *line.split())
    kubectl("create", "secret", "generic", "old-etcd", "--from-literal=etcd-root-password=old")
    install, save, finish = page.blocks("Move the data", 3, "bitnami.md")
    shell = page.Shell(f"cd {CHART.parents[1]}; IMAGE={IMAGE}:1; PASSWORD=old")
    shell.type(install)
    release = Release(pods, "new-kvorum", client_flags=("--user=root:old",))
    wait_for("the first pod", lambda: "new-kvorum-0" in pods.running())
    shell.type(save.replace("old-etcd", OLD_ETCD))
    release.await_voters(3)
    shell.type(finish)
    expect(release.ask("get", "old").get("count") == 1, "the key is missing")
    etcd.stop()
