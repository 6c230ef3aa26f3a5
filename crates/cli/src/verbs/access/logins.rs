//! `login`, `logout`, `whoami` and `issuer`.

use std::{
    env,
    process::{Command, Stdio},
};

use quorate_client::{Client, LoginProvider};
use quorate_oidc::{Provider, claims_of};

use super::wait_until_refused;
use crate::{
    args::{GlobalArgs, IssuerArgs, IssuerVerb, LoginArgs},
    failure::Failure,
    output::{self, CallerView, ChangedView, IssuersView},
    stored_login::StoredLogin,
    verbs::Context,
};

/// The program that shows a URL, unless `BROWSER` names one.
const OPENER: &str = if cfg!(target_os = "macos") { "open" } else { "xdg-open" };

/// `context` has no stored login.
pub(in crate::verbs) async fn login(context: &Context, args: &LoginArgs) -> Result<(), Failure> {
    if context.global.connection.has_identity()? {
        return Err(Failure::Usage(
            "commands would use their secret, credentials or token instead of the login: remove that option or \
             variable, and connect with --endpoints and --tls-ca-file"
                .to_owned(),
        ));
    }
    let stored = stored(&context.global)?;
    let providers = context.client.list_providers().await;
    let issuer = choose(providers.map_err(|error| context.failure(&error))?.value, args)?;
    let provider = Provider::discover(&issuer.url, &issuer.client_id, &issuer.ca).await;
    let provider = provider.map_err(Failure::Failed)?;
    let tokens = if args.device {
        let show =
            |url: &str, code: &str| output::print_message(format_args!("open {url} and confirm the code {code}"));
        provider.log_in_with_device(show).await
    } else {
        provider.log_in_with_browser(open).await
    };
    let tokens = tokens.map_err(Failure::Failed)?;
    let client = context.builder.clone().token(&tokens.id_token).discover(false).build();
    let client = client.map_err(|error| context.failure(&error))?;
    show_caller(context, &client, Some(tokens.id_token.clone())).await?;
    stored.save(issuer, tokens)
}

pub(in crate::verbs) fn logout(global: &GlobalArgs) -> Result<(), Failure> {
    if !stored(global)?.remove()? {
        return Err(Failure::NotFound("there is no login for these endpoints".to_owned()));
    }
    output::print_message("logged out");
    Ok(())
}

pub(in crate::verbs) async fn whoami(context: &Context) -> Result<(), Failure> {
    // The file may be a pipe, which the client has read.
    let token = context.global.connection.read_token().unwrap_or_default();
    show_caller(context, &context.client, token).await
}

pub(in crate::verbs) async fn issuer(context: &Context, args: &IssuerArgs) -> Result<(), Failure> {
    let client = &context.client;
    match &args.verb {
        IssuerVerb::List => context.print(&IssuersView::from(&context.send(client.list_issuers()).await?)),
        IssuerVerb::Block(args) => {
            let blocking = async {
                client
                    .set_blocked(&args.subject.issuer, &args.subject.subject(), true)
                    .await
            };
            let response = context.send(blocking).await?;
            context.print(&ChangedView::new(&response, ["blocked", "already blocked"]))?;
            let timeout = args.wait.then_some(args.wait_timeout);
            wait_until_refused(context, "the subject is blocked", response.header.revision, timeout).await
        }
        IssuerVerb::Unblock(args) => {
            let issuer = &args.issuer;
            let subject = args.subject();
            let response = context.send(client.set_blocked(issuer, &subject, false)).await?;
            context.print(&ChangedView::new(&response, ["unblocked", "not found"]))?;
            let missing = || Failure::NotFound(format!("{subject} is not blocked at the issuer {issuer}"));
            response.value.changed.then_some(()).ok_or_else(missing)
        }
        IssuerVerb::Delete { issuer } => {
            let response = context.send(client.delete_issuer(issuer)).await?;
            context.print(&ChangedView::new(&response, ["deleted", "not found"]))?;
            let missing = || Failure::NotFound(format!("issuer {issuer} not found"));
            response.value.changed.then_some(()).ok_or_else(missing)
        }
    }
}

fn stored(global: &GlobalArgs) -> Result<StoredLogin, Failure> {
    let missing = || Failure::Usage("this user has no home directory for a login: set XDG_CONFIG_HOME".to_owned());
    StoredLogin::of(global)?.ok_or_else(missing)
}

fn choose(mut providers: Vec<LoginProvider>, args: &LoginArgs) -> Result<LoginProvider, Failure> {
    let names: Vec<String> = providers.iter().map(|it| it.name.to_string()).collect();
    providers.retain(|it| args.issuer.as_ref().is_none_or(|name| *name == it.name));
    match <[_; 1]>::try_from(providers) {
        Ok([provider]) => Ok(provider),
        Err(_) if names.is_empty() => Err(Failure::NotFound(
            "the cluster has no issuer for people: see docs/guides/logins.md".to_owned(),
        )),
        Err(_) => Err(Failure::Usage(format!(
            "name one of these issuers: {}",
            names.join(", ")
        ))),
    }
}

fn open(url: &str) {
    output::print_message(format_args!(
        "log in with your browser; if it is on another machine, use --device: {url}"
    ));
    let program = env::var_os("BROWSER").unwrap_or_else(|| OPENER.into());
    let mut command = Command::new(program);
    // Without a browser, the person has the URL.
    let _ = command
        .arg(url)
        .stdin(Stdio::null())
        .stdout(Stdio::null())
        .stderr(Stdio::null())
        .spawn();
}

/// Fails unless the cluster accepts the token of `client`, whose text explains a refused JWT.
async fn show_caller(context: &Context, client: &Client, token: Option<String>) -> Result<(), Failure> {
    let response = client.access_report().await.map_err(|error| context.failure(&error))?;
    let status = &response.value.status;
    let claims = token.as_deref().and_then(claims_of);
    context.print(&CallerView::new(&response, claims))?;
    match &status.token_problem {
        Some(problem) => Err(Failure::Failed(format!("the token is refused: {problem}"))),
        None if status.token.is_none() && status.rules.is_empty() => Err(Failure::Failed(
            "this command has no token: run `quorate login`, or use --token-file".to_owned(),
        )),
        None => Ok(()),
    }
}
