"""Deployments of rendered manifests."""

from __future__ import annotations

import json

import release
import yaml
from release import Release, manual
from stand_in import PATIENCE, eventually

WAIT = f"kubectl wait --for condition=Complete jobs --all --timeout {PATIENCE}s"


class Rendered(release.Namespace):
    def setUp(self) -> None:
        super().setUp()
        *self.preparation, _ = release.installation()
        self.render, self.delete_jobs, *self.before, self.apply, self.demote = manual("Other tools than Helm")

    def deploy(self, values: str = "", flags: str = "") -> None:
        self.follow([f"{self.render} {values}", self.delete_jobs, *self.before, f"{self.apply} {flags}", WAIT])

    def fill(self) -> None:
        self.cluster = Release(self)
        self.cluster_id = self.cluster.wait_for_voters(3)
        eventually("a write", lambda: self.cluster.register("web", "web-1"))

    def assert_intact(self, voters: int = 3) -> None:
        cluster = self.cluster
        self.assertEqual(cluster.wait_for_voters(voters), self.cluster_id)
        self.assertEqual(cluster.instances(0, "web"), {"web-1"})
        for token, status in [(self.secret("quorate-chart-credentials", "backup.token"), 200), (None, 401)]:
            self.assertEqual(cluster.request(cluster.host(0), "/v1/services", token=token)[0], status)

    def lose_all_volumes(self) -> None:
        """Checks that the nodes then only try to join."""
        self.cluster.delete_pods(0, 1, 2, with_volumes=True)
        for ordinal in range(3):
            eventually("the wait", lambda n=ordinal: "has accepted the node yet" in self.cluster.pod(n).log.read_text())
            self.assertEqual(self.cluster.request(self.cluster.host(ordinal), "/readyz")[0], 503)
        self.assertEqual(self.logs().count("bootstrapping a cluster"), 1)

    def test_manifests_install_and_upgrade_and_restore_after_the_loss_of_all_volumes(self):
        self.follow([*self.preparation, self.render, self.apply, WAIT])
        self.fill()
        secret = self.get("secret/quorate-cluster-secret")
        # Neither needs the deletion of the Jobs. The change to server-side apply takes over the fields.
        changed = f"{self.render} --set settings.log_format=json,backup.every=5s,podLabels.team=a"
        self.follow([self.apply, changed, f"{self.apply} --server-side --force-conflicts", WAIT])
        self.assert_intact()
        eventually("a snapshot", lambda: "saved " in self.shell("kubectl logs deployment/quorate-backup"))

        self.lose_all_volumes()
        self.follow([self.delete_jobs, f"{self.apply} --server-side"])
        self.lose_all_volumes()
        self.deploy("--set stopped=true")
        self.follow([manual("Restore a backup")[1]])
        self.deploy("--set restore.snapshot=newest")
        self.deploy(flags="--prune --selector app.kubernetes.io/instance=quorate")
        self.assertNotIn("deletionTimestamp", self.get("pvc/data-quorate-0")["metadata"])
        self.cluster_id = self.cluster.wait_for_voters(3)
        self.assert_intact()

        self.shell("kubectl delete -f quorate.yaml")
        eventually("the end of the record", lambda: "quorate-created" not in self.shell("kubectl get configmaps"))
        self.assertEqual(self.get("secret/quorate-cluster-secret"), secret)

    def test_manifests_grow_and_shrink(self):
        self.follow(self.preparation)
        self.deploy()
        self.fill()
        for replicas in (5, 1, 3):
            self.deploy(f"--set replicas={replicas}")
            self.assert_intact(replicas)
        self.follow([self.demote, f"{self.render} --set replicas=1", self.delete_jobs, self.apply, WAIT])
        self.assert_intact(1)

    def test_phases_of_argo_cd_protect_a_cluster_in_the_namespace_of_kustomize(self):
        self.follow([*self.preparation, self.render.replace("registry", "elsewhere")])
        kustomization = {"namespace": self.namespace, "resources": ["quorate.yaml"]}
        (self.directory / "kustomization.yaml").write_text(json.dumps(kustomization))
        phases = {"pre": [], "": [], "post": []}
        for found in yaml.safe_load_all(self.shell("kubectl kustomize")):
            phases[found["metadata"].get("annotations", {}).get("helm.sh/hook", "").split("-")[0]].append(found)

        def sync(phase: str) -> None:
            (self.directory / "phase.yaml").write_text(yaml.safe_dump_all(phases[phase]))
            self.follow(["kubectl apply --server-side -f phase.yaml", WAIT])

        # The last phase never begins if any other pod is not ready.
        sync("pre")
        sync("")
        self.fill()
        self.assert_intact()
        self.lose_all_volumes()

    def test_manifests_keep_the_quorum_of_a_released_open_cluster_and_name_the_choice(self):
        self.follow([*self.preparation, self.with_released_chart(self.render), self.apply, WAIT])
        cluster = Release(self, is_open=True)
        self.cluster_id = cluster.wait_for_voters(3)
        last = cluster.pod(2)

        self.follow([self.render, self.apply])
        eventually("the choice", lambda: "with the value insecure=true" in self.logs())
        eventually("the last pod", lambda: cluster.pod(2) is not last and "waits" in cluster.pod(2).log.read_text())
        eventually("a write", lambda: cluster.register("web", "web-1"))

        self.deploy("--set insecure=true")
        self.assertEqual(cluster.wait_for_voters(3), self.cluster_id)
        self.cluster = Release(self)
        self.deploy(flags="--prune --selector app.kubernetes.io/instance=quorate")
        self.assert_intact()
