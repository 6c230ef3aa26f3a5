"""Restarts, outages, and two Kubernetes clusters with one Quorate."""

from __future__ import annotations

import re
import shutil
import time

from installation import OnlySync, Sync, SyncTest, east, west
from sides import LABEL
from stand_in import eventually, run

OUTAGE_SECONDS = 60

# The methods that change instances, leases or keys. A renewal does not.
QUORATE_WRITES = r"Registry\.(?:WriteBatch|Register|Deregister|SetAvailability)|Leases\.(?:Grant|Revoke)|Keys\.Transact"


def populate(sync: Sync) -> None:
    """Creates something of each state, for both directions."""
    sync.workloads.add_service("web")
    for number in (1, 2, 3):
        sync.workloads.add_pod(f"web-{number}", f"10.1.0.{number}", port=8080 + number % 2, is_ready=number != 2)
        sync.catalog.register("db", f"db-{number}", f"192.0.2.{number}", zone="a")
    sync.workloads.delete("pods", "web-3")
    sync.catalog.call("POST", "db/instances/db-3/drain")


def quorate_writes(sync: Sync) -> int:
    """The requests for writes that a member has received over gRPC, which only the sync uses for these methods."""
    with sync.catalog.open("GET", "/metrics") as response:
        pattern = rf'^quorate_requests_total{{protocol="grpc",method="(?:{QUORATE_WRITES}).* (\d+)$'
        return sum(map(int, re.findall(pattern, response.read().decode(), re.MULTILINE)))


def state(sync: Sync) -> list[list]:
    """The versions of all instances and objects, and the requested writes in Kubernetes, without the markers."""
    parts = [sync.catalog.versions().items(), sync.workloads.versions().items(), sync.writes()]
    return [[item for item in part if "marker" not in str(item)] for part in parts]


