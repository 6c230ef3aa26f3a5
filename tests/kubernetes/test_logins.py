"""Service accounts of a real API server, with the JWTs that it issues for them."""

from __future__ import annotations

import json
import subprocess
import time

import release
from release import Release, installation
from stand_in import HOST, eventually, run
from stand_in.control_plane import ControlPlane

BODY = json.dumps({"endpoints": [{"address": "192.0.2.1", "port": 8080}]})


class Logins(release.Namespace):
    def test_one_value_lets_each_service_account_register_only_its_own_service(self):
        *preparation, install = installation()
        self.follow([*preparation, f"{install} --set logins.enabled=true"])
        cluster = Release(self)
        self.shell("kubectl create serviceaccount pay")
        token = self.shell("kubectl create token pay --audience quorate").strip()

        def register(namespace, service, token=token):
            path = f"/v1/namespaces/{namespace}/services/{service}/instances/a"
            return cluster.request(cluster.service, path, method="PUT", body=BODY, token=token)[0]

        eventually("the issuer", lambda: register(self.namespace, "pay") == 200)
        self.assertEqual([register(self.namespace, "orders"), register("default", "pay")], [403, 403])
        for_api_server = self.shell("kubectl create token pay").strip()
        self.assertEqual(register(self.namespace, "pay", for_api_server), 401)

    def test_lease_outlasts_a_renewal_a_rotation_and_a_restart_without_the_issuer(self):
        issuer = ControlPlane(self.directory / "issuer", port=6643)
        issuer.start()
        self.addCleanup(issuer.stop)
        issuer.write_kubeconfig(self.directory / "kubeconfig-issuer")
        kubectl = "kubectl --kubeconfig kubeconfig-issuer"
        self.shell(
            f"{kubectl} create clusterrolebinding keys --clusterrole system:service-account-issuer-discovery "
            f"--group system:unauthenticated; {kubectl} create serviceaccount pay; {kubectl} run pay --image pay "
            """--overrides '{"spec": {"serviceAccountName": "pay"}}'"""
        )

        def project_token():
            """As the kubelet does."""
            bound = "--bound-object-kind Pod --bound-object-name pay"
            self.shell(f"{kubectl} create token pay --audience quorate {bound} > new; mv new token")

        self.shell("quorate secret create secret; quorate --secret-file secret secret ca > ca.pem; mkdir access")
        (self.directory / "access/issuer.toml").write_text(
            f'source = "test"\n[issuers.east]\nurl = "https://kubernetes.default.svc"\naudience = "quorate"\n'
            f'keys_url = "https://{HOST}:{issuer.port}/openid/v1/jwks"\nca = """{issuer.authority.read_text()}"""\n'
            'bindings = [{ rules = ["register default/${kubernetes.io/serviceaccount/name}"] }]\n'
        )
        endpoints = "--endpoints " + ",".join(f"127.0.0.1:1730{n}" for n in (1, 2, 3))
        admin = f"quorate {endpoints} --secret-file secret"
        members = self.start_members()
        eventually("the issuer", lambda: self.shell(f"{admin} apply access"))
        project_token()
        pod = f"quorate {endpoints} --tls-ca-file ca.pem --token-file token"
        self.assertIn(
            "register default/orders", self.refused(f"{pod} register orders --id a --address 192.0.2.1 --port 80")
        )
        self.spawn(f"{pod} register pay --id a --address 192.0.2.1 --port 80 --ttl 5s --keep-alive")

        def instances():
            return json.loads(self.shell(f"{admin} resolve pay --output json"))["instances"]

        registered = eventually("the registration", instances)

        def assert_is_unchanged():
            time.sleep(8)
            self.assertEqual(eventually("a quorum", instances), registered)

        project_token()
        assert_is_unchanged()

        issuer.stop()
        keys = issuer.directory / "accounts.key"
        keys.write_text(run("openssl", "genrsa") + keys.read_text())
        issuer.start()
        project_token()
        self.assertIn("system:serviceaccount:default:pay (east)", self.shell(f"{pod} whoami"))
        assert_is_unchanged()

        issuer.stop()
        for member in members:
            member.kill()
            member.wait()
        self.start_members()
        assert_is_unchanged()
        self.assertIn("register default/pay", self.shell(f"{pod} whoami"))

    def start_members(self) -> list[subprocess.Popen]:
        peers = ",".join(f"127.0.0.1:1740{n}" for n in (1, 2, 3))
        return [
            self.spawn(
                f"quorate server --name m{n} --data-dir m{n} --secret-file secret --peers {peers} "
                f"--listen-client 127.0.0.1:1730{n} --listen-peer 127.0.0.1:1740{n}"
            )
            for n in (1, 2, 3)
        ]

    def spawn(self, command: str) -> subprocess.Popen:
        with (self.directory / "processes.log").open("a") as log:
            process = subprocess.Popen(
                command.split(), cwd=self.directory, env=self.environment, stdout=log, stderr=log
            )
        self.addCleanup(process.wait)
        self.addCleanup(process.kill)
        return process
