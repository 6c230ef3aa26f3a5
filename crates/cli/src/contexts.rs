//! Contexts: named sets of global options, one for each cluster.
//!
//! Flags override a context. The variables override the current context, and `--context` overrides the variables. Only
//! `--context` applies a context to other endpoints, so that its token never reaches another cluster.

mod file;

use std::{env, ffi::OsString, path::Path};

use clap::{ArgMatches, CommandFactory as _, FromArgMatches as _, parser::ValueSource};

use crate::{
    args::{Cli, ContextVerb, EndpointsOrigin, SecretVerb, SnapshotVerb, TOKEN_VARIABLE, Verb, with_home_in_paths},
    failure::Failure,
    usage::one_line_error,
};
pub(crate) use file::{ContextFile, Options, file_path};

/// The options that a context can have. Each is a key in the file, and the id of a flag.
const OPTIONS: [&str; 9] = [
    "endpoints",
    "namespace",
    "credentials_file",
    "secret_file",
    "tls",
    "tls_ca_file",
    "client_cert_file",
    "client_key_file",
    "token_file",
];

/// Parses the arguments, and adds the options of the context that applies. The outer error is that of the arguments.
pub(crate) fn parse_command_line(arguments: Vec<OsString>) -> Result<Result<Cli, Failure>, clap::Error> {
    let matches = with_home_in_paths(Cli::command()).try_get_matches_from(&arguments)?;
    let mut cli = Cli::from_arg_matches(&matches)?;
    if matches.value_source("endpoints") == Some(ValueSource::DefaultValue) {
        cli.global.endpoints_origin = EndpointsOrigin::Default;
    }
    Ok(match &mut cli.verb {
        Verb::Snapshot(args) if !matches!(args.verb, SnapshotVerb::Save(_)) => Ok(cli),
        Verb::Client(_) | Verb::Snapshot(_) | Verb::Xds(_) | Verb::Bench(_) => {
            with_context(cli, &matches, arguments).and_then(|cli| with_precedence(cli, &matches))
        }
        Verb::Context(args) => {
            if let ContextVerb::Set(args) = &mut args.verb {
                args.options = given_options(&matches);
            }
            Ok(cli)
        }
        Verb::Secret(args) if !matches!(args.verb, SecretVerb::Create(_)) => with_context(cli, &matches, arguments),
        // The node reads the variable itself, so that its errors name the source of the value.
        Verb::Server(_) if matches.value_source("secret_file") != Some(ValueSource::CommandLine) => {
            cli.global.connection.use_secret(Path::new(""));
            Ok(cli)
        }
        Verb::Server(_)
        | Verb::Dev(_)
        | Verb::Secret(_)
        | Verb::Tls(_)
        | Verb::Completion(_)
        | Verb::Manual(_)
        | Verb::Version => Ok(cli),
    })
}

fn with_context(cli: Cli, matches: &ArgMatches, mut arguments: Vec<OsString>) -> Result<Cli, Failure> {
    let is_flag = |id| matches.value_source(id) == Some(ValueSource::CommandLine);
    let chosen = cli.global.context.as_deref();
    let has_cluster_flag = is_flag("endpoints") || is_flag("credentials_file");
    let chosen = chosen.filter(|name| !name.is_empty() && (is_flag("context") || !has_cluster_flag));
    let is_variable = |id| {
        let has_text = raw_values(matches, id).is_some_and(|text| !text.is_empty());
        let has_token = id == "token_file" && env::var_os(TOKEN_VARIABLE).is_some_and(|token| !token.is_empty());
        has_token || (has_text && matches.value_source(id) == Some(ValueSource::EnvVariable))
    };
    if chosen.is_none() && (has_cluster_flag || is_variable("endpoints") || is_variable("credentials_file")) {
        return Ok(cli);
    }
    let file = ContextFile::read()?;
    let Some(name) = chosen.or(file.current()) else {
        return Ok(cli);
    };
    let options = file.options(name)?;
    let applied = OPTIONS
        .into_iter()
        .filter(|id| !is_flag(id) && (chosen.is_some() || !is_variable(id)));
    let flags = applied.filter_map(|id| match (id, options.get(id)?.as_str()) {
        ("tls", "true") => Some("--tls".into()),
        ("tls", "false") => None,
        (_, value) => Some(format!("--{}={value}", id.replace('_', "-")).into()),
    });
    arguments.splice(1..1, flags.collect::<Vec<OsString>>());
    let mut command = with_home_in_paths(Cli::command());
    if chosen.is_some() {
        command = OPTIONS
            .iter()
            .fold(command, |command, id| command.mut_arg(id, |flag| flag.env(None)));
    }
    let parsed = command
        .try_get_matches_from(arguments)
        .and_then(|matches| Cli::from_arg_matches(&matches));
    let mut parsed =
        parsed.map_err(|error| file.invalid(format!("context {name}: {}", one_line_error(&error.to_string()))))?;
    parsed.global.connection.ignores_token_variable = chosen.is_some();
    let has_endpoints = is_flag("endpoints") || options.contains_key("endpoints");
    parsed.global.endpoints_origin = if has_endpoints {
        EndpointsOrigin::Given
    } else {
        EndpointsOrigin::Default
    };
    Ok(parsed)
}

/// Decides between the secret, credentials and a token, and takes the endpoints from the credentials unless given.
fn with_precedence(mut cli: Cli, matches: &ArgMatches) -> Result<Cli, Failure> {
    let is_flag = |id: &str| matches.value_source(id) == Some(ValueSource::CommandLine);
    if cli.global.endpoints_origin == EndpointsOrigin::Default {
        cli.global.use_credentials_endpoints()?;
    }
    cli.global.connection.prefer_flags(is_flag);
    Ok(cli)
}

/// The options on the command line. Variables do not count: they may belong to another cluster.
fn given_options(matches: &ArgMatches) -> Options {
    let given = OPTIONS
        .into_iter()
        .filter(|id| matches.value_source(id) == Some(ValueSource::CommandLine));
    let options = given.filter_map(|id| {
        let value = raw_values(matches, id)?;
        // The context has to work in every directory.
        let is_relative = id.ends_with("_file") && !value.starts_with('~');
        let absolute = std::path::absolute(&value).ok().filter(|_| is_relative);
        Some((id, absolute.map_or(value, |path| path.to_string_lossy().into_owned())))
    });
    options.collect()
}

fn raw_values(matches: &ArgMatches, id: &str) -> Option<String> {
    let values = matches.get_raw(id)?.map(|value| value.to_string_lossy());
    Some(values.collect::<Vec<_>>().join(","))
}
