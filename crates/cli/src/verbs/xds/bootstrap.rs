//! The common parts of all bootstrap files.

use std::{
    io::{self, Write as _},
    path::{self, Path},
    time::Duration,
};

use quorate_client::{AccessStatus, Builder};
use quorate_files::{display_path, expand_home, read_text};
use quorate_model::{ClusterAction, MemberAddress, Rule, RuleAction, is_jwt};
use quorate_xds::PREFER_ZONE_KEY;
use serde_json::{Value, json};
use tempfile::NamedTempFile;

use crate::{
    args::{BootstrapArgs, GlobalArgs},
    failure::Failure,
    output,
    runtime::run_on_this_thread,
};

/// How long the command waits for the permissions of its token. It has to work without a cluster.
const TOKEN_CHECK_TIME: Duration = Duration::from_secs(2);

/// How a client connects to the members. It does not implement `Debug`, because of its token.
pub(super) struct Connection {
    /// At least one, and none twice.
    pub(super) endpoints: Vec<MemberAddress>,
    pub(super) tls: Option<TlsFiles>,
    pub(super) token: Option<String>,
    /// Replaces `token` for a JWT, which expires: the client has to read its file again.
    pub(super) jwt_file: Option<String>,
    builder: Builder,
}

/// Absolute paths of PEM files: the client runs in another directory.
#[derive(Debug)]
pub(super) struct TlsFiles {
    /// Absent for the authorities of the system.
    pub(super) ca: Option<String>,
    /// The client certificate and its key.
    pub(super) identity: Option<(String, String)>,
}

// === impl Connection ===

impl Connection {
    /// Reads the global options, and checks them as for any other command.
    pub(super) fn new(global: &GlobalArgs) -> Result<Self, Failure> {
        quorate_server::misspelled_client_variables()
            .iter()
            .for_each(output::print_message);
        let options = &global.connection;
        let mut builder = global.client_builder()?;
        let token = options.read_token()?;
        let [ca_file, ..] = options.tls_files();
        let has_other_authority = options.uses_secret() || options.credentials()?.is_some_and(|file| file.ca.is_some());
        if (has_other_authority && ca_file.is_none()) || (options.uses_secret() && token.is_none()) {
            return Err(Failure::Usage(
                "an xDS client needs the output of `quorate secret ca` in --tls-ca-file, and a token of its own in \
                 --token-file or its credentials"
                    .to_owned(),
            ));
        }
        if let Some(token) = &token {
            // The file may be a pipe, which can be read only once.
            builder = builder.token(token);
        }
        builder
            .clone()
            .build()
            .map_err(|error| Failure::from_request_error(&error, &[]))?;
        let mut endpoints = Vec::new();
        for address in global.addresses() {
            if !endpoints.contains(&address) {
                endpoints.push(address);
            }
        }
        let [ca, certificate, key] = options
            .tls_files()
            .map(|file| file.map(|file| pem_path(file)).transpose());
        let files = TlsFiles {
            ca: ca?,
            identity: certificate?.zip(key?),
        };
        let tls = options.uses_tls(&global.urls())?.then_some(files);
        let jwt_file = match (token.as_deref().is_some_and(is_jwt), options.token_file()) {
            (false, _) => None,
            (true, Some(file)) if tls.is_some() => Some(pem_path(file)?),
            (true, _) => {
                let problem = "an xDS client with a JWT needs TLS, and --token-file with a file that stays current";
                return Err(Failure::Usage(problem.to_owned()));
            }
        };
        Ok(Self {
            endpoints,
            tls,
            token: token.filter(|_| jwt_file.is_none()),
            jwt_file,
            builder,
        })
    }

    /// Prints the bootstrap file, or writes it to `out`.
    pub(super) fn emit(&self, bootstrap: &Value, out: Option<&Path>) -> Result<(), Failure> {
        let text = output::json(bootstrap) + "\n";
        if let Some(path) = out {
            if let Some(problem) = self.token.as_ref().and_then(|_| self.token_problem()) {
                output::print_message(format_args!(
                    "warning: {} gets {problem}; give --token-file a token whose roles have only `read` rules",
                    path.display()
                ));
            }
            let written = replace(path, &text);
            return written.map_err(|error| Failure::unwritable(path, &error));
        }
        if self.token.is_some() {
            output::print_message("the output contains the token; --out writes a file that only its owner can read");
        }
        output::write(&mut io::stdout(), text.as_bytes())
    }

    /// Describes the token if it should not be copied. It often comes from the context of an administrator.
    fn token_problem(&self) -> Option<&'static str> {
        let builder = self.builder.clone().discover(false).deadline(TOKEN_CHECK_TIME);
        let check = async { builder.build().ok()?.check_access().await.ok() };
        match run_on_this_thread(async { Ok(check.await) }) {
            Ok(Some(response)) => permission_problem(&response.value),
            Ok(None) | Err(_) => Some("a token that may be an administrator's: no member has reported its permissions"),
        }
    }
}

fn permission_problem(status: &AccessStatus) -> Option<&'static str> {
    let only_reads = |rule: &Rule| {
        matches!(
            rule,
            Rule::Service(RuleAction::Read, _) | Rule::Cluster(ClusterAction::Read)
        )
    };
    if status.token_problem.is_some() {
        Some("a token that the cluster does not accept")
    } else if status.rules.contains(&Rule::Cluster(ClusterAction::ManageAccess)) {
        Some("an administrator's token")
    } else {
        (!status.rules.iter().all(only_reads)).then_some("a token that allows more than reading")
    }
}

/// The identity and the settings of a client. `program` is the default of its cluster, without which Envoy fails.
pub(super) fn node(args: &BootstrapArgs, program: &str) -> Value {
    let host_name = || rustix::system::uname().nodename().to_string_lossy().into_owned();
    let mut node = json!({
        "id": args.node_id.clone().unwrap_or_else(host_name),
        "cluster": args.node_cluster.as_deref().unwrap_or(program),
        // The gRPC library for Node.js requires it.
        "locality": {},
    });
    if let Some(zone) = &args.zone {
        node["locality"]["zone"] = zone.as_str().into();
    }
    if let Some(region) = &args.region {
        node["locality"]["region"] = region.as_str().into();
    }
    if args.prefer_zone {
        node["metadata"][PREFER_ZONE_KEY] = true.into();
    }
    node
}

/// The absolute path of a file. Fails for DER, which only the commands of Quorate can read.
pub(super) fn pem_path(path: &Path) -> Result<String, Failure> {
    let path = expand_home(path);
    // Links stay in the path: tools renew certificates by changing their targets.
    let absolute = read_text(&path).and_then(|_| path::absolute(&path));
    let text = absolute.and_then(|absolute| {
        let text = absolute.into_os_string().into_string();
        text.map_err(|_| io::Error::other("its path is not valid UTF-8"))
    });
    text.map_err(|error| Failure::Usage(format!("xDS clients cannot use {}: {error}", display_path(&path))))
}

/// Replaces a file by a new one of mode 0600. A process that has opened the old one cannot read the new token.
fn replace(path: &Path, text: &str) -> io::Result<()> {
    if path.metadata().is_ok_and(|old| !old.is_file()) {
        return Err(io::Error::other("it is not a regular file"));
    }
    let path = path.canonicalize().or_else(|_| path::absolute(path))?;
    // The error of `tempfile` would name the temporary file.
    let created = NamedTempFile::new_in(path.parent().unwrap_or(&path));
    let mut file = created.map_err(|error| io::Error::from(error.kind()))?;
    file.write_all(text.as_bytes())?;
    file.as_file().sync_all()?;
    file.persist(&path)?;
    Ok(())
}
