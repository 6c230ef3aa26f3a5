//! Errors of opening a data directory. Each message contains the way to solve the problem.

use std::{
    io,
    path::{Path, PathBuf},
};

use quorate_model::{Identity, MemberId};

/// Error of opening a data directory. A failed attempt never loses data.
#[derive(Debug, thiserror::Error)]
pub enum DataDirError {
    /// Another process uses the directory.
    #[error("the data directory {} is in use by another process: stop it, or give this node a directory of its own", path.display())]
    Locked {
        /// The directory.
        path: PathBuf,
    },
    /// The directory does not belong to Quorate.
    #[error("{} is not a data directory of quorate: {problem}; use an empty or a new directory", path.display())]
    Foreign {
        /// The directory.
        path: PathBuf,
        /// The problem.
        problem: String,
    },
    /// The directory belongs to another member or cluster.
    #[error("the data directory {} belongs to {found}, not to {expected}: give each node its own directory", path.display())]
    OtherIdentity {
        /// The directory.
        path: PathBuf,
        /// The owner of the directory.
        found: Identity,
        /// The expected owner.
        expected: Identity,
    },
    /// The directory was written by a newer version.
    #[error(
        "the data directory {} has format {found}, but this version supports up to {known}: run the newer version",
        path.display()
    )]
    NewerFormat {
        /// The directory.
        path: PathBuf,
        /// Its format number.
        found: u8,
        /// The newest format number that this version supports.
        known: u8,
    },
    /// The directory, or something in it, cannot be read.
    #[error("{} cannot be read ({source}): check its owner and permissions, and the disk", path.display())]
    Unreadable {
        /// The file or directory.
        path: PathBuf,
        /// The error of the operating system.
        source: io::Error,
    },
    /// The directory, or something in it, cannot be written.
    #[error(
        "{} cannot be written ({source}): check its owner and permissions, the free space, and that the file system is \
         not mounted read-only",
        path.display()
    )]
    Unwritable {
        /// The file or directory.
        path: PathBuf,
        /// The error of the operating system.
        source: io::Error,
    },
    /// No directory is created at this path, because it is occupied.
    #[error("cannot create a data directory at {}: {problem}", path.display())]
    Occupied {
        /// The path.
        path: PathBuf,
        /// What occupies the path.
        problem: String,
    },
    /// The owner of the directory was removed from its cluster.
    #[error(
        "member {} was removed from cluster {}: wipe the data directory {}, and join as a new member",
        identity.member_id, identity.cluster_id, path.display()
    )]
    Removed {
        /// The directory.
        path: PathBuf,
        /// The owner of the directory.
        identity: Identity,
    },
    /// The directory contains two raft logs. A member has only one.
    #[error(
        "the data directory {} has two raft logs, {engines}: {advice}",
        path.display()
    )]
    TwoLogs {
        /// The directory.
        path: PathBuf,
        /// The names of the two engines, which are also the names of their subdirectories.
        engines: String,
        /// Which of the two logs to move away.
        advice: String,
    },
    /// The raft log was purged up to an entry that no snapshot covers.
    #[error(
        "{problem}, and the raft log begins after entry {purged}: earlier entries exist only in a snapshot. Move the \
         data directory away and {}",
        recovery_advice(Some(*member))
    )]
    SnapshotMissing {
        /// The member that owns the directory.
        member: MemberId,
        /// The last purged entry.
        purged: u64,
        /// Which snapshots were found, and where.
        problem: String,
    },
    /// The stored data may lack entries or a vote that this member has acknowledged.
    #[error(
        "the data in {} is damaged ({problem}): move the directory away and {}",
        path.display(),
        recovery_advice(*member)
    )]
    Damaged {
        /// The directory.
        path: PathBuf,
        /// The owner, if it can be read.
        member: Option<MemberId>,
        /// The problem.
        problem: String,
    },
}

/// Advice on how to continue without the data of a member. Storage does not know the number of members in the cluster.
fn recovery_advice(member: Option<MemberId>) -> String {
    let id = member.map_or_else(|| "ID".to_owned(), |id| id.to_string());
    format!(
        "join again as a new member, with `--join ADDRESS --replace {id}`; if this is the only member of its cluster, \
         restore a saved snapshot with `quorate snapshot restore`"
    )
}

// === impl DataDirError ===

impl DataDirError {
    pub(super) fn foreign(path: &Path, problem: &str) -> Self {
        Self::Foreign {
            path: path.to_path_buf(),
            problem: problem.to_owned(),
        }
    }

    pub(super) fn occupied(path: &Path, problem: &str) -> Self {
        Self::Occupied {
            path: path.to_path_buf(),
            problem: problem.to_owned(),
        }
    }

    pub(super) fn unreadable(path: &Path, source: io::Error) -> Self {
        Self::Unreadable {
            path: path.to_path_buf(),
            source,
        }
    }

    pub(super) fn unwritable(path: &Path, source: io::Error) -> Self {
        Self::Unwritable {
            path: path.to_path_buf(),
            source,
        }
    }

    pub(super) fn damaged(path: &Path, member: Option<MemberId>, problem: impl Into<String>) -> Self {
        Self::Damaged {
            path: path.to_path_buf(),
            member,
            problem: problem.into(),
        }
    }
}
