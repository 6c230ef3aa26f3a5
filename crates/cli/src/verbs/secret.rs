//! Commands for the cluster secret. They need no cluster.

use std::{
    env, io,
    path::{Path, PathBuf},
    process::ExitCode,
};

use quorate_client::CredentialsFile;
use quorate_server::DataDir;
use quorate_tls::secret::{CLUSTER_NAME, Secrets};

use crate::{
    args::{GlobalArgs, SecretArgs, SecretCreateArgs, SecretVerb},
    failure::Failure,
    output,
    tls::{Existing, write_private},
};

pub(super) fn run(global: &GlobalArgs, args: &SecretArgs) -> Result<ExitCode, Failure> {
    match &args.verb {
        SecretVerb::Create(args) => create_unless_refused(args)?,
        SecretVerb::Ca => {
            let authorities = global.connection.secrets()?.client_authorities();
            output::write(&mut io::stdout(), authorities.as_bytes())?;
        }
        SecretVerb::Refresh { files, force } => refresh(&global.connection.secrets()?, files, *force)?,
    }
    Ok(ExitCode::SUCCESS)
}

/// Writes a new secret to a new file.
pub(super) fn create(file: &Path) -> Result<(), Failure> {
    let text = Secrets::generate_text().map_err(|error| Failure::Failed(error.to_string()))?;
    write_private(file, &text, Existing::Refuse)?;
    output::print_message(format_args!("created the cluster secret in {}", file.display()));
    Ok(())
}

fn create_unless_refused(args: &SecretCreateArgs) -> Result<(), Failure> {
    let file = args.file.display();
    match (args.file.exists(), args.if_missing) {
        (true, true) => {
            let read = Secrets::read(&args.file);
            return read.map(drop).map_err(|error| Failure::Usage(error.to_string()));
        }
        (true, false) => {
            let problem = format!("{file} already exists, and a cluster may need it: select another file");
            return Err(Failure::Failed(problem));
        }
        (false, _) => {}
    }
    let is_insecure = env::var_os("QUORATE_INSECURE").is_some_and(|value| value == "true");
    if let Some(directory) = args
        .data_dir
        .as_deref()
        .filter(|it| !is_insecure && !DataDir::is_unused(it))
    {
        return Err(Failure::Usage(format!(
            "{} has the data of a cluster, whose clients a new secret would lock out. Choose: QUORATE_INSECURE=true \
             keeps access as it is; `quorate secret create {file}` closes the cluster",
            directory.display()
        )));
    }
    create(&args.file)
}

fn refresh(secrets: &Secrets, paths: &[PathBuf], force: bool) -> Result<(), Failure> {
    let authorities = secrets.client_authorities();
    // All files are checked first, so that a mistake changes none.
    let mut files = Vec::new();
    for path in paths {
        let file = CredentialsFile::read(path).map_err(|error| Failure::from_request_error(&error, &[]))?;
        if file.server_name.as_deref() != Some(CLUSTER_NAME) {
            let problem = format!("{} was not created with a cluster secret", path.display());
            return Err(Failure::Usage(problem));
        }
        // Each step of a rotation keeps one authority.
        let mut certificates = authorities.split_inclusive("-----END CERTIFICATE-----\n");
        if !force && !certificates.any(|it| file.ca.as_ref().is_some_and(|ca| ca.contains(it))) {
            return Err(Failure::Usage(format!(
                "{} is for another secret: give --secret-file the file with the old and the new one, or use --force",
                path.display()
            )));
        }
        files.push((path, file));
    }
    for (path, mut file) in files {
        file.ca = Some(authorities.clone());
        let target = path.canonicalize().map_err(|error| Failure::unwritable(path, &error))?;
        write_private(&target, &file.to_json(), Existing::Replace)?;
        output::print_message(format_args!("refreshed {}", path.display()));
    }
    Ok(())
}
