//! The limit of open files of this process. Each connection is one.

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

use crate::Error;

/// Open files other than the counted connections: standard streams, runtime, resolver.
const OTHER_FILES: u64 = 64;

/// Makes sure that this number of connections can be open, and raises the soft limit of the process if necessary.
pub(crate) fn allow_connections(connections: usize) -> Result<(), Error> {
    let needed = connections as u64 + OTHER_FILES;
    let limit = getrlimit(Resource::Nofile);
    let suffices = |limit: Option<u64>| limit.is_none_or(|limit| limit >= needed);
    if suffices(limit.current) {
        return Ok(());
    }
    let refused = |allowed: Option<u64>| {
        let allowed = allowed.map_or_else(|| "no more".to_owned(), |allowed| format!("{allowed}"));
        Err(Error::Plan(format!(
            "{connections} connections need {needed} open files, and this process may open {allowed}; raise the limit \
             (ulimit -n {needed}), or use fewer connections"
        )))
    };
    if !suffices(limit.maximum) {
        return refused(limit.maximum);
    }
    let raised = Rlimit {
        current: Some(needed),
        maximum: limit.maximum,
    };
    setrlimit(Resource::Nofile, raised).or_else(|_| refused(limit.current))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn connections_beyond_the_file_limit_are_rejected() {
        assert_eq!(allow_connections(10), Ok(()));
        let refused = allow_connections(1 << 40).unwrap_err().to_string();
        assert!(refused.contains("ulimit -n"), "{refused}");
    }
}
