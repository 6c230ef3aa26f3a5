"""Changes and failures of a closed cluster, while a client writes."""

from __future__ import annotations

import contextlib
import json
import ssl
import threading
import time

import release
from release import Release, Writer, manual
from stand_in import eventually, run

UPGRADE = "helm upgrade quorate deploy/helm --reuse-values"


class Operation(release.Namespace):
    def start(self, commands: list[str]) -> None:
        self.follow(commands)
        self.cluster = Release(self)
        self.cluster_id = self.cluster.wait_for_voters(3)
        self.writer = Writer(self.cluster)
        self.addCleanup(self.writer.stop)

    @contextlib.contextmanager
    def step(self, name: str, voters: int, restarts: bool = False):
        """Checks the cluster after a change. Unless it `restarts` them, the first three members must keep running."""
        started, processes = time.monotonic(), [self.cluster.pod(ordinal).process for ordinal in range(3)]
        yield
        self.assertEqual(self.cluster.wait_for_voters(voters), self.cluster_id, name)
        self.writer.wait_for_progress()
        if not restarts:
            self.assertEqual([process.poll() for process in processes], [None] * 3, name)
        print(f"\n  {name}: {time.monotonic() - started:.0f} s", end=" ", flush=True)

    def assert_nothing_is_lost(self, voters: int) -> None:
        self.writer.stop()
        for ordinal in range(voters):
            self.assertEqual(set(self.writer.acknowledged) - self.cluster.instances(ordinal, "written"), set())
            self.assertEqual(self.cluster.request(self.cluster.host(ordinal), "/v1/services", token=None)[0], 401)
        self.assertEqual(self.writer.cluster_ids, {self.cluster_id})
        self.assertEqual(self.logs().count("bootstrapping a cluster"), 1)
        print(f"\nCOUNT: {len(self.writer.acknowledged)} acknowledged writes in Kubernetes, none lost", flush=True)

    def test_changes_and_failures_need_no_manual_step_and_lose_no_write(self):
        self.start(release.installation())
        cluster = self.cluster
        self.assertEqual(cluster.request(cluster.service, "/v1/services", token=None)[0], 401)
        self.assertNotRegex(self.logs(), "chmod|variable .* has no effect")
        grow, roll_back = manual("Change the cluster")

        with self.step("rolling restart", 3, restarts=True):
            old = [cluster.pod(ordinal) for ordinal in range(3)]
            self.shell(f"{UPGRADE} --set 'settings.tls_names={{quorate.example.com}}' --wait")
        for pod in old:
            self.assertTrue(pod.log.read_text().endswith("exit code 0\n"), pod.log)
        with self.step("3 to 5", 5):
            self.follow([grow])
        with self.step("5 to 3", 3):
            self.shell(f"{UPGRADE} --set replicas=3 --wait")
            self.assertEqual(len(cluster.members()), 3)
        with self.step("3 to 5 with the volumes of removed members", 5):
            self.follow([grow])
        with self.step("rollback to 3", 3):
            self.follow([roll_back])
            self.assertEqual(len(cluster.members()), 3)
        with self.step("a lost volume", 3, restarts=True):
            lost = cluster.members()[cluster.host(1)]["id"]
            self.follow(manual("Failures"))
            eventually("a new member", lambda: cluster.members()[cluster.host(1)]["id"] != lost)
        with self.step("all pods deleted", 3, restarts=True):
            cluster.delete_pods(0, 1, 2)
        with self.step("a rotation", 3):
            self.rotate_secret()
        with self.step("an eviction after the rotation", 3, restarts=True):
            self.evict_one_pod_of_two()

        self.assert_nothing_is_lost(3)
        members = [pod for pod in self.pods() if pod.name.removeprefix("quorate-").isdigit()]
        self.assertEqual([pod.log.name for pod in members if pod.restarts], [], "members have crashed")

    def rotate_secret(self) -> None:
        cluster = self.cluster
        copy, *store = manual("Cluster secret")
        self.follow([copy, "quorate secret create new.secret"])
        old, new = ((self.directory / f"{name}.secret").read_text() for name in ("quorate", "new"))
        backup = self.newest("quorate-backup")
        for text in (old + new, new + old, new):
            (self.directory / "quorate.secret").write_text(text)
            self.follow(store)
            cluster.trust_secret()
            self.assertEqual(self.secret("quorate-chart-credentials", "ca.crt"), cluster.authority.read_text())
            self.writer.wait_for_progress()
        eventually("the new credentials", lambda: run(*backup.enter, "quorate", "status"))

    def test_released_chart_with_own_certificates_upgrades_rolls_back_and_renews_them(self):
        *preparation, installation = manual("Own certificates")
        self.start([*preparation, self.with_released_chart(installation)])
        upgrade = installation.replace("helm install", "helm upgrade")
        verify = "--set settings.tls_client_ca_file=/etc/quorate/tls/ca.crt"
        for command in (upgrade, "helm rollback quorate --wait", f"{upgrade} --reuse-values {verify}"):
            with self.step(command, 3, restarts=True):
                self.shell(command)
        with self.step("renewed Secrets", 3):
            self.renew_secrets()
        self.assertNotIn("quorate-cluster-secret", self.shell("kubectl get secrets"))
        self.assert_nothing_is_lost(3)

    def renew_secrets(self) -> None:
        cluster, old_token = self.cluster, self.cluster.token
        for name in ("server", "peer"):
            self.shell(f"quorate tls issue {name} --dir certificates --renew --valid-for 2y")
            files = {"ca.crt": "ca.pem", "tls.crt": f"{name}.pem", "tls.key": f"{name}-key.pem"}
            self.put_secret(f"quorate-{name}", {key: f"certificates/{file}" for key, file in files.items()})
        cluster.token = self.put_token("admin")
        certificate = ssl.PEM_cert_to_DER_cert((self.directory / "certificates/server.pem").read_text())

        def is_renewed(host: str) -> bool:
            with contextlib.closing(cluster.connect(host)) as connection:
                connection.connect()
                assert connection.sock.getpeercert(binary_form=True) == certificate, "the old certificate is in use"
            cluster.json(host, "/v1/services")
            peer = cluster.json(host, "/v1/status")["security"]["peer"]
            assert int(peer["certificateExpiresMs"]) > 400 * 86_400_000, peer
            return cluster.request(host, "/v1/services", token=old_token)[0] == 401

        eventually("the new Secrets", lambda: all(is_renewed(cluster.host(ordinal)) for ordinal in range(3)))

    def evict_one_pod_of_two(self) -> None:
        def evict(name: str) -> str:
            eviction = json.dumps({"apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": name}})
            path = f"/api/v1/namespaces/{self.namespace}/pods/{name}/eviction"
            return f"echo '{eviction}' | kubectl create --raw {path} -f -"

        eventually("the budget", lambda: self.get("pdb/quorate")["status"]["disruptionsAllowed"] == 1)
        old = self.cluster.pod(0)
        with release.node.holding("start", self.namespace, "quorate-0"):
            self.shell(evict("quorate-0"))
            self.assertIn("disruption budget", self.refused(evict("quorate-1")))
        eventually("a new pod", lambda: self.cluster.pod(0) is not old)

    def test_shrinking_leaves_no_dead_voter_and_needs_all_remaining_members(self):
        self.start(release.installation())
        cluster = self.cluster
        with self.step("3 to 5", 5):
            self.shell(f"{UPGRADE} --set replicas=5 --wait")

        with (
            self.step("5 to 3 is refused", 5, restarts=True),
            release.node.holding("start", self.namespace, "quorate-1"),
        ):
            cluster.stop_pods(1)
            self.assertIn("quorate-shrink", self.refused(f"{UPGRADE} --set replicas=3 --timeout 10m"))
            self.assertIn("(quorate-1) does not respond", self.shell("kubectl logs job/quorate-shrink"))
            self.assertEqual(self.get("statefulset/quorate")["spec"]["replicas"], 5)
            self.assertEqual(len(cluster.members()), 5)

        with self.step("members restart and lose a volume while the cluster shrinks to one", 1, restarts=True):
            # Helm waits for the status of the first Job.
            with release.node.holding("result", self.namespace, "quorate-shrink"):
                upgrade = threading.Thread(target=self.shell, args=(f"{UPGRADE} --set replicas=1 --wait",))
                upgrade.start()
                eventually("the demotions", lambda: cluster.voters() == 1)
                eventually("the end of the Job", lambda: self.newest("quorate-shrink").process.poll() == 0)
                cluster.delete_pods(4)
                cluster.delete_pods(3, with_volumes=True)
                eventually("both", lambda: all(cluster.request(cluster.host(n), "/readyz")[0] == 200 for n in (3, 4)))
                self.assertEqual(eventually("the replacement", cluster.voters), 1)
            upgrade.join()
            self.assertEqual(len(cluster.members()), 1)
            self.assertIn("STATUS: deployed", self.shell("helm status quorate"))
        self.assert_nothing_is_lost(1)

    def newest(self, prefix: str):
        return [pod for pod in self.pods() if pod.name.startswith(prefix)][-1]