class Failures(SyncTest):
    def wait_for_population(self, sync: Sync) -> None:
        states = {"east.web-1": "enabled", "east.web-2": "disabled", "east.web-3": "draining"}
        self.wait_for(lambda: sync.catalog.states("web"), states)
        self.wait_for(lambda: sync.workloads.addresses("db"), ["192.0.2.1", "192.0.2.2"])
        self.wait_for(lambda: sum("/db" in write and "empty" not in write for write in sync.writes()), 2)

    def send_markers(self, sync: Sync) -> None:
        """Sends a new service in each direction. When both have arrived, the sync has handled all earlier changes."""
        sync.workloads.add_pod("marker-1", "10.1.0.99")
        sync.workloads.add_service("marker")
        sync.catalog.register("db-marker", "marker-1", "192.0.2.99")
        self.wait_for(lambda: sync.catalog.resolve("marker"), ["east.marker-1"])
        self.wait_for(lambda: sync.workloads.addresses("db-marker"), ["192.0.2.99"])

    def test_restart_writes_nothing_and_catches_up(self):
        sync = OnlySync(self, east(), self.start_quorate())
        workloads, catalog = sync.workloads, sync.catalog
        populate(sync)
        catalog.register("db-empty", "gone", "192.0.2.9")
        sync.install()
        self.wait_for_population(sync)
        self.wait_for(lambda: workloads.addresses("db-empty"), ["192.0.2.9"])
        catalog.call("DELETE", "db-empty/instances/gone")
        self.wait_for(lambda: sum(write.startswith("delete ") for write in sync.writes()), 1)
        before, written = state(sync), quorate_writes(sync)
        self.assertGreater(written, 0)

        def assert_no_writes() -> None:
            self.wait_for(lambda: [sync.metric("instances", direction=way) for way in ("import", "export")], [3, 2])
            self.assertEqual((sync.metric("writes_total"), quorate_writes(sync)), (0, written))

        stopped = sync.pod.process
        sync.restart()
        self.assertEqual(stopped.returncode, 0)
        assert_no_writes()
        killed = sync.pod.process
        killed.kill()
        eventually("a new process", lambda: sync.pod.process is not killed)
        assert_no_writes()
        self.send_markers(sync)
        self.assertEqual(state(sync), before)
        # An instance, a Service and a slice.
        self.wait_for(lambda: sync.metric("writes_total"), 3)

        with sync.node.holding("start", sync.namespace, "quorate-sync"):
            sync.shell(f"kubectl delete pod {sync.pod.name}")
            workloads.delete("services", "marker")
            workloads.report("web-2", is_ready=True)
            catalog.call("DELETE", "db/instances/db-1")
        self.wait_for(lambda: (catalog.resolve("web"), catalog.resolve("marker")), (["east.web-1", "east.web-2"], []))
        self.wait_for(lambda: workloads.addresses("db"), ["192.0.2.2"])

    def test_outage_of_either_side_for_a_minute_deletes_nothing(self):
        # Each kind of outage has a sync of its own, so that all share the minute.
        healthy, killed, divided = self.start_quorate(), self.start_quorate(), self.start_quorate(3)
        syncs = {
            "the control plane is killed": OnlySync(self, west(), self.start_quorate()),
            "packets to the API server are dropped": OnlySync(self, east(), healthy, shop=f"{self.shop}-1"),
            "Quorate is killed": OnlySync(self, east(), killed, shop=f"{self.shop}-2"),
            "Quorate has no quorum": OnlySync(self, east(), divided, shop=f"{self.shop}-3"),
        }
        stopped, cut_off, *without_quorate = syncs.values()
        for sync in syncs.values():
            populate(sync)
            # These leases would lapse during the outage, if Quorate counted that time.
            sync.install("--set sync.leaseTtl=45s" if sync in without_quorate else "", waits=False)
        for sync in syncs.values():
            self.wait_for_population(sync)
        before = {name: state(sync) for name, sync in syncs.items()}
        processes = [sync.pod.process for sync in syncs.values()]

        firewall = ["nsenter", f"--target={cut_off.pod.process.pid}", "--net", "nft"]
        chain = f"type filter hook output priority 0; tcp dport {cut_off.control_plane.port} drop;"
        run(*firewall, f"table ip outage {{ chain output {{ {chain} }}; }}")
        killed.kill()
        divided.kill(1, 2)
        stopped.control_plane.stop()
        end = time.monotonic() + OUTAGE_SECONDS
        try:
            while time.monotonic() < end:
                for sync in (stopped, cut_off):
                    self.assertEqual(sync.catalog.resolve("web"), ["east.web-1"])
                for sync in without_quorate:
                    self.assertEqual(sync.workloads.addresses("db"), ["192.0.2.1", "192.0.2.2"])
                time.sleep(1)
            for name, sync in syncs.items():
                self.assertEqual((sync.get("/livez")[0], sync.get("/readyz")[0]), (200, 503), name)
                self.assertGreater(sync.metric("problems", reason="unavailable"), 0, name)
        finally:
            run(*firewall, "delete table ip outage")
            killed.start()
            divided.start()
            stopped.control_plane.start()

        for name, sync in syncs.items():
            sync.wait_until_ready()
            self.send_markers(sync)
            self.assertEqual(state(sync), before[name], name)
            self.wait_for(lambda sync=sync: sync.get("/problems"), (200, ""))
        self.assertEqual([process.poll() for process in processes], [None] * len(syncs))
        print(f"\nFIRED: for {OUTAGE_SECONDS} s beside the sync: {'; '.join(syncs)}", flush=True)

    def test_sync_is_not_ready_while_its_writes_are_denied(self):
        sync = OnlySync(self, east(), self.start_quorate())
        sync.install()
        role = f"kubectl get role --namespace {self.shop} --output json"
        sync.shell(f"{role} | sed s/create/get/ | kubectl replace -f -")
        sync.catalog.register("db", "db-1", "192.0.2.1")
        sync.wait_until_ready(False)
        self.assertIn(f"export {self.shop}/db: denied", sync.get("/readyz")[1])
        sync.shell("helm upgrade quorate deploy/helm --reuse-values --force-conflicts")
        sync.wait_until_ready()
        self.wait_for(lambda: sync.workloads.addresses("db"), ["192.0.2.1"])

    def test_lost_permissions_let_imports_lapse_and_keep_exports(self):
        sync = OnlySync(self, east(), self.start_quorate())
        workloads, catalog = sync.workloads, sync.catalog
        populate(sync)
        sync.install("--set sync.leaseTtl=6s")
        self.wait_for_population(sync)

        # The sync must not confirm pods that it cannot see, because their addresses are reused.
        sync.shell(f"kubectl delete rolebinding --namespace {self.shop} --all")
        eventually("a denied watch", lambda: sync.metric("problems", direction="import", reason="denied"))
        self.wait_for(lambda: catalog.resolve("web"), [])
        workloads.report("web-1", is_ready=False)
        workloads.report("web-2", is_ready=True)
        sync.shell("helm upgrade quorate deploy/helm --reuse-values")
        self.wait_for(lambda: catalog.resolve("web"), ["east.web-2"])

        # A watch of Quorate omits a service that the token may not read, which must not look like an empty service.
        before = workloads.versions()
        sync.shell(f"quorate role set sync-east 'key-write default/quorate-kubernetes/east' 'read {self.shop}/db-*'")
        sync.shell(f"kubectl delete pod {sync.pod.name}")
        self.wait_for(lambda: sync.metric("problems", direction="export", reason="denied"), 1)
        self.assertEqual(workloads.versions(), before)

    def test_new_quorate_cluster_changes_no_export_until_it_is_accepted(self):
        quorate = self.start_quorate()
        sync = OnlySync(self, east(), quorate)
        populate(sync)
        sync.install()
        self.wait_for_population(sync)
        before = sync.workloads.versions()

        quorate.kill()
        shutil.rmtree(quorate.directory / "data-0")
        quorate.start()
        sync.catalog.register("db", "db-7", "192.0.2.7")
        eventually("a refused token", lambda: sync.metric("problems", reason="denied"))
        rules = f"'key-write default/quorate-kubernetes/east' 'register {self.shop}/*'"
        sync.shell("grep --only-matching 'qrt_[0-9a-f_]*' east.json >east.token")
        sync.shell(f"quorate role set sync {rules} && quorate token create --role sync --from-file east.token")
        self.wait_for(lambda: sync.metric("problems", reason="cluster_changed"), 1)
        self.wait_for(lambda: sync.catalog.resolve("web"), ["east.web-1"])
        self.assertEqual(sync.workloads.versions(), before)

        cluster_id = sync.catalog.request("GET", "/v1/status")["header"]["clusterId"]
        self.assertIn(f"--accept-cluster {cluster_id}", sync.pod.log.read_text())
        sync.upgrade(f"sync.acceptCluster={cluster_id}")
        self.wait_for(lambda: sync.workloads.addresses("db"), ["192.0.2.7"])

    def test_two_clusters_keep_the_instances_of_each_other_and_nothing_loops(self):
        quorate = self.start_quorate()
        first, second = OnlySync(self, east(), quorate, "east"), OnlySync(self, west(), quorate, "west")
        catalog = first.catalog
        # Both clusters have `web`, with a pod of the same name. Each has another service that the other cluster lacks.
        for number, (sync, own) in enumerate([(first, "api"), (second, "cart")], start=1):
            for service in ("web", own):
                sync.workloads.add_pod(f"{service}-1", f"10.{number}.0.1")
                sync.workloads.add_service(service)
        foreign = [sync.workloads.get("services", "web") for sync in (first, second)]
        catalog.register("db", "db-1", "192.0.2.1")
        for sync in (first, second):
            sync.install(pattern="*")
        expected = {"web/east.web-1", "web/west.web-1", "api/east.api-1", "cart/west.cart-1", "db/db-1"}
        self.wait_for(lambda: set(catalog.versions()), expected)
        for sync, web in [(first, "10.1.0.1"), (second, "10.2.0.1")]:
            visible = {"web": [web], "api": ["10.1.0.1"], "cart": ["10.2.0.1"], "db": ["192.0.2.1"]}
            self.wait_for(sync.workloads.addresses_by_service, visible)
            self.wait_for(lambda sync=sync: sync.metric("problems", reason="foreign"), 1)
        before = catalog.versions()

        # Not even the label turns an export into an import.
        (exported,) = second.workloads.slices("api")
        second.workloads.patch("services", "api", {"metadata": {"labels": LABEL}})
        second.workloads.patch("endpointslices", exported["metadata"]["name"], {"metadata": {"labels": LABEL}})
        second.restart()
        self.send_markers(first)
        self.wait_for(lambda: second.workloads.addresses("marker"), ["10.1.0.99"])
        self.wait_for(lambda: second.workloads.addresses("db-marker"), ["192.0.2.99"])
        self.assertEqual(dict(state(first)[0]), before)
        for sync, services in [(first, 3), (second, 4)]:
            # One Service and one slice for each export.
            self.wait_for(lambda sync=sync: [write.split()[0] for write in sync.writes()], ["create"] * 2 * services)

        # An instance that leaves one cluster is not kept alive by its export in the other cluster.
        first.workloads.delete("pods", "api-1", gracePeriodSeconds=0)
        self.wait_for(lambda: (catalog.instances("api"), second.workloads.addresses("api")), ({}, []))

        second.shell(f"quorate role set sync-west 'key-write default/quorate-kubernetes/*' 'register {self.shop}/*'")
        with_wrong_name = second.command("--purge").replace("--cluster-name=west", "--cluster-name=east")
        self.assertIn("cluster name is taken", self.refused(with_wrong_name))
        second.purge()
        self.assertEqual(dict(state(first)[0]), {name: before[name] for name in ("db/db-1", "web/east.web-1")})
        self.assertEqual(set(second.workloads.all("services")), {"web", "cart"})
        self.assertEqual([sync.workloads.get("services", "web") for sync in (first, second)], foreign)
