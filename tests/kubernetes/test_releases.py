"""The options of the chart, and the life of releases."""

from __future__ import annotations

import contextlib
import http.client
import json
import socket
import struct

import release
from release import Release, manual
from stand_in import eventually


def resolves(address: str, port: int, name: str) -> bool:
    """Whether a DNS server returns the address of `Release.register`."""
    question = b"".join(bytes([len(label)]) + label.encode() for label in name.split("."))
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as client:
        client.settimeout(5)
        client.sendto(struct.pack("!6H", 1, 0, 1, 0, 0, 0) + question + struct.pack("!BHH", 0, 1, 1), (address, port))
        return socket.inet_aton("192.0.2.1") in client.recv(512)


class Releases(release.Namespace):
    def endpoints(self, service: str, port_name: str) -> tuple[list[str], int]:
        """The addresses and the port to which kube-proxy would forward."""
        (found,) = self.get(f"endpointslices --selector kubernetes.io/service-name={service}")["items"]
        (port,) = (port["port"] for port in found["ports"] if port["name"] == port_name)
        return [item["addresses"][0] for item in found["endpoints"] if item["conditions"]["ready"]], port

    def test_options_work_with_the_tokens_of_their_secrets_and_dns_without_a_quorum(self):
        *preparation, installation = manual("TLS and tokens")
        self.follow(preparation)
        self.define_monitoring_kinds()
        tokens = {name: self.put_token(name) for name in ("dns", "consul", "eureka", "metrics")}
        options = {
            "dns": {"enabled": True, "tokenSecret": "quorate-dns"},
            "consul": {"enabled": True, "tokenSecret": "quorate-consul"},
            "eureka": {"enabled": True, "tokenSecret": "quorate-eureka"},
            "serviceMonitor": {"enabled": True, "tokenSecret": "quorate-metrics"},
            "prometheusRule": {"enabled": True},
            "xds": {"enabled": True},
            "settings": {"min_free_disk_bytes": 268435456, "allowed_hosts": ["a.example.com", "b.example.com"]},
        }
        (self.directory / "options.json").write_text(json.dumps(options))
        self.follow([f"{installation} -f options.json"])
        cluster = Release(self)
        cluster.wait_for_voters(3)
        eventually("a write", lambda: cluster.register("web", "web-1"))

        addresses, port = self.endpoints("quorate-dns", "dns")
        self.assertEqual(len(addresses), 3)
        eventually("DNS", lambda: all(resolves(address, port, "web.service.quorate") for address in addresses))
        consul = {"port": self.endpoints("quorate", "consul")[1], "token": None}
        eventually("the Consul API", lambda: "web" in cluster.json(cluster.service, "/v1/catalog/services", **consul))
        body = json.dumps({"Name": "other"})
        status, _ = cluster.request(cluster.service, "/v1/agent/service/register", method="PUT", body=body, **consul)
        self.assertEqual(status, 403)
        eureka = {"port": self.endpoints("quorate", "eureka")[1], "token": None}
        eventually("the Eureka API", lambda: "web-1" in cluster.request(cluster.service, "/eureka/apps", **eureka)[1])
        self.assertEqual(cluster.request(cluster.service, "/eureka/apps/WEB/web-1", method="DELETE", **eureka)[0], 403)
        self.assertEqual(cluster.request(cluster.service, "/v1/snapshot", token=tokens["dns"])[0], 403)
        self.assertEqual(cluster.request(f"quorate-xds.{self.namespace}.svc", "/livez")[0], 200)
        self.assertIn("quorate_ready", cluster.request(cluster.service, "/metrics", token=tokens["metrics"])[1])

        renewed = self.put_token("dns")
        self.shell("helm upgrade quorate deploy/helm --reuse-values --wait --wait-for-jobs")
        cluster.execute(0, "token", "revoke", tokens["dns"].split("_")[1], "--wait", "--wait-timeout", "60s")
        self.assertEqual(cluster.request(cluster.service, "/v1/services", token=renewed)[0], 200)
        eventually("DNS", lambda: all(resolves(address, port, "web.service.quorate") for address in addresses))

        with release.node.holding("start", self.namespace, "quorate-1", "quorate-2"):
            cluster.stop_pods(1, 2)
            eventually("no ready member", lambda: self.endpoints("quorate", "client")[0] == [])
            survivor = cluster.pod(0).address
            self.assertEqual(self.endpoints("quorate-xds", "grpc-xds"), ([survivor], 7300))
            self.assertEqual(self.endpoints("quorate-dns", "dns"), ([survivor], port))
            self.assertTrue(resolves(survivor, port, "web.service.quorate"))

    def test_mirror_of_the_manual_copies_from_a_secure_cluster_and_removes_its_copies(self) -> None:
        *preparation, installation = manual("TLS and tokens")
        self.follow([*preparation, "echo 'replicas: 1' >>values.yaml", installation])
        # The other cluster shares the CA and the administrator's token, so that `Release` can use it.
        host = f"quorate-west.{self.namespace}.svc"
        members = f"'*.quorate-west-members.{self.namespace}.svc'"
        self.shell("mkdir west && cp certificates/ca*.pem west && cp west/ca.pem west-ca.pem")
        self.shell(f"quorate tls issue server --dir west {host} {members}")
        files = {"ca.crt": "west/ca.pem", "tls.crt": "west/server.pem", "tls.key": "west/server-key.pem"}
        self.put_secret("west-server", files)
        values = "backup.enabled=false,tls.serverSecret=west-server"
        self.shell(f"helm install west deploy/helm -f values.yaml --set {values} --wait")
        east, west = Release(self), Release(self, "quorate-west")
        eventually("a write", lambda: west.register("web", "web-1"))
        west.execute(0, "role", "set", "export", "read default/*")
        (self.directory / "source.token").write_text(west.execute(0, "token", "create", "--role", "export"))

        *start, removal = (command.replace("west.example.com", host) for command in manual("Mirrors"))
        self.follow(start)
        self.assertEqual(east.instances(0, "web"), {"west.web-1"})
        (address,), port = self.endpoints("quorate-mirrors", "http")
        with contextlib.closing(http.client.HTTPConnection(address, port, timeout=10)) as connection:
            connection.request("GET", "/metrics")
            self.assertRegex(connection.getresponse().read().decode(), r"quorate_mirror_current{.*} 1")

        east.register("web", "web-2")
        self.follow([removal])
        self.assertEqual(self.get("deployment/quorate-mirror-west")["spec"]["replicas"], 0)
        self.assertEqual(east.instances(0, "web"), {"web-2"})

    def test_default_release_survives_a_wrong_setting_and_a_new_installation(self):
        (installation,) = (command for command in manual("Install") if command.startswith("helm"))
        self.follow([installation])
        cluster = Release(self)
        cluster_id = cluster.wait_for_voters(3)
        eventually("a write", lambda: cluster.register("web", "web-1"))

        self.shell("helm upgrade quorate deploy/helm --reuse-values --set settings.log_levle=debug")
        eventually("the error", lambda: "log_levle" in self.shell("kubectl logs quorate-2"))
        cluster.pod(0).process.kill()
        eventually("a restart", lambda: cluster.pod(0).restarts)
        eventually("a write with the old settings", lambda: cluster.register("web", "web-2"))
        # A new pod gets the new settings, so the rollback begins without a quorum.
        cluster.delete_pods(0)
        eventually("no ready member", lambda: self.endpoints("quorate", "client")[0] == [])
        self.shell("helm rollback quorate --wait")
        self.assertEqual(cluster.wait_for_voters(3), cluster_id)

        self.shell("helm uninstall quorate --cascade foreground --wait=legacy")
        self.follow([installation])
        self.assertEqual(cluster.wait_for_voters(3), cluster_id)
        self.assertEqual(cluster.instances(0, "web"), {"web-1", "web-2"})

        self.shell("helm uninstall quorate --cascade foreground --wait=legacy")
        self.shell("kubectl delete pvc --all")
        self.follow([installation])
        self.assertNotEqual(cluster.wait_for_voters(3), cluster_id)

    def test_two_releases_with_long_names_stay_apart_and_grow_from_one_member(self):
        clusters = []
        for name in ("x" * 52 + "a", "x" * 52 + "b"):
            # Without --wait, the hook waits for the cluster.
            self.shell(f"helm install {name} deploy/helm --set replicas=1")
            (found,) = self.get(f"statefulsets --selector app.kubernetes.io/instance={name}")["items"]
            clusters.append(Release(self, found["metadata"]["name"]))
        first, second = (cluster.wait_for_voters(1) for cluster in clusters)
        self.assertNotEqual(first, second)

        for replicas in (3, 1):
            self.shell(f"helm upgrade {name} deploy/helm --set replicas={replicas} --wait")
            self.assertEqual(clusters[1].wait_for_voters(replicas), second)
        clusters[0].delete_pods(0)
        self.assertEqual(clusters[0].wait_for_voters(1), first)
        clusters[0].delete_pods(0, with_volumes=True)
        eventually("the advice", lambda: "backup-and-restore.md#restore" in clusters[0].pod(0).log.read_text())
        self.assertEqual(self.logs().count("bootstrapping a cluster"), 2)

    def test_shrinking_to_one_member_survives_failed_attempts(self):
        self.follow(command for command in manual("Install") if command.startswith("helm"))
        cluster = Release(self)
        cluster_id = cluster.wait_for_voters(3)
        shrink = "helm upgrade quorate deploy/helm --reuse-values --set replicas=1"

        # The Job demotes two members, and Kubernetes then refuses the StatefulSet.
        self.assertIn("Forbidden", self.refused(f"{shrink},storage.size=99Gi"))
        self.assertEqual(self.get("configmap/quorate-members")["data"]["REPLICAS"], "1")
        self.assertEqual(cluster.voters(), 1)
        cluster.delete_pods(1, 2)
        self.shell("helm rollback quorate --wait")
        self.assertEqual(cluster.wait_for_voters(3), cluster_id)
        self.shell(f"{shrink} --wait")
        self.assertEqual(cluster.wait_for_voters(1), cluster_id)

        # Voters without pods end the quorum.
        grow = "helm upgrade quorate deploy/helm --reuse-values --set replicas=3 --wait"
        self.shell(grow)
        cluster.wait_for_voters(3)
        self.shell(f"{shrink} --no-hooks")
        eventually("no ready member", lambda: self.endpoints("quorate", "client")[0] == [])
        self.shell("helm rollback quorate --wait")
        self.assertEqual(cluster.wait_for_voters(3), cluster_id)

    def test_manual_secures_a_running_cluster(self):
        self.follow(command for command in manual("Install") if command.startswith("helm"))
        cluster_id = Release(self).wait_for_voters(3)
        *upgrades, enforcement = manual("Secure a running cluster")
        self.follow(manual("TLS and tokens")[:-1] + upgrades)
        cluster = Release(self)
        self.assertEqual(cluster.wait_for_voters(3), cluster_id)
        self.assertEqual(cluster.request(cluster.service, "/v1/services", token=None)[0], 200)
        cluster.execute(0, *enforcement.split(" -- quorate ")[1].split())
        eventually("a refusal", lambda: cluster.request(cluster.service, "/v1/services", token=None)[0] == 401)
