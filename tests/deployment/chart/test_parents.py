"""The chart in place of Bitnami's, with the values in docs/operate/bitnami.md."""

import json
import os
import re

import charts
from rendering import MINIMAL, SECRET, Case, Manifest, Refused, is_ours


def text_of_parent(manifest: Manifest) -> str:
    return json.dumps([item for item in manifest.objects if not is_ours(item)])


def served(manifest: Manifest) -> set[str]:
    """The addresses at which our objects serve clients."""
    addresses = set()
    (name,) = manifest.ours("StatefulSet")
    for service, item in manifest.ours("Service").items():
        hosts = [service]
        if service == manifest.voters["serviceName"]:
            hosts += [f"{name}-{number}.{service}" for number in range(manifest.voters["replicas"])]
        port = item["spec"]["ports"][0]["port"]
        addresses |= {f"{host}{domain}:{port}" for host in hosts for domain in ("", ".ns.svc.cluster.local")}
    return addresses


class Parents(Case):
    def render(self, name: str, *settings: str) -> Manifest:
        chart = self.folder / name
        if not chart.exists():
            charts.parent(name, chart, os.environ.get(f"{name.upper()}_CHART"))
        return Manifest(f"--values={chart}/kvorum.yaml", f"etcd.{SECRET}", *settings, chart=chart)

    def assert_reached(self, manifest: Manifest, address_count: int) -> None:
        called = set(re.findall(r"my-etcd[-.\w]*:\d+", text_of_parent(manifest)))
        self.assertEqual(len(called), address_count, called)
        self.assertLessEqual(called, served(manifest))
        self.assertRegex(manifest.container["image"], r"^registry.example.org/kvorum:[\d.]+$")

    def test_apisix_reaches_the_service(self) -> None:
        self.assert_reached(self.render("APISIX"), 1)
        self.assert_reached(self.render("APISIX", "etcd.fullnameOverride=my-etcd-store,etcd.service.port=4001"), 1)

    def test_apisix_finds_the_password(self) -> None:
        manifest = self.render("APISIX", "etcd.auth.rbac.create=true,etcd.auth.rbac.rootPassword=abc")
        self.assertIn('"key": "etcd-root-password", "name": "my-etcd"', text_of_parent(manifest))
        self.assertEqual(manifest.ours("Secret")["my-etcd"]["data"], {"etcd-root-password": "YWJj"})
        self.assertIn({"name": "auth", "secret": {"secretName": "my-etcd"}}, manifest.pod["volumes"])
        self.assertIn("--root-password-file=/etc/kvorum/auth/etcd-root-password", manifest.container["args"])

    def test_milvus_reaches_each_pod(self) -> None:
        self.assert_reached(self.render("Milvus", "etcd.replicaCount=1"), 1)
        manifest = self.render("Milvus", "etcd.replicaCount=5")
        self.assert_reached(manifest, 5)
        self.assertEqual(manifest.env["ETCD_QUOTA_BACKEND_BYTES"], "4294967296")
        self.assertIn("--auto-compaction-mode=revision", manifest.container["args"])
        self.assertEqual(manifest.container["readinessProbe"]["periodSeconds"], 20)

    def test_mayastor_reaches_the_service(self) -> None:
        manifest = self.render("Mayastor")
        self.assert_reached(manifest, 1)
        self.assertIn("--auto-compaction-retention=100", manifest.container["args"])
        self.assertEqual(manifest.voters["volumeClaimTemplates"][0]["spec"]["storageClassName"], "mayastor-etcd-localpv")
        self.assertNotIn("nodePort", manifest.ours("Service")["my-etcd"]["spec"]["ports"][0])

    def test_global_values_count(self) -> None:
        manifest = self.render("APISIX", "global.imageRegistry=mirror,global.imagePullSecrets={pull},global.storageClass=fast")
        self.assertRegex(manifest.container["image"], "^mirror/kvorum:")
        self.assertEqual(manifest.pod["imagePullSecrets"], [{"name": "pull"}])
        self.assertEqual(manifest.voters["volumeClaimTemplates"][0]["spec"]["storageClassName"], "fast")

    def test_a_parent_leaves_the_ids_to_openshift(self) -> None:
        adapt = "global.compatibility.openshift.adaptSecurityContext=auto"
        self.assertIn("runAsUser", self.render("APISIX", adapt).pod["securityContext"])
        for settings in (["etcd.arbitraryIds=true"], [adapt, "--api-versions=security.openshift.io/v1"]):
            context = self.render("APISIX", *settings).pod["securityContext"]
            self.assertEqual(set(context), {"runAsNonRoot", "fsGroupChangePolicy", "seccompProfile"})

    def test_a_pod_without_a_security_context_has_a_user_outside_of_openshift(self) -> None:
        # The image names no user, and the kubelet starts no root beside runAsNonRoot.
        disabled = "etcd.podSecurityContext.enabled=false"
        context = self.render("APISIX", disabled).pod["securityContext"]
        self.assertEqual((context.get("runAsUser"), context.get("fsGroup")), (65534, None))
        context = self.render("APISIX", disabled, "--api-versions=security.openshift.io/v1").pod["securityContext"]
        self.assertEqual(set(context), {"runAsNonRoot", "fsGroupChangePolicy", "seccompProfile"})

    def test_a_variable_that_contradicts_a_flag_is_refused(self) -> None:
        def variable(name: str, value: str) -> str:
            return f"--set-json=extraEnvVars={json.dumps([{'name': name, 'value': value}])}"

        self.assert_refused("ETCD_LISTEN_METRICS_URLS", MINIMAL, variable("ETCD_LISTEN_METRICS_URLS", "http://0.0.0.0:9090"))
        self.assert_refused("--log-level=info", MINIMAL, "logLevel=info", variable("ETCD_LOG_LEVEL", "debug"))
        Manifest(MINIMAL, "logLevel=info", variable("ETCD_LOG_LEVEL", "info"))
        Manifest(MINIMAL, "logLevel=info", "extraArgs={--log-level=debug}", variable("ETCD_LOG_LEVEL", "debug"))
        Manifest(MINIMAL, variable("ETCD_INITIAL_CLUSTER_STATE", "existing"))

    def test_an_incomplete_file_of_values_is_refused(self) -> None:
        for name, setting, reason in [
            ("APISIX", "etcd.image.repository=bitnamilegacy/etcd", "is an image of etcd"),
            ("APISIX", "etcd.nameOverride=", "set nameOverride=etcd"),
            ("APISIX", "etcd.replicaCont=1", "replicaCont"),
            ("Mayastor", "etcd.volumePermissions.enabled=true", "volumePermissions.enabled=false"),
        ]:
            with self.subTest(setting), self.assertRaisesRegex(Refused, reason):
                self.render(name, setting)

    def test_a_parent_that_relies_on_the_default_password_is_refused(self) -> None:
        chart = charts.parent("Mayastor", self.folder / "parent")
        (chart / "values.yaml").write_text("etcd: {replicaCount: 3}")
        self.assert_refused("set auth.rbac.create", f"--values={chart}/kvorum.yaml", f"etcd.{SECRET}", chart=chart)

    def test_no_demand_is_ignored(self) -> None:
        for setting, reason in {
            "auth.rbac.rootPassword=a": "auth.rbac.create=true",
            "auth.rbac.allowNoneAuthentication=false": "auth.rbac.create=true",
            "auth.rbac.create=true,auth.rbac.rootPassword=a,auth.rootPassword=b": "the password is in auth.rbac",
            "auth.tls.enabled=true": "needs tls.enabled",
            "auth.peer.secureTransport=true": "needs tls.enabled",
            "auth.client.enableAuthentication=true,tls.enabled=true,tls.existingSecret=a": "needs tls.clientAuth",
            "auth.client.existingSecret=a": "existingSecret",
            "disasterRecovery.enabled=true": "disasterRecovery",
            "persistence.selector.a=b": "selector",
            "replicaCount=3,replicas=5": "replicaCount alone",
        }.items():
            self.assert_refused(reason, MINIMAL, setting)

    def test_our_helper_yields_to_the_library_of_a_sibling(self) -> None:
        chart = charts.parent("APISIX", self.folder / "APISIX")
        library = chart / "charts/kafka/charts/common"
        (library / "templates").mkdir(parents=True)
        (library / "templates/_names.tpl").write_text('{{ define "common.names.fullname" }}of-the-library{{ end }}')
        for folder in (library, chart / "charts/kafka"):
            (folder / "Chart.yaml").write_text(json.dumps({"apiVersion": "v2", "name": folder.name, "version": "0.0.0"}))
        manifest = self.render("APISIX", "etcd.auth.rbac.create=true,etcd.auth.rbac.rootPassword=abc")
        self.assertIn("of-the-library", text_of_parent(manifest))
