"""The loss of a majority of the volumes, and the restore of the manual."""

from __future__ import annotations

import re
import time

import release
import yaml
from release import Release, manual
from stand_in import eventually

# Nodes without data would create a cluster after three to five seconds.
OBSERVATION = 15


class Restore(release.Namespace):
    def setUp(self) -> None:
        super().setUp()
        *preparation, installation = release.installation()
        self.follow(preparation)
        values = yaml.safe_load((self.directory / "values.yaml").read_text())
        values["backup"] = {"every": "5s", "keep": 1000}
        (self.directory / "values.yaml").write_text(yaml.safe_dump(values))
        self.follow([installation])
        self.cluster = Release(self)
        self.old_id = self.cluster.wait_for_voters(3)

    def save(self, instance: str) -> str:
        """Registers an instance, and returns the name of a snapshot that contains it."""

        def snapshots() -> list[str]:
            return re.findall(r"saved \S+/(\S+\.snapshot)", self.shell("kubectl logs deployment/quorate-backup"))

        eventually("a write", lambda: self.cluster.register("web", instance))
        # The next snapshot may have begun before the write.
        known = len(snapshots())
        return eventually("a snapshot", lambda: snapshots()[known + 1 :])[0]

    def assert_no_cluster_forms(self, *empty: int) -> None:
        for ordinal in empty:
            log = f"kubectl logs quorate-{ordinal}"
            eventually("the advice", lambda log=log: "docs/operate/backups.md#restore" in self.shell(log))
        end = time.monotonic() + OBSERVATION
        while time.monotonic() < end:
            for host in map(self.cluster.host, empty):
                self.assertEqual(
                    eventually("a response", lambda host=host: self.cluster.request(host, "/readyz"))[0], 503
                )
            time.sleep(0.5)
        eventually("no ready pod", lambda: not self.get("statefulset/quorate")["status"].get("readyReplicas"))
        self.assertEqual(self.logs().count("bootstrapping a cluster"), 1)
        self.assertEqual([self.cluster.pod(ordinal).restarts for ordinal in empty], [0] * len(empty))

    def assert_restored(self, instances: set[str]) -> None:
        self.assertNotEqual(self.cluster.wait_for_voters(3), self.old_id)
        for ordinal in range(3):
            self.assertEqual(self.cluster.instances(ordinal, "web"), instances)
        self.assertEqual(self.cluster.request(self.cluster.service, "/v1/services", token=None)[0], 401)
        self.assertEqual(self.logs().count("bootstrapping a cluster"), 1)
        self.save("after-the-restore")

    def test_lost_majority_creates_no_cluster_and_the_manual_restores_the_newest_backup(self):
        self.save("first")
        self.save("second")
        self.cluster.delete_pods(0, 1, with_volumes=True)
        self.assert_no_cluster_forms(0, 1)

        # Neither needs a quorum.
        self.shell("helm upgrade quorate deploy/helm -f values.yaml --set service.annotations.a=b")
        self.shell("helm rollback quorate")
        stop, delete, restore, start, _ = manual("Restore a backup")
        self.assertIn("data-quorate-0", self.refused(restore), "the claim still exists")

        self.follow([stop, delete, restore, start])
        self.assert_restored({"first", "second"})

    def test_loss_of_all_volumes_creates_no_cluster_and_a_new_release_restores_an_older_backup(self):
        older = self.save("first")
        self.save("second")
        self.cluster.delete_pods(0, 1, 2, with_volumes=True)
        self.assert_no_cluster_forms(0, 1, 2)

        self.shell("helm uninstall quorate --cascade foreground --wait=legacy")
        _, delete, restore, start, _ = manual("Restore a backup")
        self.follow([delete])
        error = self.refused(restore.replace("newest", "missing.snapshot"))
        self.assertIn("missing.snapshot", error, "Helm prints the log of the Job")
        self.get("configmap/quorate-created")

        self.follow([restore.replace("newest", older), start])
        self.assert_restored({"first"})
