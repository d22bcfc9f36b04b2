"""Releases of 0.3.0 and of the last version upgrade with their values, also where Helm cannot see the cluster."""

import json
import shutil

import charts
from rendering import CHART, Case, Manifest

PLAIN = "image=kvorum:0.3.0,autopilot.existingSecret=join"
FULL = (
    "replicas=5,observers=1,auth.enabled=true,auth.rootPassword=abc,tls.enabled=true,tls.issuerRef.name=ca,tls.clientAuth=true,"
    "backup.url=s3://a,restore.from=s3://a,persistence.storageClass=-,networkPolicy.enabled=true,service.type=NodePort,"
    "metrics.serviceMonitor.enabled=true,serviceAccountName=mine,podSecurityContext.runAsUser=null,podLabels.a=b"
)
# 0.3.0 accepted and ignored these.
GLOBALS = "global.storageClass=fast,global.imageRegistry=mirror"


class Upgrades(Case):
    def assert_compatible(self, old: Manifest, new: Manifest) -> None:
        for item in old.objects:
            successor = new.ours(item["kind"])[item["metadata"]["name"]]
            if item["kind"] == "StatefulSet":
                self.assertEqual({**item["spec"], "template": None}, {**successor["spec"], "template": None})
            self.assertEqual(item.get("data"), successor.get("data"))
        # The old image knows no new flag.
        for field in ("image", "args"):
            self.assertEqual(old.container[field], new.container[field])
        for field in ("affinity", "topologySpreadConstraints", "securityContext"):
            self.assertEqual(old.pod.get(field), new.pod.get(field))
        self.assertEqual(old.pod.get("serviceAccountName", "default"), new.pod["serviceAccountName"])

    def test_names_volumes_flags_and_placement_stay(self) -> None:
        old = charts.released(self.folder / "old")
        for settings in ([PLAIN], [PLAIN, FULL], [PLAIN, GLOBALS]):
            with self.subTest(settings):
                self.assert_compatible(Manifest(*settings, chart=old), Manifest(*settings))
        self.assert_compatible(Manifest(PLAIN, chart=old, release="a" * 50), Manifest(PLAIN, release="a" * 50))

    def test_names_volumes_flags_and_placement_of_the_last_version_stay(self) -> None:
        old = charts.released(self.folder / "old", charts.last_release())
        for settings in ([PLAIN], [PLAIN, FULL], [PLAIN, "replicas=2,witness.url=s3://a,sharedNodes=forbid"]):
            with self.subTest(settings):
                self.assert_compatible(Manifest(*settings, chart=old), Manifest(*settings))

    def test_a_release_under_an_alias_keeps_its_names(self) -> None:
        charts.released(self.folder / "old/charts/kvorum")
        shutil.copytree(CHART, self.folder / "new/charts/kvorum")
        dependency = {"name": "kvorum", "alias": "etcd", "version": "*"}
        manifests = []
        for parent in (self.folder / "old", self.folder / "new"):
            content = {"apiVersion": "v2", "name": "parent", "version": "0.0.0", "dependencies": [dependency]}
            (parent / "Chart.yaml").write_text(json.dumps(content))
            manifests.append(Manifest(*(f"etcd.{setting}" for setting in PLAIN.split(",")), GLOBALS, chart=parent))
        self.assert_compatible(*manifests)

    def test_reused_values_mean_the_same_as_the_new_defaults(self) -> None:
        # `--reuse-values` replaces the new chart's defaults by those of the old one.
        reused = self.folder / "reused"
        shutil.copytree(CHART, reused)
        shutil.copy(charts.released(self.folder / "old") / "values.yaml", reused)
        for settings in ([PLAIN], [PLAIN, FULL]):
            self.assertEqual(Manifest(*settings, chart=reused).objects, Manifest(*settings).objects)
