//! Configuration with a cache, a write under a lock, and a rollback.
//!
//! ```console
//! $ quorate dev &
//! $ QUORATE_ENDPOINTS=127.0.0.1:7301 cargo run -p quorate-client --example keys
//! ```
#![expect(clippy::print_stdout, reason = "the example prints its results")]

use std::error::Error;

use quorate_client::{
    Client,
    keys::LockOptions,
    model::{
        MemberAddress, NamespaceName, Propagate,
        keys::{KeyName, KeyPrefix, Requires},
    },
};

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Box<dyn Error>> {
    let client = Client::builder().endpoints(endpoints()?).build()?;
    // Each write returns when all caches and watchers have it.
    let keys = client.keys(NamespaceName::default()).propagate(Propagate::default());
    let (prefix, port): (KeyPrefix, KeyName) = ("example/".parse()?, "example/port".parse()?);

    let first = keys.put(port.clone(), "8080".parse()?).await?.value.revision;
    let cache = keys.cache(prefix.clone()).await?;
    let print = |when: &str| match cache.get(&port) {
        Some(entry) => println!("{when}: {}", String::from_utf8_lossy(&entry.value)),
        None => println!("{when}: no port"),
    };
    print("at first");

    // The token fences the write: it is refused if this process has lost the lock.
    let deployment: KeyName = "example-deployment".parse()?;
    let lock = keys.lock(deployment.clone(), LockOptions::default()).await?;
    let fenced = keys.transaction().require(deployment, Requires::Token(lock.token()));
    keys.transact(fenced.put(port.clone(), "9090".parse()?)).await?;
    lock.release().await?;
    print("deployed");

    keys.rollback(prefix.clone().into(), first).await?;
    print("rolled back");
    keys.delete_prefix(prefix).await?;
    print("deleted");
    cache.close().await;
    Ok(())
}

/// Returns the client addresses of the cluster.
fn endpoints() -> Result<Vec<MemberAddress>, Box<dyn Error>> {
    let endpoints = std::env::var("QUORATE_ENDPOINTS").unwrap_or_else(|_| "127.0.0.1:7301".to_owned());
    Ok(endpoints.split(',').map(str::parse).collect::<Result<_, _>>()?)
}
