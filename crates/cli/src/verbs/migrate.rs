//! The `migrate` commands.

use quorate_mirror::{
    ErrorKind, Registry, Side,
    migrate::{self, Options},
};
use quorate_model::NamespaceName;

use super::{Context, mirror};
use crate::{
    args::{MigrateArgs, MigrateVerb},
    failure::Failure,
    output::{self, MigrationView},
};

pub(super) async fn run(context: &Context, args: &MigrateArgs) -> Result<(), Failure> {
    let mut options = Options::new(|text| output::print_message(text));
    let (source, target) = match &args.verb {
        MigrateVerb::Check(source) => (source, None),
        MigrateVerb::Copy(copy) => {
            options.is_dry_run = copy.dry_run;
            options.overwrites = copy.overwrite;
            options.prefixes.clone_from(&copy.prefix);
            options.allows_open_access = copy.allow_open_access;
            options.allows_implied_rights = copy.allow_implied_rights;
            (&copy.source, Some(target(context)?))
        }
    };
    let name = format!("the source ({})", source.address);
    let no_cluster = |_, _: &str| Err(Failure::Usage("the source must be Consul".to_owned()));
    let source = mirror::remote_side(context, &source.remote, &source.address, name, no_cluster)?;
    let result = Box::pin(migrate::run(source, target, options)).await;
    let report = result.map_err(|error| match error.kind {
        ErrorKind::Unavailable => Failure::Unavailable(error.message),
        ErrorKind::Failed => Failure::Failed(error.message),
    })?;
    context.print(&MigrationView::from(&report))?;
    if report.is_ok() {
        return Ok(());
    }
    let message = "not everything moves: follow the advice for `blocks` and `unseen`, and repeat the command";
    Err(Failure::Failed(message.to_owned()))
}

fn target(context: &Context) -> Result<Side, Failure> {
    if context.namespace != NamespaceName::default() {
        let message = "--namespace: clients of Consul see only the namespace `default`; pass `-n default`";
        return Err(Failure::Usage(message.to_owned()));
    }
    let endpoints: Vec<_> = context.endpoints.iter().map(ToString::to_string).collect();
    Ok(Side {
        registry: Registry::Quorate(context.client.clone()),
        name: format!("the target (--endpoints {})", endpoints.join(",")),
        token_flag: "--token-file",
        tls_flags: "--tls, --tls-ca-file and --client-cert-file",
    })
}
