//! The Rust examples of the manual.
//!
//! For each `rust` block of the manual, a function below contains all of its lines in the same order. The function may
//! have additional lines.

use std::error::Error;

use quorate_client::Client;

use quorate_tests::{
    Cluster, tree,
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
    assert!(count >= 2, "the manual has more Rust examples than were found: {count}");
}

#[tokio::test]
async fn rust_examples_of_the_manual_work() {
    let cluster = Cluster::start(1).await;
    readme(&cluster.client())
        .await
        .expect("the example of the README works");
    call(&cluster.client()).await.expect("the example of the guide works");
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

async fn call(client: &Client) -> Outcome {
    use quorate_client::model::{Filter, Policy};

    // A channel for tonic, such as in `GreeterClient::new(channel)`.
    let channel = client.connect("quorate:///greeter")?;
    // The instances of a service in memory, for any other protocol.
    let cache = client.cache(&"payments".parse()?, Filter::default()).open();
    cache.ready().await?;
    let instance = cache.pick(&Policy::Weighted);
    assert!(instance.is_none(), "the service has no instance");
    cache.close().await;
    channel.close().await;
    Ok(())
}
