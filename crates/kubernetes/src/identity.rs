//! Identifies both clusters, and binds the cluster name to one Kubernetes cluster.

use std::fmt;

use quorate_client::{
    Client, ClusterResponse, Error,
    keys::Keys,
    model::{
        ClusterId, NamespaceName,
        keys::{KeyName, Requires, Value},
    },
};

use crate::{
    api::Api,
    args::ClusterName,
    problem::{Problem, Reason},
};

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Identity {
    /// The UID of the namespace `kube-system`.
    pub(crate) kubernetes: String,
    pub(crate) quorate: ClusterId,
}

/// The key in Quorate whose value is the UID of the Kubernetes cluster that has the name.
#[derive(Debug, Clone)]
pub(crate) struct NameKey {
    keys: Keys,
    name: KeyName,
}

pub(crate) enum Unidentified {
    /// The problem of each side that has failed.
    Failed(Vec<Problem>),
    /// Another Kubernetes cluster has the name.
    NameTaken(String),
}

impl NameKey {
    pub(crate) fn new(client: &Client, cluster: &ClusterName) -> Self {
        let name = format!("quorate-kubernetes/{}", cluster.as_str());
        Self {
            keys: client.keys(NamespaceName::default()),
            name: name.parse().expect("a cluster name is a short DNS label"),
        }
    }

    /// Reads the UID. The read is linearizable.
    pub(crate) async fn read(&self) -> Result<ClusterResponse<Option<String>>, Error> {
        let ClusterResponse { header, value } = self.keys.get(&self.name).await?;
        let value = value.map(|entry| String::from_utf8_lossy(entry.value.bytes()).into_owned());
        Ok(ClusterResponse { header, value })
    }

    /// Reads the identities of both sides. With `may_bind`, a free name is bound to this Kubernetes cluster.
    pub(crate) async fn identify(&self, api: &Api, may_bind: bool) -> Result<Identity, Unidentified> {
        let (uid, bound) = tokio::join!(api.cluster_uid(), self.read());
        let (uid, bound) = match (uid, bound.map_err(|error| self.problem("read", &error))) {
            (Ok(uid), Ok(bound)) => (uid, bound),
            (uid, bound) => return Err(Unidentified::Failed(uid.err().into_iter().chain(bound.err()).collect())),
        };
        match bound.value {
            Some(other) if other != uid => {
                return Err(Unidentified::NameTaken(format!(
                    "the cluster name is taken by the Kubernetes cluster with the UID {other:.64?}, and this one has \
                     {uid:?}; choose another --cluster-name, or, if that cluster no longer exists, run \
                     `quorate key delete --namespace default {}`",
                    self.name
                )));
            }
            None if may_bind => {
                let written = self.bind(&uid).await;
                written.map_err(|error| Unidentified::Failed(vec![self.problem("write", &error)]))?;
            }
            Some(_) | None => {}
        }
        Ok(Identity {
            kubernetes: uid,
            quorate: bound.header.cluster_id,
        })
    }

    pub(crate) async fn release(&self) -> Result<(), Problem> {
        let deleted = self.keys.delete(self.name.clone()).await;
        deleted.map(drop).map_err(|error| self.problem("delete", &error))
    }

    async fn bind(&self, uid: &str) -> Result<(), Error> {
        let value = Value::new(uid.to_owned()).map_err(|error| Error::InvalidArgument {
            message: error.to_string(),
        })?;
        let transaction = self.keys.transaction().require(self.name.clone(), Requires::Absent);
        self.keys
            .transact(transaction.put(self.name.clone(), value))
            .await
            .map(drop)
    }

    fn problem(&self, verb: &str, error: &Error) -> Problem {
        let mut problem = Problem::of_quorate(format_args!("{verb} the key {self}"), error);
        if problem.reason == Reason::Denied {
            problem.message = format!("{}: the sync needs `key-write {self}`", problem.message);
        }
        problem
    }
}

impl fmt::Display for NameKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "default/{}", self.name)
    }
}
