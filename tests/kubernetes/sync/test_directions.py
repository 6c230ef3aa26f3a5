"""What each direction copies, and what it leaves alone."""

from __future__ import annotations

import json
import os
from pathlib import Path

import release
import yaml
from installation import OnlySync, Sync, SyncTest, east
from release import Release, manual
from sides import LABEL, Catalog
from stand_in import eventually


def endpoints(instance: dict) -> list[tuple[str, str, int]]:
    return [(found["protocol"], found["address"], found["port"]) for found in instance["endpoints"]]


class WithMembers(SyncTest):
    def test_pods_and_instances_cross_with_their_states_until_the_purge(self):
        self.follow(release.installation())
        members = Release(self)
        catalog = Catalog(members.host(0), 7300, members.authority, members.token, self.shop)
        sync = Sync(self, east(), self.namespace, catalog)
        sync.workloads.add_service("web", labels={})
        sync.workloads.add_service("private", labels={})
        sync.workloads.add_pod("private-1", "10.1.0.9")
        self.follow(command.replace("shop", self.shop) for command in manual("Sync"))
        sync.wait_until_ready()

        self.import_pods(sync)
        self.export_instances(sync, members)
        self.assertEqual(catalog.instances("private"), {})
        self.wait_for(lambda: sync.get("/problems"), (200, ""))
        (self.directory / "metrics").write_text(sync.get("/metrics")[1])
        self.shell("promtool check metrics <metrics")
        self.assert_least_privileges(members)

        self.follow(manual("Remove the sync"))
        self.assertEqual(set(sync.workloads.all("services")), {"web", "private"})
        self.assertEqual(sync.workloads.slices("db"), [])
        self.wait_for(lambda: set(catalog.versions()), {"db/db-1", "db/db-2", "cache/cache-1"})
        self.wait_for(lambda: catalog.request("GET", "/v1/leases")["leases"], [])
        self.wait_for(lambda: catalog.request("GET", "/v1/keys")["entries"], [])

    def import_pods(self, sync: Sync) -> None:
        workloads, catalog = sync.workloads, sync.catalog

        def expect(first: str | None) -> None:
            states = {"east.web-2": "enabled", **({"east.web-1": first} if first else {})}
            self.wait_for(lambda: catalog.states("web"), states)
            self.assertEqual(catalog.resolve("web"), sorted(name for name in states if states[name] == "enabled"))

        workloads.add_pod("web-1", "10.1.0.1", zone="a", version="1.4.0", is_ready=False)
        # With another number for the named port, this pod is in a slice of its own.
        workloads.add_pod("web-2", "10.1.0.2", zone="b", version="2.0", port=8081)
        expect("disabled")
        first, second = (catalog.instances("web")[f"east.web-{number}"] for number in (1, 2))
        self.assertEqual([first[key] for key in ("zone", "version", "owner")], ["a", "1.4.0", "kubernetes/east"])
        self.assertEqual([second[key] for key in ("zone", "version")], ["b", "2.0"])
        self.assertEqual(endpoints(first), [("grpc", "10.1.0.1", 9090), ("http", "10.1.0.1", 8080)])
        self.assertEqual(endpoints(second), [("grpc", "10.1.0.2", 9090), ("http", "10.1.0.2", 8081)])

        # With this field, Kubernetes calls every endpoint ready.
        for publishes_unready in (False, True):
            workloads.patch("services", "web", {"spec": {"publishNotReadyAddresses": publishes_unready}})
            workloads.report("web-1", is_ready=True)
            expect("enabled")
            workloads.report("web-1", is_ready=False)
            expect("disabled")
        workloads.report("web-1", is_ready=True)
        expect("enabled")
        workloads.patch("pods", "web-2", {"metadata": {"labels": {"app.kubernetes.io/version": "2.1"}}})
        self.wait_for(lambda: catalog.instances("web")["east.web-2"]["version"], "2.1")
        workloads.delete("pods", "web-1")
        expect("draining")
        workloads.delete("pods", "web-1", gracePeriodSeconds=0)
        expect(None)

    def export_instances(self, sync: Sync, members: Release) -> None:
        workloads, catalog = sync.workloads, sync.catalog
        catalog.register("cache", "cache-1", "192.0.2.9")
        catalog.register("db", "db-1", "192.0.2.1", zone="a")
        catalog.register("db", "db-2", "192.0.2.2", zone="b")
        self.wait_for(lambda: workloads.addresses("db"), ["192.0.2.1", "192.0.2.2"])
        service, (found,) = workloads.get("services", "db"), workloads.slices("db")
        self.assertNotIn("selector", service["spec"])
        for ports in (service["spec"]["ports"], found["ports"]):
            self.assertEqual([(port["name"], port["port"]) for port in ports], [("sql", 5432)])
        self.assertEqual([endpoint["zone"] for endpoint in found["endpoints"]], ["a", "b"])
        self.assertIsNone(workloads.get("services", "cache"))

        # The command waits for the sync, so the test does not.
        for instance, remaining in [("db-1", ["192.0.2.2"]), ("db-2", [])]:
            members.execute(
                0, "drain", "db", "--id", instance, f"--namespace={self.shop}", "--wait", "--wait-timeout=1m"
            )
            self.assertEqual(workloads.addresses("db"), remaining)
        catalog.call("POST", "db/instances/db-1/enable")
        self.wait_for(lambda: workloads.addresses("db"), ["192.0.2.1"])
        self.assertEqual(workloads.get("services", "db")["spec"]["clusterIP"], service["spec"]["clusterIP"])

    def assert_least_privileges(self, members: Release) -> None:
        account = f"--as system:serviceaccount:{self.namespace}:quorate-sync"
        for request in [
            f"list secrets --namespace {self.shop}",
            f"delete pods --namespace {self.shop}",
            "list pods --namespace kube-system",
            "create services --namespace default",
            "get namespaces/default",
        ]:
            self.assertEqual(self.shell(f"kubectl auth can-i {request} {account} || true"), "no\n", request)
        token = self.secret("quorate-chart-credentials", "sync.token")
        for path in ("/v1/services/web", "/v1/keys/quorate-kubernetes/west", "/v1/tokens"):
            self.assertEqual(members.request(members.service, path, token=token)[0], 403, path)


