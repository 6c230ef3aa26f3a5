//! The `mirror` commands.

use std::{collections::BTreeSet, io, time::Duration};

use quorate_client::{Builder, Client, TlsOptions};
use quorate_mirror::{ConsulOptions, ErrorKind, NAMESPACES_MAX, Options, Registry, Side};
use quorate_model::{NamespaceName, Origin};

use super::Context;
use crate::{
    args::{MirrorArgs, MirrorRunArgs, MirrorVerb, RemoteAddress, RemoteArgs},
    failure::Failure,
    output::{self, OriginsView},
    signals::Signals,
};

/// The interval of the markers by which a source proves that it is current.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(1);

pub(super) async fn run(context: &Context, args: &MirrorArgs) -> Result<(), Failure> {
    match &args.verb {
        MirrorVerb::Run(args) => mirror(context, args).await,
        MirrorVerb::List => list(context).await,
    }
}

async fn list(context: &Context) -> Result<(), Failure> {
    let response = context.send(context.client.origins()).await?;
    context.print(&OriginsView::from(&response))
}

async fn mirror(context: &Context, args: &MirrorRunArgs) -> Result<(), Failure> {
    if args.standby && args.to.as_ref().is_some_and(RemoteAddress::is_consul) {
        let message = "Consul has no standby copies; remove --standby";
        return Err(Failure::Usage(message.to_owned()));
    }
    if args.include_origin.is_some() && !args.from.as_ref().is_some_and(RemoteAddress::is_consul) {
        let message = "--include-origin needs Consul as the source; give --from consul://HOST:PORT";
        return Err(Failure::Usage(message.to_owned()));
    }
    let options = Options {
        origin: Origin::new(args.name.clone(), args.standby),
        namespaces: namespaces(context, args)?,
        allows_removal: args.allow_removal,
        keeps_suspect: args.keep_suspect.unwrap_or(false),
        log: |text| output::print_message(text),
        // The mirror continues if its output is closed.
        print: |text| drop(output::write(&mut io::stdout(), format!("{text}\n").as_bytes())),
    };
    let target = match &args.to {
        Some(address) => remote(context, args, address)?,
        None => local(context, args, "target")?,
    };
    let result = if args.remove {
        // The copies are removed even if the files for the source are gone.
        let source = match &args.from {
            Some(address) => remote(context, args, address).ok(),
            None => args.to.as_ref().and_then(|_| local(context, args, "source").ok()),
        };
        Box::pin(quorate_mirror::remove(source, target, options)).await
    } else {
        let source = match &args.from {
            Some(address) => remote(context, args, address)?,
            None => local(context, args, "source")?,
        };
        let mut signals = Signals::install()?;
        Box::pin(quorate_mirror::run(
            source,
            target,
            options,
            args.listen,
            signals.next(),
        ))
        .await
    };
    result.map_err(|error| match error.kind {
        ErrorKind::Unavailable => Failure::Unavailable(error.message),
        ErrorKind::Failed => Failure::Failed(error.message),
    })
}

fn namespaces(context: &Context, args: &MirrorRunArgs) -> Result<Vec<NamespaceName>, Failure> {
    let distinct: BTreeSet<_> = args.namespaces.iter().cloned().collect();
    let has_consul = args.from.iter().chain(&args.to).any(RemoteAddress::is_consul);
    match distinct.len() {
        0 => Ok(vec![context.namespace.clone()]),
        2.. if has_consul => Err(Failure::Usage(
            "--namespaces: Consul has no namespaces; name exactly one of Quorate".to_owned(),
        )),
        count if count > NAMESPACES_MAX => Err(Failure::Usage(format!(
            "--namespaces: {count} are given, and a mirror copies at most {NAMESPACES_MAX}; run several"
        ))),
        _ => Ok(distinct.into_iter().collect()),
    }
}

/// The cluster of the global options.
fn local(context: &Context, args: &MirrorRunArgs, role: &str) -> Result<Side, Failure> {
    let endpoints: Vec<_> = context.endpoints.iter().map(ToString::to_string).collect();
    let name = format!("the {role} (--endpoints {})", endpoints.join(","));
    Ok(Side {
        registry: cluster(context.builder.clone(), args, &name)?,
        name,
        token_flag: "--token-file",
        tls_flags: "--credentials-file, --tls, --tls-ca-file and --client-cert-file",
    })
}

/// The registry of `--from` or `--to`.
fn remote(context: &Context, args: &MirrorRunArgs, address: &RemoteAddress) -> Result<Side, Failure> {
    let name = match args.to {
        Some(_) => format!("the target (--to {address})"),
        None => format!("the source (--from {address})"),
    };
    let connect = |builder, name: &str| cluster(builder, args, name);
    let mut side = remote_side(context, &args.remote, address, name, connect)?;
    if let Registry::Consul(options) = &mut side.registry {
        options.included_origin.clone_from(&args.include_origin);
    }
    Ok(side)
}

/// A registry with the remote options. `connect` creates the client if it is a cluster.
pub(super) fn remote_side(
    context: &Context,
    remote: &RemoteArgs,
    address: &RemoteAddress,
    name: String,
    connect: impl FnOnce(Builder, &str) -> Result<Registry, Failure>,
) -> Result<Side, Failure> {
    let identity = remote.certificate.clone().zip(remote.certificate_key.clone());
    let wants_tls = remote.tls || remote.ca.is_some() || identity.is_some();
    let registry = match address {
        RemoteAddress::Consul { .. } if remote.credentials.is_some() => {
            let problem = "--remote-credentials is for a cluster: use --remote-token-file for Consul";
            return Err(Failure::Usage(problem.to_owned()));
        }
        RemoteAddress::Consul { address, uses_tls } => Registry::Consul(Box::new(ConsulOptions {
            address: address.clone(),
            uses_tls: *uses_tls || wants_tls,
            ca_file: remote.ca.clone(),
            identity,
            token_file: remote.token_file.clone(),
            timeout: context.timeout,
            included_origin: None,
        })),
        RemoteAddress::Quorate(urls) => {
            // The addresses that members advertise in another network may belong to other hosts in this one.
            let builder = Client::builder().urls(urls.iter().cloned()).discover(false);
            let mut builder = builder.deadline(context.timeout);
            let mut tls = TlsOptions::default();
            if let Some(file) = &remote.ca {
                tls = tls.ca_file(file);
            }
            if let Some((certificate, key)) = identity {
                tls = tls.client_certificate(certificate, key);
            }
            if wants_tls {
                builder = builder.tls(tls);
            }
            if let Some(file) = &remote.token_file {
                builder = builder.token_file(file);
            }
            if let Some(file) = &remote.credentials {
                builder = builder.credentials_file(file);
            }
            connect(builder, &name)?
        }
    };
    Ok(Side {
        registry,
        name,
        token_flag: if remote.credentials.is_some() {
            "--remote-credentials"
        } else {
            "--remote-token-file"
        },
        tls_flags: "--remote-credentials, --remote-tls, --remote-ca and --remote-cert",
    })
}

fn cluster(builder: Builder, args: &MirrorRunArgs, side: &str) -> Result<Registry, Failure> {
    let id = format!("mirror {}", args.name).parse();
    let builder = builder.client_id(id.expect("the name of an origin is short"));
    let client = builder.operator(false).progress_interval(PROGRESS_INTERVAL).build();
    let client = client.map_err(|error| Failure::Usage(format!("{side}: {error}")))?;
    Ok(Registry::Quorate(client))
}
