//! The binaries of released versions.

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
    /// Version 0.1.0. Reports a skipped test unless `QUORATE_RELEASE_ZERO` names its binary.
    pub fn zero() -> Option<Self> {
        Self::find("0.1.0", FeatureLevel::ZERO, "QUORATE_RELEASE_ZERO")
    }

    /// Version 0.2.0. Reports a skipped test unless `QUORATE_RELEASE_ONE` names its binary.
    pub fn one() -> Option<Self> {
        Self::find("0.2.0", FeatureLevel::new(2), "QUORATE_RELEASE_ONE")
    }

    /// Version 0.3.0. Reports a skipped test unless `QUORATE_RELEASE_TWO` names its binary.
    pub fn two() -> Option<Self> {
        Self::find("0.3.0", FeatureLevel::new(3), "QUORATE_RELEASE_TWO")
    }

    /// Version 0.4.0. Reports a skipped test unless `QUORATE_RELEASE_THREE` names its binary.
    pub fn three() -> Option<Self> {
        Self::find("0.4.0", FeatureLevel::new(4), "QUORATE_RELEASE_THREE")
    }

    /// All releases whose binaries are available, oldest first.
    pub fn all() -> Vec<Self> {
        let all = [Self::zero(), Self::one(), Self::two(), Self::three()];
        all.into_iter().flatten().collect()
    }

    /// An environment that starts this binary.
    pub fn environment(&self) -> ProcessEnvironment {
        ProcessEnvironment {
            binary: Some(self.binary.clone()),
            ..ProcessEnvironment::default()
        }
    }

    fn find(version: &'static str, level: FeatureLevel, variable: &str) -> Option<Self> {
        let Some(binary) = env::var_os(variable).map(PathBuf::from) else {
            skip(&format!("{variable} does not name the binary of version {version}"));
            return None;
        };
        Some(Self { version, level, binary })
    }
}
