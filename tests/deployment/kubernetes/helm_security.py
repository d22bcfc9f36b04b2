"""Changes of TLS and of root's password in a running release."""

import json

from operators import CA_FLAG, TLS, issue_certificate
from pods import Pods
from processes import expect, section, wait_for
from releases import Release, kubectl, writing

VALUES = {"autopilot": {"secret": "0123456789abcdef"}}
CHANGED_OBJECTS = ["--show-only=templates/members.yaml", "--show-only=templates/statefulsets.yaml"]


def switch_tls_on(pods: Pods) -> None:
    section("Switch TLS on under writes")
    issue_certificate()
    release = Release(pods, helm="helm3")
    release.install(VALUES)
    ids = release.await_voters(3)
    enable = f"--set-json=tls={json.dumps(TLS)}"
    release.expect_refusal("tls.mode=allow", enable)
    with writing(release) as writer:
        skip_steps(release, enable)
        release.apply(VALUES, enable, "--set=tls.mode=allow", *CHANGED_OBJECTS)
        release.await_voters(3)
        release.client_flags = (CA_FLAG,)
        release.scheme = "https"
        for mode in ("prefer", "require"):
            writer.verify()
            release.upgrade(enable, f"--set=tls.mode={mode}")
        writer.verify()
    expect(not writer.errors, f"writes have failed: {writer.errors}")
    expect(release.await_voters(3) == ids, "a member was replaced")
    members = json.dumps(release.ask("member", "list"))
    expect("http://" not in members, f"the members are {members}")
    expect("no-tls" not in release.findings(), "doctor still advises TLS")


def skip_steps(release: Release, enable: str) -> None:
    """Goes straight to `require`, which a render without the cluster cannot refuse. The update must halt at the first pod."""
    before = release.pods.running()
    release.apply(VALUES, enable, *CHANGED_OBJECTS)

    def is_stalled() -> bool:
        return "tls-switch-stalled" in release.execute(2, "kvorumctl", "doctor", "-w", "json").stdout

    wait_for("doctor's finding", is_stalled)
    after = release.pods.running()
    expect(not after["kvorum-2"].is_ready and after["kvorum-1"] == before["kvorum-1"], "the update has continued")


def change_password(pods: Pods) -> None:
    section("Change root's password in the Secret, and reset it to that")
    release = Release(pods, client_flags=("--user=root:old",))
    release.install({"replicas": 1, "auth": {"enabled": True, "rootPassword": "old"}})
    release.await_voters(1)
    notes = release.upgrade("--set=auth.rootPassword=new")
    expect("root keeps its password" in notes, notes)
    # A change to the pod makes the kubelet refresh the Secret's volume now.
    kubectl("annotate", "pod/kvorum-0", "refresh=now")
    wait_for("doctor's finding", lambda: "root-password-differs" in release.findings("--user=root:old"))
    status = json.loads(release.execute(0, "kvorumctl", "auth", "status", "-w", "json").stdout)
    release.upgrade(f"--set=auth.resetAtRevision={status['authRevision']}")
    release.client_flags = ("--user=root:new",)
    release.ask("put", "key", "value")
    refused = release.execute(0, "kvorumctl", "--user=root:old", "get", "key").stdout
    expect("authentication failed" in refused, f"the old password: {refused}")
    wait_for("the finding's end", lambda: "root-password-differs" not in release.findings("--user=root:new"))
