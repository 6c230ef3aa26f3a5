"""Deployments of rendered manifests, and upgrades from the chart of version 0.3.0."""

from __future__ import annotations

import json

import release
import yaml
from release import Release, manual
from stand_in import PATIENCE, REPOSITORY, eventually
from stand_in.image import version

RELEASE_TWO = "6958e6b7"
WAIT = f"kubectl wait --for condition=Complete jobs --all --timeout {PATIENCE}s"


class Rendered(release.Namespace):
    def setUp(self) -> None:
        super().setUp()
        *self.preparation, self.installation = manual("TLS and tokens")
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
        for token, status in [((self.directory / "backup.token").read_text(), 200), (None, 401)]:
            self.assertEqual(cluster.request(cluster.host(0), "/v1/services", token=token)[0], status)

    def lose_all_volumes(self) -> None:
        """Checks that the nodes then only try to join."""
        self.cluster.delete_pods(0, 1, 2, with_volumes=True)
        for ordinal in range(3):
            eventually("the wait", lambda n=ordinal: "has accepted the node yet" in self.cluster.pod(n).log.read_text())
            self.assertEqual(self.cluster.request(self.cluster.host(ordinal), "/readyz")[0], 503)
        self.assertEqual(self.logs().count("bootstrapping a cluster"), 1)

    def with_old_chart(self, command: str) -> str:
        """The same command with the chart of 0.3.0, and the only image that the node has."""
        try:
            self.shell(f"mkdir old; git -C {REPOSITORY} archive {RELEASE_TWO} deploy | tar -x -C old")
        except AssertionError:
            self.skipTest("the history lacks version 0.3.0")
        return command.replace("deploy/helm", f"old/deploy/helm --set image.tag={version()}")

    def test_manifests_install_and_upgrade_and_restore_after_the_loss_of_all_volumes(self):
        self.follow(self.preparation)
        self.deploy()
        self.fill()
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

    def test_manifests_grow_and_shrink(self):
        self.follow(self.preparation)
        self.deploy()
        self.fill()
        for replicas in (5, 1, 3):
            self.deploy(f"--set replicas={replicas}")
            self.assert_intact(replicas)
        self.cluster.execute(0, *self.demote.replace("registry", self.namespace).split(" -- quorate ")[1].split())
        self.follow([f"{self.render} --set replicas=1", self.delete_jobs, self.apply, WAIT])
        self.assert_intact(1)

    def test_phases_of_argo_cd_protect_a_cluster_in_the_namespace_of_kustomize(self):
        (values,) = (command for command in self.preparation if "values.yaml" in command)
        self.follow([values, self.render.replace("registry", "elsewhere")])
        kustomization = {"namespace": self.namespace, "resources": ["quorate.yaml"]}
        (self.directory / "kustomization.yaml").write_text(json.dumps(kustomization))
        phases = {"pre": [], "": [], "post": []}
        for found in yaml.safe_load_all(self.shell("kubectl kustomize")):
            phases[found["metadata"].get("annotations", {}).get("helm.sh/hook", "").split("-")[0]].append(found)

        def sync(phase: str) -> None:
            (self.directory / "phase.yaml").write_text(yaml.safe_dump_all(phases[phase]))
            self.follow(["kubectl apply --server-side -f phase.yaml", WAIT])

        # Not even the Secrets exist in the first phase. The last one never begins if any other pod is not ready.
        sync("pre")
        self.follow(self.preparation)
        sync("")
        self.fill()
        self.assert_intact()
        self.lose_all_volumes()

    def test_helm_upgrades_and_rolls_back_the_released_chart(self):
        self.follow([*self.preparation, self.with_old_chart(self.installation)])
        self.fill()
        upgrade = self.installation.replace("helm install", "helm upgrade")
        for command in (upgrade, "helm rollback quorate --wait", f"{upgrade} --reuse-values"):
            self.shell(command)
            self.assert_intact()
        self.lose_all_volumes()

    def test_manifests_upgrade_those_of_the_released_chart(self):
        self.follow([*self.preparation, self.with_old_chart(self.render)])
        # That chart records the cluster in a ConfigMap, which its next object empties. A pod that starts between the
        # two only tries to join, so both come before the pods.
        manifests = self.directory / "quorate.yaml"
        objects = filter(None, yaml.safe_load_all(manifests.read_text()))
        manifests.write_text(yaml.safe_dump_all(sorted(objects, key=lambda it: it["kind"] != "ConfigMap")))
        self.follow([self.apply, WAIT])
        self.fill()
        self.deploy()
        self.assert_intact()
        self.deploy(flags="--prune --selector app.kubernetes.io/instance=quorate")
        self.lose_all_volumes()
