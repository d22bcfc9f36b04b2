"""Upgrades that the chart checks against the running release."""

import charts
from installed import cluster, pods
from rendering import MINIMAL, Case, Manifest, Object

TLS = "tls.enabled=true,tls.existingSecret=a"


def running(*settings: str) -> list[Object]:
    manifest = Manifest(MINIMAL, *settings)
    return manifest.objects + pods(manifest)


class Installed(Case):
    def assert_upgrades(self, objects: list[Object], accepted: list[str], refused: list[str], reason: str) -> None:
        with cluster(self.folder, objects) as flags:
            for setting in accepted:
                with self.subTest(setting):
                    Manifest(MINIMAL, *flags, setting)
            for setting in refused:
                self.assert_refused(reason, MINIMAL, *flags, setting)

    def test_a_step_towards_tls_waits_for_the_one_before(self) -> None:
        plain, allow, prefer = (Manifest(MINIMAL, it) for it in ("replicas=3", f"{TLS},tls.mode=allow", f"{TLS},tls.mode=prefer"))
        halfway = allow.objects + pods(plain, 0, 1) + pods(allow, 2)
        self.assert_upgrades(halfway, ["tls.enabled=false"], [f"{TLS},tls.mode=prefer"], "from disabled to prefer")
        halfway_back = allow.objects + pods(prefer, 0) + pods(allow, 1, 2)
        self.assert_upgrades(halfway_back, [f"{TLS},tls.mode=prefer"], ["tls.enabled=false"], "from prefer to disabled")

    def test_a_skipped_step_can_be_made_up(self) -> None:
        require = Manifest(MINIMAL, TLS)
        stalled = require.objects + pods(Manifest(MINIMAL), 0, 1) + pods(require, 2, is_ready=False)
        self.assert_upgrades(stalled, [f"{TLS},tls.mode=allow"], [TLS], "from disabled to require")

    def test_only_a_member_that_stays_alone_may_skip_steps(self) -> None:
        alone = f"{TLS},replicas=1"
        self.assert_upgrades(running("replicas=1"), [alone], [f"{TLS},replicas=3", f"{alone},observers=1"], "TLS cannot go")
        paused = Manifest(MINIMAL)
        paused.ours("StatefulSet")["my-kvorum"]["spec"]["replicas"] = 0
        self.assert_upgrades(paused.objects, [f"{TLS},tls.mode=allow"], [TLS], "TLS cannot go")

    def test_a_shrink_does_not_take_the_role_from_the_pods_that_leave(self) -> None:
        own = "serviceAccount.create=true"
        accepted = ["replicas=1,image=kvorum:2", f"replicas=5,{own}"]
        refused = [f"replicas=1,{own}", "replicas=3,serviceAccountName=a", "replicas=3,rbac.create=false"]
        self.assert_upgrades(running("replicas=5"), accepted, refused, "do not leave by themselves")

    def test_a_shrink_waits_until_no_pod_of_0_3_0_runs(self) -> None:
        old = Manifest("image=kvorum:0.3.0,autopilot.existingSecret=a,replicas=5", chart=charts.released(self.folder / "old"))
        new = Manifest(MINIMAL, "replicas=5")
        for objects in (old.objects + pods(old), new.objects + pods(old, 0, 1, 2, 3) + pods(new, 4)):
            self.assert_upgrades(objects, ["replicas=5"], ["replicas=3", "replicas=1"], "do not leave by themselves")

    def test_without_the_role_a_majority_must_stay(self) -> None:
        bare = "rbac.create=false"
        self.assert_upgrades(running(f"{bare},replicas=5"), [f"{bare},replicas=3"], [f"{bare},replicas=1"], "do not leave")
