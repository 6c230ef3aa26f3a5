//! `key edit`: changes a value in a temporary file.

use std::{env, ffi::OsString, fs, path::Path};

use quorate_client::{ClusterResponse, keys::Written};
use quorate_model::keys::{KeyEntry, KeyName, Requires, Value};
use tempfile::TempDir;
use tokio::process::Command;

use super::{Context, file_failure, print_written, read_value, writer};
use crate::{
    args::KeyEditArgs,
    failure::Failure,
    output::{self, KeyChange},
};

/// The longest extension that the file takes from its key, in bytes. Editors choose the syntax by it.
const EXTENSION_LEN_MAX: usize = 16;

pub(super) async fn run(context: &Context, args: &KeyEditArgs) -> Result<(), Failure> {
    let current = context.send(context.keys().get(&args.key)).await?.value;
    let original = current.as_ref().map_or_default(|entry| entry.value.clone());
    let directory = private_directory()?;
    let path = directory.path().join(file_name(&args.key));
    fs::write(&path, &*original).map_err(|error| file_failure("write", &path, &error))?;
    match edit(context, args, current.as_deref(), &path).await {
        Ok(Some(response)) => print_written(context, &response, KeyChange::Written),
        Ok(None) => {
            output::print_message("the value is unchanged, nothing was written");
            Ok(())
        }
        Err(failure) => {
            // A value that is too large cannot be read either.
            if path.is_file() && !read_value(&path).is_ok_and(|edited| edited == original) {
                let _kept = directory.keep();
                output::print_message(format_args!("the edited value is kept in {}", path.display()));
            }
            Err(failure)
        }
    }
}

/// Runs the editor, and writes the value if it has changed.
async fn edit(
    context: &Context,
    args: &KeyEditArgs,
    current: Option<&KeyEntry>,
    path: &Path,
) -> Result<Option<ClusterResponse<Written>>, Failure> {
    run_editor(path).await?;
    let original = current.map_or_default(|entry| entry.value.clone());
    let edited = without_added_line_break(read_value(path)?, &original);
    if edited == original {
        return Ok(None);
    }
    let keys = writer(context, &args.write);
    let required = current.map_or(Requires::Absent, |entry| Requires::Revision(entry.revision()));
    let flags = current.map_or(0, |entry| entry.flags);
    let transaction = keys.transaction().require(args.key.clone(), required);
    let transaction = transaction.put_with_flags(args.key.clone(), edited, flags);
    context
        .send_write(&args.write.wait, keys.transact(transaction))
        .await
        .map(Some)
}

async fn run_editor(path: &Path) -> Result<(), Failure> {
    let mut variables = ["VISUAL", "EDITOR"].into_iter().filter_map(env::var_os);
    let editor = variables
        .find(|editor| !editor.is_empty())
        .unwrap_or_else(|| "vi".into());
    // The variable may contain arguments, such as `code --wait`.
    let script: OsString = [editor.as_os_str(), " \"$1\"".as_ref()].into_iter().collect();
    let status = Command::new("sh")
        .arg("-c")
        .arg(script)
        .arg("sh")
        .arg(path)
        .status()
        .await;
    let problem = match status {
        Ok(status) if status.success() => return Ok(()),
        Ok(status) => status.to_string(),
        Err(error) => error.to_string(),
    };
    let editor = editor.display();
    Err(Failure::Failed(format!(
        "the editor {editor} has failed ({problem}), nothing was written; VISUAL or EDITOR selects another one"
    )))
}

/// Values may be secrets, and editors write backups beside a file.
fn private_directory() -> Result<TempDir, Failure> {
    use std::os::unix::fs::PermissionsExt as _;

    let created = tempfile::Builder::new()
        .prefix("quorate-edit-")
        .permissions(fs::Permissions::from_mode(0o700))
        .tempdir();
    created.map_err(|error| file_failure("write to", &env::temp_dir(), &error))
}

fn file_name(key: &KeyName) -> String {
    let is_plain =
        |text: &&str| text.len() <= EXTENSION_LEN_MAX && text.bytes().all(|byte| byte.is_ascii_alphanumeric());
    let extension = key.as_str().rsplit_once('.').map(|(_, extension)| extension);
    format!("value.{}", extension.filter(is_plain).unwrap_or("txt"))
}

/// Editors end the last line, which would turn the value `8080` into another one.
fn without_added_line_break(edited: Value, original: &Value) -> Value {
    let lacked_line_break = original.last().is_some_and(|last| *last != b'\n');
    let shortened = edited.strip_suffix(b"\n").filter(|_| lacked_line_break);
    shortened
        .and_then(|bytes| Value::new(bytes.to_vec()).ok())
        .unwrap_or(edited)
}
