//! The binary of the last release.

use std::{env, path::PathBuf};

use quorate_model::FeatureLevel;

use crate::{ProcessEnvironment, skip};

/// A released version.
#[derive(Debug, Clone)]
pub struct Release {
    /// The number of the version.
    pub version: &'static str,
    /// The highest feature level that it supports, at which its clusters start.
    pub level: FeatureLevel,
    /// Its binary.
    pub binary: PathBuf,
}

// === impl Release ===

impl Release {
    /// Version 0.4.0, the only one that serves beside this version. Reports a skipped test unless
    /// `QUORATE_RELEASE_THREE` names its binary.
    pub fn last() -> Option<Self> {
        let Some(binary) = env::var_os("QUORATE_RELEASE_THREE").map(PathBuf::from) else {
            skip("QUORATE_RELEASE_THREE does not name the binary of version 0.4.0");
            return None;
        };
        Some(Self {
            version: "0.4.0",
            level: FeatureLevel::new(4),
            binary,
        })
    }

    /// An environment that starts this binary.
    pub fn environment(&self) -> ProcessEnvironment {
        ProcessEnvironment {
            binary: Some(self.binary.clone()),
            ..ProcessEnvironment::default()
        }
    }
}
