//! The export to a real API server of Kubernetes.

use std::{fs, path::PathBuf};

use quorate_tests::{
    Cluster, Loopback, ProcessEnvironment, Program, SETTLED_WITHIN, ensure, eventually, missing, run_program, skip,
};
use serde_json::{Value, json};
use tempfile::TempDir;

use super::{
    case::{Case, Shares, name},
    readers::{elements, number},
};

/// `.ci/long deployment` builds this program.
const SYNC: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../target/sync/debug/quorate-kubernetes");

/// A control plane without controllers, and the sync.
pub(super) struct Export {
    sync: Option<Program>,
    _servers: [Program; 2],
    directory: TempDir,
    loopback: Loopback,
}

impl Export {
    pub(super) async fn start() -> Option<Self> {
        if let Some(reason) = missing(&["etcd", "kube-apiserver", "kubectl", "openssl"]) {
            skip(&reason);
            return None;
        }
        let (directory, loopback) = (tempfile::tempdir().unwrap(), Loopback::claim());
        let (files, ip) = (directory.path().display(), loopback.port(0).ip());
        let config = json!({
            "current-context": "test",
            "contexts": [{"name": "test", "context": {"cluster": "test", "user": "test"}}],
            "clusters": [{"name": "test", "cluster": {"server": format!("https://{ip}:6443"), "insecure-skip-tls-verify": true}}],
            "users": [{"name": "test", "user": {"token": "secret"}}],
        });
        fs::write(format!("{files}/kubeconfig"), config.to_string()).unwrap();
        fs::write(format!("{files}/tokens"), "secret,test,test,system:masters\n").unwrap();
        run_program("openssl", &["genrsa", "-out", &format!("{files}/key")])
            .await
            .exited_with(0);
        let etcd = format!(
            "--data-dir={files}/etcd --unsafe-no-fsync --listen-peer-urls=http://{ip}:2380 \
             --listen-client-urls=http://{ip}:2379 --advertise-client-urls=http://{ip}:2379"
        );
        let api = format!(
            "--etcd-servers=http://{ip}:2379 --bind-address={ip} --advertise-address={ip} --cert-dir={files} \
             --token-auth-file={files}/tokens --endpoint-reconciler-type=none --service-cluster-ip-range=10.96.0.0/16 \
             --service-account-issuer=test --service-account-key-file={files}/key \
             --service-account-signing-key-file={files}/key"
        );
        let export = Self {
            sync: None,
            _servers: [
                spawn("etcd".into(), &directory, &etcd),
                spawn("kube-apiserver".into(), &directory, &api),
            ],
            directory,
            loopback,
        };
        eventually(SETTLED_WITHIN, "the API server is ready", async || {
            let response = export.get("/readyz").await;
            ensure(response == "ok", response)
        })
        .await;
        Some(export)
    }

    /// Exports the cases of this cluster from now on.
    pub(super) async fn follow(&mut self, cluster: &Cluster) {
        self.sync = None;
        let id = cluster.client().status().await.unwrap().header.cluster_id;
        let (files, endpoint, listen) = (
            self.directory.path().display(),
            cluster.addresses(1).client,
            self.loopback.port(7_390),
        );
        let flags = format!(
            "--kubeconfig={files}/kubeconfig --cluster-name=test --export=default/case-* --accept-cluster={id} \
             --endpoints={endpoint} --listen={listen}"
        );
        self.sync = Some(spawn(SYNC.into(), &self.directory, &flags));
    }

    /// The ports to which kube-proxy would forward.
    pub(super) async fn read(&self, cases: &[(u8, Case)]) -> Vec<Shares> {
        let slices = self
            .get("/apis/discovery.k8s.io/v1/namespaces/default/endpointslices")
            .await;
        let slices: Value = serde_json::from_str(&slices).unwrap();
        let shares = cases.iter().map(|(case, _)| {
            let ready = elements(&slices["items"]).filter(|slice| {
                slice["metadata"]["labels"]["kubernetes.io/service-name"] == name(*case)
                    && elements(&slice["endpoints"]).any(|endpoint| endpoint["conditions"]["ready"] == true)
            });
            ready
                .flat_map(|slice| elements(&slice["ports"]))
                .map(|port| (number(&port["port"]), 1, false))
                .collect()
        });
        shares.collect()
    }

    async fn get(&self, path: &str) -> String {
        let config = format!("--kubeconfig={}/kubeconfig", self.directory.path().display());
        run_program("kubectl", &[&config, "get", "--raw", path]).await.stdout
    }
}

fn spawn(binary: PathBuf, directory: &TempDir, flags: &str) -> Program {
    let name = binary.file_name().unwrap().display().to_string();
    let environment = ProcessEnvironment {
        binary: Some(binary),
        ..ProcessEnvironment::default()
    };
    Program::start(&environment, directory.path(), &name, flags.split(' '))
}
