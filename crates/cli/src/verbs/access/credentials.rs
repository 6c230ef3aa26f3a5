//! `token create --credentials`: a token, with all else that a program needs to use it.

use std::{io, path::Path};

use quorate_client::model::Role;
use quorate_model::{MemberUrl, RoleName, ServiceName};

use super::token_file::{self, TokenFile};
use crate::{
    args::{EndpointsOrigin, OutputFormat, TokenCreateArgs},
    failure::Failure,
    output::{self, TokenCreatedView, TokenStoredView},
    verbs::Context,
};

pub(super) async fn create(context: &Context, args: &TokenCreateArgs, path: &Path) -> Result<(), Failure> {
    let given = args.from_file.as_deref().map(token_file::read).transpose()?;
    // Created first: a token that cannot be written would be lost.
    let file = (path != Path::new("-")).then(|| TokenFile::create(path)).transpose()?;
    let mut credentials = (context.global.connection).new_credentials(endpoints(context).await?)?;
    create_missing_roles(context, &args.roles).await?;
    let roles = args.roles.iter().cloned();
    let description = args.description.clone();
    let prints_json = context.output == OutputFormat::Json && file.is_some();
    let text = if let Some(text) = given {
        let storing = (context.client).store_token(text.clone(), roles, description, args.expires_after);
        let response = context.send(storing).await?;
        if file.is_some() {
            context.print(&TokenStoredView::from(&response))?;
        }
        text
    } else {
        let creating = context.client.create_token(roles, description, args.expires_after);
        let response = context.send(creating).await?;
        let view = TokenCreatedView::new(&response, false);
        if prints_json {
            context.print(&view)?;
        } else {
            output::print_message(view.summary());
        }
        response.value.text
    };
    credentials.token = text.reveal();
    let Some(file) = file else {
        return output::write(&mut io::stdout(), credentials.to_json().as_bytes());
    };
    let advice = |problem| {
        Failure::Failed(format!(
            "{problem}; revoke the token: quorate token revoke {}",
            text.id()
        ))
    };
    file.write(credentials.to_json().trim_end()).map_err(advice)
}

/// The endpoints of this command. The default ones would not work on another host, so the members replace them.
async fn endpoints(context: &Context) -> Result<Vec<MemberUrl>, Failure> {
    if context.global.endpoints_origin != EndpointsOrigin::Default {
        return Ok(context.global.urls());
    }
    let status = context.send(context.client.status()).await?.value;
    Ok(status
        .members
        .into_iter()
        .map(|member| member.client_address.into())
        .collect())
}

/// Creates each role that does not exist as that of the service with its name.
async fn create_missing_roles(context: &Context, names: &[RoleName]) -> Result<(), Failure> {
    let existing = context.send(context.client.list_roles()).await?.value;
    let namespace = &context.namespace;
    for name in names
        .iter()
        .filter(|name| existing.iter().all(|role| role.name() != *name))
    {
        // The cluster refuses the token then.
        let Ok(service) = name.to_string().parse::<ServiceName>() else {
            continue;
        };
        let texts = [format!("register {namespace}/{service}"), format!("read {namespace}/*")];
        let rules: Result<Vec<_>, _> = texts.iter().map(|text| text.parse()).collect();
        let role = rules.and_then(|rules| Role::new(name.clone(), rules));
        let role = role.map_err(|problem| Failure::invalid_flag("--role", &problem))?;
        context.send(context.client.put_role(role)).await?;
        output::print_message(format_args!("created the role {name}: {}", texts.join(", ")));
    }
    Ok(())
}
