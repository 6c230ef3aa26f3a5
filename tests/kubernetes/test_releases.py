"""The options of the chart, and the life of releases."""

from __future__ import annotations

import contextlib
import http.client
import json
import socket
import ssl
import struct

import release
from release import Release, Writer, manual
from stand_in import eventually

INSTALL = "helm install quorate deploy/helm --wait"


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

    def assert_prometheus_can_scrape(self, cluster: Release) -> None:
        """Connects to the address of a pod, with the settings of the ServiceMonitor."""
        for endpoint in self.get("servicemonitor/quorate")["spec"]["endpoints"]:
            settings = endpoint["tlsConfig"]
            tls = ssl.create_default_context(cadata=self.secret(**settings["ca"]["secret"]))
            token = self.secret(**endpoint["authorization"]["credentials"])
            with contextlib.closing(http.client.HTTPConnection(cluster.pod(0).address, 7300, timeout=10)) as connection:
                connection.connect()
                connection.sock = tls.wrap_socket(connection.sock, server_hostname=settings["serverName"])
                connection.request("GET", endpoint["path"], headers={"Authorization": f"Bearer {token}"})
                self.assertIn("quorate_", connection.getresponse().read().decode())
            self.assertEqual(cluster.request(cluster.service, "/v1/tokens", token=token)[0], 403)

    def test_options_work_with_their_own_tokens_and_dns_without_a_quorum(self):
        *preparation, installation = release.installation()
        self.follow(preparation)
        self.define_monitoring_kinds()
        for name in ("consul", "eureka"):
            self.put_token(name)
        options = {
            "dns": {"enabled": True},
            "consul": {"enabled": True, "tokenSecret": "quorate-consul"},
            "eureka": {"enabled": True, "tokenSecret": "quorate-eureka"},
            "serviceMonitor": {"enabled": True},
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
        of_dns = self.secret("quorate-chart-credentials", "dns.token")
        self.assertEqual(cluster.request(cluster.service, "/v1/snapshot", token=of_dns)[0], 403)
        self.assertEqual(cluster.request(f"quorate-xds.{self.namespace}.svc", "/livez")[0], 200)
        self.assert_prometheus_can_scrape(cluster)

        self.shell("kubectl delete secret quorate-chart-credentials")
        self.shell("helm upgrade quorate deploy/helm --reuse-values --wait --wait-for-jobs")
        renewed = self.secret("quorate-chart-credentials", "dns.token")
        cluster.execute(0, "token", "revoke", of_dns.split("_")[1], "--wait", "--wait-timeout", "60s")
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
        *preparation, installation = release.installation()
        self.follow([*preparation, "echo 'replicas: 1' >>values.yaml", installation])
        # The other cluster has a Secret of the user.
        self.shell("quorate secret create west.secret")
        self.put_secret("west-secret", {"quorate.secret": "west.secret"})
        self.shell("helm install west deploy/helm --set replicas=1,clusterSecret=west-secret --wait")
        self.assertNotIn("quorate-west-cluster-secret", self.shell("kubectl get secrets"))
        east, west = Release(self), Release(self, "quorate-west")
        eventually("a write", lambda: west.register("web", "web-1"))
        west.execute(0, "role", "set", "export", "read default/*")
        credentials = west.execute(0, "token", "create", "--role=export", "--credentials=-")
        (self.directory / "west.json").write_text(credentials)

        *start, removal = (command.replace("west.example.com", west.service) for command in manual("Mirrors"))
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
        self.shell(INSTALL)
        cluster = Release(self)
        cluster_id = cluster.wait_for_voters(3)
        eventually("a write", lambda: cluster.register("web", "web-1"))
        self.assertEqual(cluster.request(cluster.service, "/v1/services", token=None)[0], 401)
        self.assert_application_gets_credentials()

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
        self.shell(INSTALL)
        self.assertEqual(cluster.wait_for_voters(3), cluster_id)
        self.assertEqual(cluster.instances(0, "web"), {"web-1", "web-2"})

        self.shell("helm uninstall quorate --cascade foreground --wait=legacy")
        self.shell("kubectl delete secret quorate-cluster-secret")
        self.assertIn("restore it from your copy", self.refused(INSTALL))
        self.shell("kubectl delete pvc --all")
        self.shell(INSTALL.replace("install", "upgrade"))
        self.assertNotEqual(Release(self).wait_for_voters(3), cluster_id)

    def assert_application_gets_credentials(self) -> None:
        self.follow(manual("Credentials for applications"))
        credentials = self.secret("web-quorate", "credentials.json")
        self.assertIn(f"quorate.{self.namespace}.svc:7300", json.loads(credentials)["endpoints"][0])
        (self.directory / "web.json").write_text(credentials)
        self.assertIn("web-1", self.shell("QUORATE_CREDENTIALS=web.json quorate instances web --timeout 60s"))
        self.refused("QUORATE_CREDENTIALS=web.json quorate token list")
        for name in (f"quorate.{self.namespace}", f"quorate.{self.namespace}.svc"):
            self.shell(f"quorate --tls-ca-file quorate-ca.pem --endpoints {name} status --ready --timeout 60s")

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
        eventually("the advice", lambda: "backups.md#restore" in clusters[0].pod(0).log.read_text())
        self.assertEqual(self.logs().count("bootstrapping a cluster"), 2)

    def test_shrinking_to_one_member_survives_failed_attempts(self):
        self.shell(INSTALL)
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

    def test_released_open_cluster_is_refused_by_default_and_the_manual_closes_it(self):
        *preparation, installation = release.installation()
        self.follow([*preparation, self.with_released_chart(installation)])
        anonymous = Release(self, is_open=True)
        cluster_id = anonymous.wait_for_voters(3)
        eventually("a write", lambda: anonymous.register("web", "web-1"))
        keep_open, *close = manual("Upgrade an open installation")

        before = self.get("statefulset/quorate")["spec"]
        for command in (close[-1], "helm upgrade quorate deploy/helm --reuse-values --set clusterSecret=own"):
            self.assertIn("with the value insecure=true", self.refused(command))
        self.assertEqual(self.get("statefulset/quorate")["spec"], before)

        writer = Writer(anonymous)
        self.addCleanup(writer.stop)
        self.follow([keep_open])
        self.assertEqual(anonymous.wait_for_voters(3), cluster_id)
        writer.wait_for_progress()
        writer.stop()

        cluster = Release(self)
        self.follow(close)
        self.assertEqual(cluster.wait_for_voters(3), cluster_id)
        self.assertEqual(cluster.instances(0, "web"), {"web-1"})
        self.assertEqual(set(writer.acknowledged) - cluster.instances(0, "written"), set())
        self.assertEqual(cluster.request(cluster.service, "/v1/services", token=None)[0], 401)
        self.assertEqual([cluster.pod(ordinal).restarts for ordinal in range(3)], [0] * 3)