class WithoutMembers(SyncTest):
    def setUp(self) -> None:
        super().setUp()
        self.sync = OnlySync(self, east(), self.start_quorate())
        self.workloads, self.catalog = self.sync.workloads, self.sync.catalog

    def test_foreign_and_invalid_objects_are_reported_and_stop_no_other_service(self):
        sync, workloads, catalog = self.sync, self.workloads, self.catalog
        workloads.add_service("taken", labels={}, selector=None)
        foreign = workloads.get("services", "taken")
        workloads.add_service("portless", clusterIP="None", ports=None)
        workloads.add_pod("portless-1", "10.1.0.9")
        workloads.add_service("web")
        workloads.add_pod("web-1", "10.1.0.1")
        workloads.add_pod("web-2", "10.1.0.2")
        catalog.register("web", "east.web-2", "192.0.2.8", owner="another")
        invalid_names = ["Web", "a.b", "a_b", "1web", "x" * 64]
        for service in ["taken", *invalid_names]:
            catalog.register(service, "first", "192.0.2.9")
        for number, address in enumerate(["192.0.2.1", "127.0.0.1", "db.example.com", "2001:db8::1"]):
            catalog.register("db", f"db-{number}", address)
        before = catalog.versions()
        sync.install(pattern="*")

        self.wait_for(lambda: workloads.addresses("db"), ["192.0.2.1", "2001:db8::1"])
        self.wait_for(lambda: catalog.resolve("web"), ["east.web-1", "east.web-2"])
        # Foreign are the Service `taken`, the Service `web`, and the instance `east.web-2`.
        expected = {"invalid_name": len(invalid_names), "invalid_address": 2, "no_ports": 1, "foreign": 3}
        self.wait_for(lambda: {reason: sync.metric("problems", reason=reason) for reason in expected}, expected)
        for name in ["taken", "portless", "db.example.com", *invalid_names]:
            self.assertIn(name, sync.get("/problems")[1])
            self.assertIn(name, sync.pod.log.read_text())
        self.assertEqual(sync.get("/readyz")[0], 200)

        sync.purge()
        self.assertEqual(set(workloads.all("services")), {"taken", "portless", "web"})
        self.assertEqual(workloads.get("services", "taken"), foreign)
        self.assertEqual([write for write in sync.writes() if "/db" not in write], [])
        self.assertEqual(catalog.versions(), before)

    def test_dry_run_prints_the_changes_and_makes_none(self):
        sync, workloads, catalog = self.sync, self.workloads, self.catalog
        workloads.add_service("web")
        workloads.add_pod("web-1", "10.1.0.1")
        catalog.register("db", "db-1", "192.0.2.1")
        catalog.register("cache", "cache-1", "192.0.2.2")
        sync.install()
        self.wait_for(lambda: (catalog.resolve("web"), len(sync.writes())), (["east.web-1"], 2))
        before = catalog.versions(), workloads.versions(), sync.writes()

        self.assertEqual(self.shell(sync.command("--dry-run")), "")
        planned = self.shell(sync.command("--dry-run", f"--export={self.shop}/cache"))
        self.assertRegex(planned, rf"^create Service {self.shop}/cache\ncreate EndpointSlice .* with 1 endpoint\n$")
        planned = self.shell(sync.command("--dry-run", "--purge"))
        self.assertIn(f"deregister {self.shop}/web/east.web-1", planned)
        self.assertIn(f"delete Service {self.shop}/db\n", planned)
        limited = sync.command("--dry-run", "--purge", "--only-matching").replace(f" --import={self.shop}", "")
        self.assertRegex(self.shell(limited), rf"^delete Service {self.shop}/db\ndelete EndpointSlice .*\n$")
        self.assertEqual(self.shell(limited.replace("/db*", "/cache")), "")
        self.assertIn("forbidden", self.refused(sync.command("--dry-run", "--import=kube-public")))
        self.assertEqual((catalog.versions(), workloads.versions(), sync.writes()), before)

    def test_exports_are_repaired_and_expire_and_imports_lapse_without_the_sync(self):
        sync, workloads, catalog = self.sync, self.workloads, self.catalog
        for name in ("web", "api"):
            workloads.add_service(name)
            workloads.add_pod(f"{name}-1", "10.1.0.1")
        # More than a slice holds.
        addresses = sorted(f"192.0.2.{number}" for number in range(1, 121))
        catalog.register_all("db", addresses)
        catalog.register("db-old", "old-1", "198.51.100.1")
        sync.install("--set sync.leaseTtl=6s,sync.keepEmpty=2s")

        self.wait_for(lambda: workloads.addresses("db"), addresses)
        workloads.delete("endpointslices", workloads.slices("db")[0]["metadata"]["name"])
        self.wait_for(lambda: workloads.addresses("db"), addresses)
        workloads.delete("services", "db")
        uid = eventually("a new Service", lambda: workloads.get("services", "db"))["metadata"]["uid"]
        self.wait_for(lambda: {item["metadata"]["ownerReferences"][0]["uid"] for item in workloads.slices("db")}, {uid})
        self.wait_for(lambda: workloads.addresses("db"), addresses)
        self.wait_for(lambda: workloads.addresses("db-old"), ["198.51.100.1"])
        catalog.call("DELETE", "db-old/instances/old-1")
        self.wait_for(lambda: (workloads.get("services", "db-old"), workloads.slices("db-old")), (None, []))
        self.wait_for(lambda: catalog.resolve("api"), ["east.api-1"])
        workloads.patch("services", "api", {"metadata": {"labels": {"quorate.io/sync": None}}})
        self.wait_for(lambda: catalog.instances("api"), {})

        self.wait_for(lambda: catalog.resolve("web"), ["east.web-1"])
        sync.shell("helm uninstall quorate --wait=legacy")
        self.wait_for(lambda: catalog.resolve("web"), [])
        self.assertEqual(workloads.addresses("db"), addresses)

    def test_wait_names_a_stopped_export_until_its_bound(self) -> None:
        sync, workloads, catalog = self.sync, self.workloads, self.catalog
        catalog.register("db", "first", "192.0.2.1")
        sync.install()
        self.wait_for(lambda: workloads.addresses("db"), ["192.0.2.1"])
        process = sync.pod.process
        drain = f"quorate drain --id first --namespace={self.shop} --wait"
        sync.shell("kubectl scale deployment/quorate-sync --replicas=0")
        process.wait(timeout=60)
        self.assertIn("s to resume", sync.shell(f"{drain} db --wait-timeout=5s && exit 1; test $? = 4"))
        self.assertIn("no longer waited for", sync.shell(f"{drain} db"))
        sync.shell("kubectl scale deployment/quorate-sync --replicas=1")
        self.wait_for(lambda: workloads.addresses("db"), [])

    def test_outdated_export_fails_only_its_own_wait_until_it_is_written(self) -> None:
        sync, workloads, catalog = self.sync, self.workloads, self.catalog
        for service in ("db", "db-other"):
            catalog.register(service, "first", "192.0.2.1")
        sync.install()
        self.wait_for(lambda: workloads.addresses("db") + workloads.addresses("db-other"), ["192.0.2.1"] * 2)
        annotations = workloads.get("services", "db")["metadata"]["annotations"]
        workloads.patch("services", "db", {"metadata": {"annotations": {"quorate.io/cluster-id": "earlier"}}})
        eventually("the problem", lambda: "--accept-cluster" in sync.pod.log.read_text())
        drain = f"quorate drain --id first --namespace={self.shop} --wait"
        sync.shell(f"{drain} db --wait-timeout=5s && exit 1; test $? = 4")
        self.assertEqual(workloads.addresses("db"), ["192.0.2.1"])
        sync.shell(f"{drain} db-other --wait-timeout=1m")
        workloads.patch("services", "db", {"metadata": {"annotations": annotations}})
        sync.shell(f"{drain} db --wait-timeout=1m")
        self.assertEqual(workloads.addresses("db"), [])

    def test_service_moves_into_kubernetes_over_its_export(self):
        sync, workloads, catalog = self.sync, self.workloads, self.catalog
        catalog.register("db", "outside", "192.0.2.1")
        workloads.add_pod("db-1", "10.1.0.1")
        sync.install()
        self.wait_for(lambda: workloads.addresses("db"), ["192.0.2.1"])
        address = workloads.get("services", "db")["spec"]["clusterIP"]

        workloads.patch("services", "db", {"metadata": {"labels": LABEL}, "spec": {"selector": {"app": "db"}}})
        self.wait_for(lambda: workloads.addresses("db"), ["10.1.0.1"])
        self.wait_for(lambda: catalog.resolve("db"), ["east.db-1", "outside"])
        sync.purge()
        self.assertEqual(workloads.get("services", "db")["spec"]["clusterIP"], address)
        self.assertEqual((workloads.addresses("db"), catalog.resolve("db")), (["10.1.0.1"], ["outside"]))

    def test_api_server_accepts_service_entries_with_the_schema_of_istio(self):
        sync, workloads, catalog = self.sync, self.workloads, self.catalog
        definitions = Path(os.environ.get("QUORATE_TEST_ISTIO", ""))
        if not definitions.is_file():
            self.skipTest("QUORATE_TEST_ISTIO names no file with Istio's definition of a ServiceEntry")
        catalog.register("db", "db-1", "192.0.2.1", region="eu", zone="a", version="1.4.0", weight=30)
        udp = {"address": "2001:db8::1", "port": 53, "protocol": "udp"}
        ports = [{**udp, "port": 9000, "protocol": "grpc"}, {**udp, "port": 80, "protocol": "HTTP_1.1"}, udp]
        catalog.register("db-odd", "odd-1", "", endpoints=ports, zone="b", version="1.0+build")
        sync.install("--set sync.exportAs=service-entry", waits=False)
        self.wait_for(lambda: sync.metric("problems", direction="export", reason="refused"), 1)
        self.assertIn("ServiceEntr", sync.get("/readyz")[1])

        documents = filter(None, yaml.safe_load_all(definitions.read_text()))
        (definition,) = (found for found in documents if found["spec"]["names"]["kind"] == "ServiceEntry")
        (self.directory / "istio.json").write_text(json.dumps(definition))
        self.shell("kubectl create -f istio.json")
        sync.wait_until_ready()
        self.wait_for(lambda: set(workloads.all("serviceentries")), {"db", "db-odd"})
        first = {"address": "192.0.2.1", "ports": {"sql": 5432}, "weight": 30}
        first.update(locality="eu/a", labels={"version": "1.4.0"})
        expected = {
            "hosts": [f"db.service.{self.shop}.ns.quorate"],
            "location": "MESH_EXTERNAL",
            "resolution": "STATIC",
            "ports": [{"name": "sql", "number": 5432, "protocol": "TCP"}],
            "endpoints": [first],
        }

        def entry() -> dict:
            return workloads.get("serviceentries", "db")["spec"]

        # The API server would have removed a field that the schema lacks.
        self.assertEqual(entry(), expected)
        with self.assertRaisesRegex(AssertionError, "422"):
            workloads.patch("serviceentries", "db", {"spec": {"resolution": "OTHER"}})

        workloads.patch("serviceentries", "db", {"spec": {"exportTo": ["."]}})
        catalog.register("db", "db-2", "192.0.2.2")
        catalog.call("POST", "db/instances/db-1/drain")
        self.wait_for(lambda: [found["address"] for found in entry().get("endpoints", [])], ["192.0.2.2"])
        catalog.call("POST", "db/instances/db-2/drain")
        self.wait_for(lambda: entry().get("endpoints", []), [])
        self.assertEqual((entry()["exportTo"], sync.metric("problems", reason="refused")), (["."], 0))
        self.assertEqual(workloads.all("services"), {})
        sync.purge()
        self.assertEqual(workloads.all("serviceentries"), {})
