"""The chart's own values."""

from rendering import CHART, MINIMAL, Case, Manifest, helm

ALL_OBJECTS = (
    "observers=1,auth.enabled=true,auth.rootPassword=abc,tls.enabled=true,tls.issuerRef.name=ca,networkPolicy.enabled=true,"
    "metrics.serviceMonitor.enabled=true,metrics.prometheusRule.enabled=true,metrics.dashboard.enabled=true,"
    "serviceAccount.create=true,zoneFromNode=true"
)
ENCRYPTED = "backup.url=s3://a,backup.recipients={age1a}"


class Values(Case):
    def test_the_chart_passes_the_linter(self) -> None:
        helm("lint", "--strict", str(CHART), f"--set={MINIMAL},{ALL_OBJECTS}")

    def test_two_renders_are_equal(self) -> None:
        self.assertEqual(Manifest(MINIMAL, ALL_OBJECTS).objects, Manifest(MINIMAL, ALL_OBJECTS, "--is-upgrade").objects)

    def test_a_render_that_would_draw_a_secret_names_the_value(self) -> None:
        self.assert_refused("autopilot.existingSecret .* sharedNodes=forbid", "image=kvorum")
        self.assert_refused("auth.existingSecret", MINIMAL, "auth.enabled=true")
        self.assert_refused("auth.rbac.rootPassword", MINIMAL, "auth.rbac.create=true")

    def test_a_change_of_size_restarts_no_pod(self) -> None:
        one = Manifest(MINIMAL, "replicas=1").voters
        self.assertEqual({**one, "replicas": 7}, Manifest(MINIMAL, "replicas=7").voters)

    def test_an_even_size_needs_a_witness(self) -> None:
        for replicas in (2, 4):
            manifest = Manifest(MINIMAL, f"replicas={replicas},witness.url=s3://a/b")
            self.assertEqual(manifest.voters["replicas"], replicas)
            self.assertIn("--witness-url=s3://a/b", manifest.container["args"])
            self.assert_refused("witness.url", MINIMAL, f"replicaCount={replicas}")
        self.assert_refused("shared volume", MINIMAL, "replicas=2,witness.url=file:///a")

    def test_a_pod_serves_until_the_service_has_dropped_it(self) -> None:
        def delay(version: str, *settings: str) -> object:
            return Manifest(MINIMAL, f"--kube-version={version}", *settings).container.get("lifecycle")

        self.assertEqual(delay("1.30.1-gke.1"), {"preStop": {"sleep": {"seconds": 5}}})
        self.assertEqual(delay("1.34.0", "terminationGracePeriodSeconds=4"), {"preStop": {"sleep": {"seconds": 2}}})
        self.assertIsNone(delay("1.34.0", "stopDelaySeconds=0"))
        self.assertIsNone(delay("1.29.9"))

    def test_another_secret_for_joining_restarts_the_pods(self) -> None:
        other = Manifest(MINIMAL, "autopilot.secret=fedcba9876543210").voters["template"]
        self.assertNotEqual(Manifest(MINIMAL).voters["template"], other)
        self.assertNotIn("fedcba", str(other))

    def test_a_zone_in_the_values_replaces_that_of_the_pod(self) -> None:
        def zones(setting: str) -> list[str | None]:
            return [it.get("value") for it in Manifest(MINIMAL, setting).container["env"] if it["name"] == "KVORUM_ZONE"]

        self.assertEqual(zones("extraEnv[0].name=KVORUM_ZONE,extraEnv[0].value=a"), ["a"])
        self.assertEqual(zones("extraArgs={--zone=a}"), [])
        self.assertEqual(zones("extraArgs={--zone,a}"), [])
        self.assertEqual(zones("extraArgs={--zone-from-node}"), [None])

    def test_voters_share_no_node_unless_it_is_allowed(self) -> None:
        manifest = Manifest(MINIMAL, "observers=1")
        labels = manifest.voters["template"]["metadata"]["labels"]
        term = {"topologyKey": "kubernetes.io/hostname", "labelSelector": {"matchLabels": labels}}
        self.assertEqual(manifest.anti_affinity, [term])
        self.assertNotIn("affinity", manifest.ours("StatefulSet")["my-kvorum-observers"]["spec"]["template"]["spec"])
        self.assertEqual(Manifest("image=kvorum,autopilot.existingSecret=a,sharedNodes=forbid").anti_affinity, [term])
        allowed = Manifest(MINIMAL, "sharedNodes=allow")
        self.assertEqual(allowed.anti_affinity, [])
        # Pods from before that change must not repel the new ones.
        self.assertLess(allowed.voters["template"]["metadata"]["labels"].items(), labels.items())
        own = "affinity.podAntiAffinity.requiredDuringSchedulingIgnoredDuringExecution[0].topologyKey=rack"
        self.assertEqual(Manifest(MINIMAL, own).anti_affinity, [{"topologyKey": "rack"}, term])

    def test_the_role_reads_only_its_statefulset(self) -> None:
        manifest = Manifest(MINIMAL)
        resources = ["statefulsets", "statefulsets/scale"]
        rule = {"apiGroups": ["apps"], "resources": resources, "resourceNames": ["my-kvorum"], "verbs": ["get"]}
        self.assertEqual(manifest.ours("Role")["my-kvorum"]["rules"], [rule])
        self.assertEqual(manifest.ours("ClusterRole"), {})

    def test_the_token_goes_with_the_role_unless_that_is_provided(self) -> None:
        for is_provided in (False, True):
            manifest = Manifest(MINIMAL, f"rbac.create=false,rbac.provided={is_provided}")
            self.assertEqual(manifest.ours("Role") | manifest.ours("RoleBinding"), {})
            self.assertEqual("KVORUM_AUTOPILOT_STATEFULSET" in manifest.env, is_provided)
            self.assertEqual(any("projected" in volume for volume in manifest.pod["volumes"]), is_provided)

    def test_common_labels_and_annotations_reach_all_but_immutable_fields(self) -> None:
        manifest = Manifest(MINIMAL, ALL_OBJECTS, "commonLabels.team=a,commonAnnotations.owner=b")
        for item in [*manifest.objects, manifest.voters["template"]]:
            self.assertEqual((item["metadata"]["labels"]["team"], item["metadata"]["annotations"]["owner"]), ("a", "b"))
        self.assertEqual({**manifest.voters, "template": None}, {**Manifest(MINIMAL).voters, "template": None})

    def test_the_service_has_its_fields(self) -> None:
        settings = "type=LoadBalancer port=80 nodePort=30000 ipFamilies={IPv6} loadBalancerSourceRanges={::1/128} labels.a=b"
        services = Manifest(MINIMAL, "nameOverride=db", *(f"service.{setting}" for setting in settings.split())).ours("Service")
        self.assertEqual([service["spec"]["ipFamilies"] for service in services.values()], [["IPv6"], ["IPv6"]])
        self.assertEqual(services["my-db"]["metadata"]["labels"]["a"], "b")
        spec = services["my-db"]["spec"]
        self.assertEqual((spec["type"], spec["loadBalancerSourceRanges"]), ("LoadBalancer", ["::1/128"]))
        self.assertEqual(spec["ports"], [{"name": "client", "port": 80, "targetPort": 2379, "nodePort": 30000}])

    def test_each_step_towards_tls_has_its_urls(self) -> None:
        both = "http://0.0.0.0:2380,https://0.0.0.0:2380"
        steps = [("allow", both, "http"), ("prefer", both, "https"), ("require", "https://0.0.0.0:2380", "https")]
        for mode, listened, scheme in steps:
            flags = Manifest(MINIMAL, f"tls.enabled=true,tls.existingSecret=a,tls.mode={mode}").container["args"]
            self.assertIn(f"--listen-peer-urls={listened}", flags)
            self.assertIn(f"--initial-advertise-peer-urls={scheme}://", " ".join(flags))

    def test_without_persistence_there_are_no_claims(self) -> None:
        manifest = Manifest(MINIMAL, "persistence.enabled=false")
        self.assertNotIn("volumeClaimTemplates", manifest.voters)
        self.assertIn({"name": "data", "emptyDir": {}}, manifest.pod["volumes"])

    def test_a_restore_of_encrypted_backups_needs_an_identity(self) -> None:
        self.assert_refused("restore.identitySecret", MINIMAL, ENCRYPTED, "restore.from=s3://a")
        for setting in ("restore.identitySecret=a", "extraArgs={--backup-identity=/a}", "restore.from=/etcd.db"):
            Manifest(MINIMAL, ENCRYPTED, "restore.from=s3://a", setting)

    def test_values_that_cannot_work_are_refused(self) -> None:
        for setting, reason in {
            "replicas=2": "replicas",
            "tls.enable=true": "enable",
            "tls.enabled=true": "tls.existingSecret or tls.issuerRef",
            "autopilot.secret=short": "secret",
            "autopilot.existingSecret=a": "either autopilot.secret",
            "auth.resetAtRevision=3": "auth.enabled",
            "commonLabels.kvorum/cluster=a": "kvorum/cluster",
            f"nameOverride={'a' * 40}": "more than 40",
            "readinessProbe.enabled=false": "readinessProbe",
            "service.loadBalancerSourceRanges={::1/128}": "service.type=LoadBalancer",
            "zoneFromNode=true": "serviceAccount.create",
            "zoneFromNode=true,rbac.create=false": "rbac.provided",
        }.items():
            self.assert_refused(reason, MINIMAL, setting)
