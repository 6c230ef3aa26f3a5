//! Runs a node in this process.

use std::{
    fs::DirBuilder, hint, io, os::unix::fs::DirBuilderExt as _, path::Path, process::ExitCode, thread, time::Duration,
};

use quorate_server::{Config, standalone_secret_to_create};

use crate::{
    args::{GlobalArgs, ServerArgs},
    failure::Failure,
    output,
};

/// How often free memory is returned. Using it again costs page faults, so a busy member should keep it for a while.
const RELEASE_INTERVAL: Duration = Duration::from_secs(10);

pub(super) fn run(global: &GlobalArgs, args: &ServerArgs) -> Result<ExitCode, Failure> {
    if let Some(parent) = args.die_with_parent {
        die_with(parent)?;
    }
    let mut overrides = args.overrides(global.connection.secret_file().as_deref());
    match standalone_secret_to_create(args.config.as_deref(), &overrides) {
        // A check creates nothing, and the start will close the node.
        Some(_) if args.check_config => overrides.insecure = Some(true),
        Some(file) => create_own_secret(&file)?,
        None => {}
    }
    let config = Config::load(args.config.as_deref(), &overrides).map_err(|error| Failure::Usage(error.to_string()))?;
    if args.check_config {
        config.unknown_variables().iter().for_each(output::print_message);
        let verdict = match config.check_reachability() {
            Ok(()) => "the configuration is valid\n".to_owned(),
            Err(problem) if problem.is_certain => return Err(Failure::Usage(problem.message)),
            Err(problem) => format!("the configuration may be wrong: {}\n", problem.message),
        };
        output::write(&mut io::stdout(), verdict.as_bytes())?;
        return Ok(ExitCode::SUCCESS);
    }
    // New files must be private even in a data directory whose mode this process cannot change.
    rustix::process::umask(rustix::fs::Mode::RWXG | rustix::fs::Mode::RWXO);
    let releasing = thread::Builder::new().name("memory-release".to_owned());
    releasing
        .spawn(release_free_memory)
        .map_err(|error| Failure::Failed(format!("cannot start a thread: {error}")))?;
    Ok(quorate_server::run(&config))
}

fn create_own_secret(file: &Path) -> Result<(), Failure> {
    if let Some(directory) = file.parent() {
        let created = DirBuilder::new().recursive(true).mode(0o700).create(directory);
        created.map_err(|error| Failure::unwritable(directory, &error))?;
    }
    super::secret::create(file)
}

/// mimalloc returns free memory to the system only during later work, so a member would keep the peak of each burst.
fn release_free_memory() {
    // It ignores a thread that has never allocated.
    drop(hint::black_box(Box::new(0_u8)));
    loop {
        thread::sleep(RELEASE_INTERVAL);
        // This thread returns the shared free memory first, which leaves little work for the others.
        mimalloc::collect(true);
        quorate_server::request_memory_release(|| mimalloc::collect(true));
    }
}

/// Has the kernel kill this process when its parent exits, for any reason.
#[cfg(target_os = "linux")]
fn die_with(parent: i32) -> Result<(), Failure> {
    use rustix::process::{Signal, getppid, set_parent_process_death_signal};

    set_parent_process_death_signal(Some(Signal::KILL))
        .map_err(|error| Failure::Failed(format!("cannot monitor the parent process: {error}")))?;
    // The parent may have exited before the setting took effect.
    if getppid().is_some_and(|found| found.as_raw_nonzero().get() == parent) {
        return Ok(());
    }
    Err(Failure::Failed("the parent process has already exited".to_owned()))
}

/// Other kernels do not support this: there, only a graceful exit of the parent stops this process.
#[cfg(not(target_os = "linux"))]
fn die_with(_parent: i32) -> Result<(), Failure> {
    Ok(())
}
