//! Commands for access control: tokens, roles and their enforcement.

mod credentials;
mod logins;
mod members;
mod token_file;

use std::{path::Path, time::Duration};

use quorate_client::{ClusterResponse, SetEnforcement, model::Role};

use quorate_model::Revision;

use super::{Context, all_members::member_list};
use crate::{
    args::{
        AccessArgs, AccessCheckArgs, AccessVerb, OutputFormat, RoleArgs, RoleVerb, TokenArgs, TokenCreateArgs,
        TokenRevokeArgs, TokenVerb,
    },
    failure::Failure,
    output::{
        self, AccessView, EnforcementView, RoleDeletedView, RoleSetView, RolesView, TokenCreatedView, TokenRevokedView,
        TokenStoredView, TokensView,
    },
};
pub(super) use logins::{issuer, login, logout, whoami};
use token_file::TokenFile;

pub(super) async fn token(context: &Context, args: &TokenArgs) -> Result<(), Failure> {
    match &args.verb {
        TokenVerb::Create(args) => match (&args.credentials, &args.from_file) {
            (Some(file), _) => Box::pin(credentials::create(context, args, file)).await,
            (None, Some(file)) => store_token(context, args, file).await,
            (None, None) => create_token(context, args).await,
        },
        TokenVerb::List => {
            let response = context.send(context.client.list_tokens()).await?;
            context.print(&TokensView::new(&response, crate::tls::now()))
        }
        TokenVerb::Revoke(args) => revoke_token(context, args).await,
        TokenVerb::EndSessions(args) => super::lease::end_sessions(context, &args.id, args.all_leases).await,
    }
}

async fn create_token(context: &Context, args: &TokenCreateArgs) -> Result<(), Failure> {
    // Created first: a token that cannot be written would be lost.
    let file = args.out.as_deref().map(TokenFile::create).transpose()?;
    let roles = args.roles.iter().cloned();
    let creating = context
        .client
        .create_token(roles, args.description.clone(), args.expires_after);
    let response = context.send(creating).await?;
    let text = response.value.text.reveal();
    let id = response.value.token.id;
    let is_written = file.is_some();
    if let Some(file) = file {
        let advice = |problem| Failure::Failed(format!("{problem}; revoke the token: quorate token revoke {id}"));
        file.write(&text).map_err(advice)?;
    }
    let view = TokenCreatedView::new(&response, !is_written);
    if context.output == OutputFormat::Json {
        return context.print(&view);
    }
    output::print_message(view.summary());
    if is_written {
        return Ok(());
    }
    output::write(&mut std::io::stdout(), format!("{text}\n").as_bytes())
}

async fn store_token(context: &Context, args: &TokenCreateArgs, file: &Path) -> Result<(), Failure> {
    let text = token_file::read(file)?;
    let roles = args.roles.iter().cloned();
    let storing = (context.client).store_token(text, roles, args.description.clone(), args.expires_after);
    context.print(&TokenStoredView::from(&context.send(storing).await?))
}

async fn revoke_token(context: &Context, args: &TokenRevokeArgs) -> Result<(), Failure> {
    let id = args.id()?;
    let client = context.forced(args.force).client;
    let revoking = client.revoke_token(id);
    let response = context.send(revoking).await?;
    let sessions = response.value.sessions;
    context.print(&TokenRevokedView::from(&response).with_sessions(sessions))?;
    if sessions > 0 {
        output::print_message(format!(
            "sessions of this token remain ({sessions}); unless a program still uses them with a new token, end them: \
             quorate token end-sessions {id}"
        ));
    }
    if !response.value.existed {
        return Err(Failure::NotFound(format!("token {id} not found")));
    }
    wait_until_refused(
        context,
        "the token is revoked",
        response.header.revision,
        args.timeout(),
    )
    .await
}

/// With a timeout, waits until all members have applied the revision at which `done` became true.
async fn wait_until_refused(
    context: &Context,
    done: &str,
    revision: Revision,
    timeout: Option<Duration>,
) -> Result<(), Failure> {
    let Some(timeout) = timeout else {
        return Ok(());
    };
    let missing = members::wait_until_applied(context, revision, timeout).await?;
    if missing.is_empty() {
        return Ok(());
    }
    Err(Failure::Unavailable(format!(
        "{done}, but {} may still accept it: no confirmation within the time of --wait-timeout",
        member_list(&missing)
    )))
}

pub(super) async fn role(context: &Context, args: &RoleArgs) -> Result<(), Failure> {
    match &args.verb {
        RoleVerb::Set(args) => {
            let role = Role::from(args.role()?);
            let client = context.forced(args.force).client;
            let replacing = Box::pin(client.replace_role(role));
            let ClusterResponse { header, value } = context.send(replacing).await?;
            context.print(&RoleSetView::new(&header, value.changed, value.removed_rules))
        }
        RoleVerb::List => {
            let response = context.send(context.client.list_roles()).await?;
            context.print(&RolesView::from(&response))
        }
        RoleVerb::Delete(args) => {
            let response = context.send(context.client.delete_role(args.name.clone())).await?;
            context.print(&RoleDeletedView::from(&response))?;
            if response.value.existed {
                return Ok(());
            }
            Err(Failure::NotFound(format!("role {} not found", args.name)))
        }
    }
}

pub(super) async fn access(context: &Context, args: &AccessArgs) -> Result<(), Failure> {
    match &args.verb {
        AccessVerb::Check(args) => check(context, args).await,
        AccessVerb::Enforce(args) => {
            let peer_network_is_private = args.peer_network_is_private;
            let enforce = SetEnforcement::Enforce {
                peer_network_is_private,
            };
            set_enforcement(context, enforce).await
        }
        AccessVerb::Open => set_enforcement(context, SetEnforcement::Open).await,
    }
}

async fn check(context: &Context, args: &AccessCheckArgs) -> Result<(), Failure> {
    let ClusterResponse { header, value: report } = context.send(context.client.access_report()).await?;
    let response = ClusterResponse {
        header,
        value: report.status,
    };
    if !args.callers {
        return context.print(&AccessView::new(
            &response,
            &report.key_rules,
            &report.mirror_rules,
            None,
        ));
    }
    let refused = members::refused_callers(context).await?;
    let view = AccessView::new(
        &response,
        &report.key_rules,
        &report.mirror_rules,
        Some(&refused.callers),
    );
    context.print(&view)?;
    if refused.missing.is_empty() {
        return Ok(());
    }
    Err(Failure::Unavailable(format!(
        "the callers of {} are missing: no response",
        member_list(&refused.missing)
    )))
}

async fn set_enforcement(context: &Context, change: SetEnforcement) -> Result<(), Failure> {
    let response = context.send(context.client.set_enforcement(change)).await?;
    context.print(&EnforcementView::new(&response, change))
}
