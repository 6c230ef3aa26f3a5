//! The async runtime of client commands.

use crate::failure::Failure;

pub(crate) fn run_on_this_thread<T>(work: impl Future<Output = Result<T, Failure>>) -> Result<T, Failure> {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_io()
        .enable_time()
        .build()
        .map_err(|error| Failure::Failed(format!("cannot start the async runtime: {error}")))?;
    let result = runtime.block_on(work);
    // A blocking write to a reader that no longer reads must not delay the exit.
    runtime.shutdown_background();
    result
}
