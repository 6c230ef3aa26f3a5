"""The real etcd, kube-apiserver and kube-controller-manager, from the PATH."""

from __future__ import annotations

import json
import secrets
import subprocess
from pathlib import Path

from . import HOST, eventually, run
from .api import Api

# Not those for nodes, which would evict the pods of a node that sends no heartbeats.
CONTROLLERS = [
    "clusterrole-aggregation",
    "deployment",
    "disruption",
    "endpointslice",
    "garbagecollector",
    "job",
    "namespace",
    "pvc-protection",
    "replicaset",
    "root-ca-cert-publisher",
    "serviceaccount",
    "statefulset",
]

AUDIT_POLICY = {
    "apiVersion": "audit.k8s.io/v1",
    "kind": "Policy",
    "omitStages": ["RequestReceived"],
    "rules": [
        {
            "level": "Metadata",
            "userGroups": ["system:serviceaccounts"],
            "verbs": ["create", "update", "patch", "delete", "deletecollection"],
        }
    ],
}


class ControlPlane:
    """Uses `port` and the two after it, so that several control planes can run at once."""

    def __init__(self, directory: Path, port: int = 6443):
        directory.mkdir()
        self.directory = directory
        self.authority, self.certificate, self.key = (directory / name for name in ("ca.crt", "tls.crt", "tls.key"))
        self.port = port
        self._token = secrets.token_hex(16)
        self._processes: list[subprocess.Popen] = []
        self._create_certificates()
        self.api = Api(port, self.authority, self._token)

    def start(self) -> None:
        """Returns when the controllers work. After `stop`, the objects are still there."""
        clients, peers = (f"http://127.0.0.1:{self.port + offset}" for offset in (1, 2))
        self._spawn(
            "etcd",
            data_dir=self.directory / "etcd",
            listen_client_urls=clients,
            advertise_client_urls=clients,
            listen_peer_urls=peers,
        )
        tokens = self.directory / "tokens.csv"
        tokens.write_text(f"{self._token},tester,tester,system:masters\n")
        (self.directory / "audit.json").write_text(json.dumps(AUDIT_POLICY))
        self._spawn(
            "kube-apiserver",
            audit_policy_file=self.directory / "audit.json",
            audit_log_path=self.directory / "audit.log",
            etcd_servers=clients,
            bind_address=HOST,
            advertise_address=HOST,
            secure_port=self.port,
            tls_cert_file=self.certificate,
            tls_private_key_file=self.key,
            token_auth_file=tokens,
            authorization_mode="RBAC",
            service_account_issuer="https://kubernetes.default.svc",
            service_account_key_file=self.directory / "accounts.key",
            service_account_signing_key_file=self.directory / "accounts.key",
            service_cluster_ip_range="10.96.0.0/16",
        )
        self._wait_for("/api/v1/namespaces/default")
        kubeconfig = self.directory / "kubeconfig"
        self.write_kubeconfig(kubeconfig)
        # The controller manager exits unless the API server is healthy within 10 s.
        health = ["kubectl", f"--kubeconfig={kubeconfig}", "get", "--raw=/healthz"]
        eventually("/healthz", lambda: subprocess.run(health, capture_output=True, check=False).returncode == 0)
        self._spawn(
            "kube-controller-manager",
            kubeconfig=kubeconfig,
            controllers=",".join(CONTROLLERS),
            root_ca_file=self.authority,
            leader_elect="false",
            secure_port=0,
        )
        self._wait_for("/api/v1/namespaces/default/serviceaccounts/default")

    def stop(self) -> None:
        # After SIGTERM, the API server would wait for its watches.
        for process in self._processes:
            process.kill()
            process.wait()
        self._processes.clear()

    def writes(self, namespace: str) -> list[str]:
        """All writes that the service accounts of a namespace have requested, such as `create services/web`."""
        *lines, _unfinished = (self.directory / "audit.log").read_text().split("\n")
        return [
            f"{event['verb']} {event['objectRef']['resource']}/{event['objectRef'].get('name', '')}"
            for event in map(json.loads, lines)
            if f"system:serviceaccounts:{namespace}" in event["user"]["groups"]
        ]

    def write_kubeconfig(self, path: Path, token: str | None = None) -> None:
        """The default token is that of an administrator."""
        cluster = {"server": f"https://{HOST}:{self.port}", "certificate-authority": str(self.authority)}
        config = {
            "apiVersion": "v1",
            "kind": "Config",
            "current-context": "test",
            "clusters": [{"name": "test", "cluster": cluster}],
            "users": [{"name": "tester", "user": {"token": token or self._token}}],
            "contexts": [{"name": "test", "context": {"cluster": "test", "user": "tester"}}],
        }
        path.touch(mode=0o600)
        path.write_text(json.dumps(config))

    def _create_certificates(self) -> None:
        new = ["openssl", "req", "-x509", "-noenc", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:prime256v1"]
        authority_key = self.directory / "ca.key"
        run(*new, "-subj", "/CN=kubernetes", "-out", self.authority, "-keyout", authority_key)
        issued = ["-CA", self.authority, "-CAkey", authority_key, "-addext", "basicConstraints=CA:FALSE"]
        names = ["-subj", "/CN=server", "-addext", f"subjectAltName=IP:{HOST}"]
        run(*new, *issued, *names, "-out", self.certificate, "-keyout", self.key)
        run("openssl", "genrsa", "-out", self.directory / "accounts.key")

    def _spawn(self, program: str, **options: object) -> None:
        flags = [f"--{name.replace('_', '-')}={value}" for name, value in options.items()]
        with (self.directory / f"{program}.log").open("a") as log:
            self._processes.append(subprocess.Popen([program, *flags], stdout=log, stderr=log))

    def _wait_for(self, path: str) -> None:
        def exists() -> dict | None:
            for process in self._processes:
                if process.poll() is not None:
                    log = (self.directory / f"{process.args[0]}.log").read_text()
                    raise RuntimeError(f"{process.args[0]} has ended:\n{log[-4000:]}")
            return self.api.request("GET", path)

        eventually(path, exists)
