//! The Rust examples of the manual.
//!
//! For each `rust` block of the manual, a function below contains all of its lines in the same order. The function may
//! have additional lines.

use std::error::Error;

use quorate_client::Client;

use quorate_tests::{
    tree,
    tree::{Offences, SourceFile},
};

type Outcome = Result<(), Box<dyn Error>>;

#[test]
fn rust_examples_of_the_manual_are_compiled() {
    let source = tree::file("tests/it/manual/rust_examples.rs").text;
    let functions: Vec<&str> = source.split("\n}\n").collect();
    let mut offences = Offences::default();
    let mut count = 0;
    for file in tree::files("md") {
        for (line, block) in blocks(&file) {
            count += 1;
            if !functions.iter().any(|function| contains(function, &block)) {
                let problem = "no function in tests/it/manual/rust_examples.rs has these lines";
                offences.add(&file.path, line, problem);
            }
        }
    }
    offences.assert_none();
    assert!(count >= 8, "the manual has more Rust examples than were found: {count}");
}

/// Runs the examples against a cluster.
pub(super) async fn run(cluster: &Client) -> Outcome {
    readme(cluster).await?;
    connect()?;
    connect_with_tls()?;
    connect_with_token()?;
    register(cluster).await?;
    resolve(cluster).await?;
    call(cluster).await?;
    watch(cluster).await?;
    write_once(cluster).await?;
    read_confirmed(cluster).await
}

/// The lines of each `rust` block, with the number of its first line.
fn blocks(file: &SourceFile) -> Vec<(usize, Vec<String>)> {
    let mut found: Vec<(usize, Vec<String>)> = Vec::new();
    let mut is_in_block = false;
    for (number, line) in file.lines() {
        if line.starts_with("```") {
            is_in_block = line == "```rust";
            if is_in_block {
                found.push((number + 1, Vec::new()));
            }
        } else if let Some((_, lines)) = found.last_mut().filter(|_| is_in_block) {
            lines.push(line.trim().to_owned());
        }
    }
    found
}

/// Whether a function has all lines of the block in the same order.
fn contains(function: &str, block: &[String]) -> bool {
    let mut lines = function.lines().map(str::trim);
    block
        .iter()
        .filter(|wanted| !wanted.is_empty())
        .all(|wanted| lines.any(|line| line == wanted))
}

async fn readme(cluster: &Client) -> Outcome {
    use quorate_client::{
        Client,
        model::{Endpoint, Filter, InstanceSpec, SpecParts},
    };
    use tokio::signal::unix::{SignalKind, signal};

    let client = Client::builder().endpoints(["127.0.0.1:7301".parse()?]).build()?;
    // Building does not connect.
    drop(client);
    let client = cluster;
    let endpoint = Endpoint {
        address: "10.0.0.3".parse()?,
        port: "8080".parse()?,
        protocol: None,
    };
    let spec = InstanceSpec::new(SpecParts::new(endpoint.into()))?;
    // Registered until `close`, or for 15 s after this process dies.
    let registration = client
        .registration("web".parse()?, "web-3".parse()?, spec.into())
        .open()
        .await?;
    let found = client.resolve(&"web".parse()?, Filter::default()).await?;
    println!("{} instances", found.value.instances.len());
    // Only compiled: the handler would apply to all tests of this process.
    let serving = async {
        // Serve requests until SIGTERM.
        signal(SignalKind::terminate())?.recv().await;
        Outcome::Ok(())
    };
    drop(serving);
    registration.close().await?;
    assert_eq!(found.value.instances.len(), 1);
    Ok(())
}

async fn register(cluster: &Client) -> Outcome {
    use quorate_client::model::{Endpoint, InstanceSpec, SpecParts};

    let client = cluster;
    let endpoint = Endpoint {
        address: "10.0.1.7".parse()?,
        port: "8080".parse()?,
        protocol: None,
    };
    let spec = InstanceSpec::new(SpecParts::new(endpoint.into()))?;
    let registration = client
        .registration("payments".parse()?, "payments-1".parse()?, spec.into())
        .owner("pod-7".parse()?)
        .open()
        .await?;

    // Serve requests. Before the process exits:
    registration.drain(None).await?;
    registration.close().await?;
    Ok(())
}

fn connect() -> Outcome {
    use quorate_client::Client;

    let client = Client::builder()
        .endpoints(["10.0.0.1:7300".parse()?, "10.0.0.2:7300".parse()?])
        .namespace("shop".parse()?)
        .build()?;
    // Building does not connect.
    drop(client);
    Ok(())
}

fn connect_with_tls() -> Outcome {
    use quorate_client::{Client, TlsOptions};

    let builder = Client::builder()
        .endpoints(["node-1.example.com:7300".parse()?])
        .tls(TlsOptions::default().server_name("quorate.example.com"));
    drop(builder);
    Ok(())
}

fn connect_with_token() -> Outcome {
    use quorate_client::Client;

    let client = Client::builder()
        .endpoints(["127.0.0.1:7300".parse()?])
        .token("an administrator token, or one that begins with qrt_")
        .build()?;
    drop(client);
    Ok(())
}

async fn call(cluster: &Client) -> Outcome {
    let client = cluster;
    let channel = client.connect("quorate:///greeter")?;
    channel.close().await;
    Ok(())
}

async fn resolve(cluster: &Client) -> Outcome {
    use quorate_client::model::{Filter, Policy};

    let client = cluster;
    let filter = Filter {
        version: Some("^1.2".parse()?),
        ..Filter::default()
    };
    let found = client.resolve(&"payments".parse()?, filter).await?;
    for instance in &found.value.instances {
        println!("{} at {:?}", instance.key().id, instance.spec().endpoints());
    }
    let one = client.pick_from(&found.value, &Policy::Weighted);
    assert!(one.is_none(), "the service has no instance");

    let cache = client.cache(&"payments".parse()?, Filter::default()).open();
    cache.ready().await?;
    let one = cache.pick(&Policy::RoundRobin);
    assert!(one.is_none(), "the service has no instance");
    cache.close().await;
    Ok(())
}

#[expect(clippy::wildcard_enum_match_arm, reason = "the example is written as users write it")]
async fn watch(cluster: &Client) -> Outcome {
    use quorate_client::{WatchEvent, model::Filter};

    let client = cluster;
    let mut watcher = client.watch(&"payments".parse()?, Filter::default()).open();
    match watcher.next().await? {
        WatchEvent::Reset { instances, .. } => println!("{} instances", instances.len()),
        WatchEvent::Batch { changes, .. } => println!("{} changes", changes.len()),
        _ => {}
    }
    watcher.close().await;
    Ok(())
}

async fn write_once(cluster: &Client) -> Outcome {
    use quorate_client::SessionOptions;

    let client = cluster;
    let session = client.open_session(SessionOptions::default()).await?;
    let (service, id) = ("payments".parse()?, "payments-1".parse()?);
    session.deregister(&service, &id, None).await?;
    session.close().await?;
    Ok(())
}

async fn read_confirmed(cluster: &Client) -> Outcome {
    use quorate_client::model::Consistency;

    let client = cluster;
    let confirmed = client.with_consistency(Consistency::Linearizable);
    confirmed.list_services().await?;
    Ok(())
}
