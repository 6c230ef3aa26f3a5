//! The available storage engines.

use std::{fmt, str::FromStr};

/// The engine that stores the raft log of a data directory.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash)]
pub enum StorageEngine {
    /// The embedded database sled.
    #[default]
    Sled,
    /// Append-only files of our own.
    Segments,
}

// === impl StorageEngine ===

impl StorageEngine {
    /// All engines.
    pub const ALL: [Self; 2] = [Self::Sled, Self::Segments];

    /// The name of the engine in settings, which is also the name of its subdirectory.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Sled => "sled",
            Self::Segments => "segments",
        }
    }
}

impl fmt::Display for StorageEngine {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

impl FromStr for StorageEngine {
    type Err = String;

    fn from_str(name: &str) -> Result<Self, String> {
        let found = Self::ALL.into_iter().find(|engine| engine.name() == name);
        found.ok_or_else(|| {
            let names = Self::ALL.map(Self::name).join(" or ");
            format!("{name:?} is not allowed; it is {names}")
        })
    }
}
