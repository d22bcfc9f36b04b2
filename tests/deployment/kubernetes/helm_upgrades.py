"""Upgrades from the chart of 0.3.0 on fewer nodes than voters: by Helm, and by `helm template`."""

import json
from pathlib import Path

import images
import page
from cluster import IMAGE
from pods import Pods
from processes import expect, output, section, wait_for
from releases import Release, cordoned, kubectl, other_chart, writing
from sandbox import ROOT

# tests/operator/upgrade/release builds these. Without them, the old image has today's programs.
OLD_PROGRAMS = ROOT / "target/released/a8c712a"
OLD_IMAGE = f"{IMAGE}:released"


def upgrade_by_helm(pods: Pods) -> None:
    section("Upgrade the chart of 0.3.0 with the last release on two nodes: first the chart, then the image")
    programs = OLD_PROGRAMS if OLD_PROGRAMS.exists() else Path("bin")
    print("the old image has", output(str(programs / "kvorum"), "--version"))
    pods.cluster.load(images.kvorum(OLD_IMAGE, programs))
    release = Release(pods, helm="helm3")
    with cordoned("c"):
        release.install({"image": OLD_IMAGE, "global": {"storageClass": "ignored"}}, other_chart("0.3.0"))
        ids = release.await_voters(3)
        secret = pods.secret("kvorum-autopilot")
        with writing(release) as writer:
            release.expect_refusal("do not leave by themselves", f"--set=replicas=1,image={IMAGE}:1")
            release.upgrade()
            release.expect_refusal("do not leave by themselves", "--set=replicas=1")
            release.helm = "helm"
            release.upgrade(f"--set=image={IMAGE}:1")
            expect(release.await_voters(3) == ids, "a member was replaced")
            writer.verify()
    expect(pods.secret("kvorum-autopilot") == secret, "the secret has changed")
    wait_for("doctor's finding", lambda: "voters-share-node" in release.findings())


def upgrade_by_template(pods: Pods) -> None:
    section("Apply the rendered chart over that of 0.3.0 on two nodes, twice")
    create_secret, documented = page.blocks("Argo CD, Flux and `helm template`", 2, "helm.md")
    page.Shell("").type(create_secret)
    values = {"autopilot": {"existingSecret": "kvorum-join"}}
    release = Release(pods)
    with cordoned("c"):
        release.apply(values, chart=other_chart("0.3.0"))
        ids = release.await_voters(3)
        release.apply(values)
        release.await_voters(3)
        before = contents()
        release.apply(values)
        expect(contents() == before, "the second render has changed an object")

    section("Move the voters apart, with the values in the docs")
    Path("documented.yaml").write_text(documented)
    release.apply({}, "--values=documented.yaml")
    expect(release.await_voters(3) == ids, "a member was replaced")
    expect(len({pod.node for pod in pods.running().values()}) == 3, "voters still share a node")


def contents() -> list[object]:
    items = json.loads(kubectl("get", "--filename=rendered.yaml", "--output=json"))["items"]
    return [(item["metadata"]["annotations"], item.get("spec"), item.get("data")) for item in items]
