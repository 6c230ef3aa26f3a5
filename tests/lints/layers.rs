//! Dependencies between crates follow their layers. docs/adr/0001-workspace-shape.md has the reasons.
//!
//! An allowed dependency may be unused. A crate's own tests may use any crate of a lower layer; the system tests may
//! use every crate.

use cargo_metadata::{DependencyKind, MetadataCommand, Package};

use quorate_tests::{
    tree,
    tree::{Offences, SourceFile},
};

/// A crate with its layer and its allowed dependencies.
struct Layer {
    name: &'static str,
    /// A crate depends only on crates with a lower level.
    level: u8,
    /// The crates that this one may use.
    may_use: &'static [&'static str],
}

/// All crates, lowest layer first. A new crate gets a row here.
const LAYERS: &[Layer] = &[
    Layer {
        name: "model",
        level: 0,
        may_use: &[],
    },
    Layer {
        name: "fuzz",
        level: 0,
        may_use: &[],
    },
    Layer {
        name: "test-features",
        level: 0,
        may_use: &[],
    },
    Layer {
        name: "certificates",
        level: 0,
        may_use: &[],
    },
    Layer {
        name: "files",
        level: 0,
        may_use: &[],
    },
    Layer {
        name: "net",
        level: 1,
        may_use: &["model"],
    },
    Layer {
        name: "state",
        level: 1,
        may_use: &["model"],
    },
    Layer {
        name: "storage",
        level: 1,
        may_use: &["model"],
    },
    Layer {
        name: "watch",
        level: 1,
        may_use: &["model"],
    },
    Layer {
        name: "proto",
        level: 1,
        may_use: &["model"],
    },
    Layer {
        name: "tls",
        level: 1,
        may_use: &["files"],
    },
    Layer {
        name: "trace",
        level: 1,
        may_use: &[],
    },
    Layer {
        name: "consensus",
        level: 2,
        may_use: &["model", "net", "state", "storage", "trace", "watch", "proto"],
    },
    Layer {
        name: "client",
        level: 2,
        may_use: &["files", "model", "net", "proto", "tls"],
    },
    Layer {
        name: "timeline",
        level: 2,
        may_use: &["model", "state"],
    },
    Layer {
        name: "oidc",
        level: 2,
        may_use: &["model", "tls"],
    },
    Layer {
        name: "prober",
        level: 2,
        may_use: &["model", "net"],
    },
    Layer {
        name: "agent",
        level: 3,
        may_use: &["model", "files", "client", "prober"],
    },
    Layer {
        name: "mirror",
        level: 3,
        may_use: &["model", "files", "tls", "client", "consul-mapping"],
    },
    Layer {
        name: "peers",
        level: 3,
        may_use: &["model", "proto", "state", "watch", "consensus"],
    },
    Layer {
        name: "registry",
        level: 4,
        may_use: &[
            "peers",
            "model",
            "net",
            "state",
            "trace",
            "watch",
            "consensus",
            "prober",
            "tls",
            "timeline",
        ],
    },
    Layer {
        name: "gateway",
        level: 5,
        may_use: &["model", "proto", "registry", "state", "trace"],
    },
    Layer {
        name: "consul-mapping",
        level: 1,
        may_use: &["model"],
    },
    Layer {
        name: "frontend",
        level: 6,
        may_use: &[
            "model",
            "net",
            "proto",
            "registry",
            "state",
            "watch",
            "timeline",
            "gateway",
            "consul-mapping",
        ],
    },
    Layer {
        name: "consul",
        level: 6,
        may_use: &["model", "registry", "state", "gateway", "consul-mapping"],
    },
    Layer {
        name: "dns",
        level: 6,
        may_use: &["model", "registry", "gateway", "consul-mapping"],
    },
    Layer {
        name: "eureka",
        level: 6,
        may_use: &["model", "registry", "state", "gateway", "consul-mapping"],
    },
    Layer {
        name: "xds",
        level: 6,
        may_use: &["model", "registry", "gateway", "consul-mapping"],
    },
    Layer {
        name: "server",
        level: 7,
        may_use: &[
            "model",
            "files",
            "net",
            "storage",
            "watch",
            "timeline",
            "tls",
            "trace",
            "oidc",
            "consensus",
            "peers",
            "registry",
            "gateway",
            "frontend",
            "consul",
            "dns",
            "eureka",
            "xds",
        ],
    },
    Layer {
        name: "bench",
        level: 6,
        may_use: &["model", "proto", "client"],
    },
    Layer {
        name: "cli",
        level: 8,
        may_use: &[
            "model", "files", "tls", "oidc", "client", "agent", "mirror", "server", "bench", "xds",
        ],
    },
];

/// The package of the system tests. It has no layer, because it may use all crates.
const TESTS: &str = "tests";

/// Libraries that only the listed crates may use.
const CONFINED: &[(&str, &[&str])] = &[
    ("sled", &["storage"]),
    ("openraft", &["storage", "consensus"]),
    ("openraft-rt", &["consensus"]),
    ("tonic-prost-build", &["proto", TESTS]),
    // The front end has no generated code of its own: its tests read the comments of the contract.
    ("protox", &["proto", "frontend", TESTS]),
];

/// Paths in which generated protobuf types may be used.
const GENERATED_TYPES_IN: &[&str] = &[
    "crates/proto/",
    "crates/core/consensus/src/network.rs",
    "crates/core/consensus/src/network/",
    "crates/core/peers/",
    "crates/client/",
    "crates/programs/bench/",
    "crates/protocols/frontend/",
    // The table of errors, which all protocols share.
    "crates/protocols/gateway/src/error",
    "crates/protocols/gateway/src/lib.rs",
    "tests/",
    // This test acts as a peer.
    "crates/core/consensus/tests/it/network.rs",
];

/// Fields that every package inherits from the root manifest.
const INHERITED: &[&str] = &["version", "edition", "rust-version", "license"];

#[test]
fn crates_use_only_crates_that_their_layer_allows() {
    let mut offences = Offences::default();
    for package in packages() {
        check_edges(&package, &mut offences);
    }
    offences.assert_none();
}

#[test]
fn every_package_inherits_the_workspace() {
    let mut offences = Offences::default();
    for file in manifests() {
        check_inheritance(&file, &mut offences);
    }
    offences.assert_none();
}

#[test]
fn generated_types_are_used_only_by_network_code() {
    let mut offences = Offences::default();
    for file in tree::files("rs") {
        check_generated_types(&file, &mut offences);
    }
    offences.assert_none();
}

#[test]
fn published_crates_include_only_their_own_files() {
    let sources = tree::files("rs");
    for package in packages().iter().filter(|package| package.publish.is_none()) {
        let directory = manifest_path(package).replace("Cargo.toml", "");
        for file in sources.iter().filter(|file| file.path.starts_with(&directory)) {
            for (number, line) in file.lines().filter(|(_, line)| line.contains("include_")) {
                let depth = file.path[directory.len()..].matches('/').count();
                let ups = line.matches("../").count();
                assert!(
                    ups <= depth,
                    "{}:{number} includes a file outside of its crate",
                    file.path
                );
            }
        }
    }
}

#[test]
fn allowed_dependencies_are_in_lower_layers() {
    for layer in LAYERS {
        for used in layer.may_use {
            let below = layer_of(used).unwrap_or_else(|| panic!("{} may use {used}, which has no row", layer.name));
            assert!(
                below.level < layer.level,
                "{} may use {used}, which is not in a lower layer",
                layer.name
            );
        }
    }
}

#[test]
fn checks_report_planted_offences() {
    let mut offences = Offences::default();
    check_generated_types(
        &SourceFile::planted("crates/core/registry/src/a.rs", "use quorate_proto::x;"),
        &mut offences,
    );
    check_generated_types(
        &SourceFile::planted("crates/core/registry/src/b.rs", "// quorate_proto"),
        &mut offences,
    );
    check_generated_types(
        &SourceFile::planted("crates/client/src/c.rs", "use quorate_proto::x;"),
        &mut offences,
    );
    check_inheritance(
        &SourceFile::planted("crates/x/Cargo.toml", "edition = \"2021\"\n"),
        &mut offences,
    );
    assert_eq!(offences.found().len(), 1 + INHERITED.len() + 1);
}

/// The packages of this workspace. Dependencies are not resolved, so this needs no network.
pub(crate) fn packages() -> Vec<Package> {
    let metadata = MetadataCommand::new()
        .manifest_path(tree::root().join("Cargo.toml"))
        .no_deps()
        .other_options(["--offline".to_owned(), "--locked".to_owned()])
        .exec()
        .expect("cargo metadata describes this workspace");
    assert!(
        metadata.packages.len() > LAYERS.len(),
        "cargo metadata lists fewer packages than LAYERS has rows"
    );
    metadata.packages
}

fn check_edges(package: &Package, offences: &mut Offences) {
    let name = short_name(package.name.as_str());
    let manifest = manifest_path(package);
    let layer = layer_of(name);
    if layer.is_none() && name != TESTS {
        return offences.add(&manifest, 1, format!("{name} has no row in LAYERS"));
    }
    let text = tree::file(&manifest);
    for dependency in &package.dependencies {
        let line = text
            .lines()
            .find(|(_, line)| line.starts_with(&dependency.name))
            .map_or(1, |(number, _)| number);
        if let Some(problem) = confinement_problem(name, &dependency.name) {
            offences.add(&manifest, line, problem);
        }
        let Some(used) = dependency.name.strip_prefix("quorate-") else {
            continue;
        };
        if !layer.is_none_or(|layer| edge_is_allowed(layer, used, dependency.kind)) {
            offences.add(&manifest, line, format!("{name} may not use {used}"));
        }
    }
}

fn edge_is_allowed(layer: &Layer, used: &str, kind: DependencyKind) -> bool {
    let below = layer_of(used).is_some_and(|used| used.level < layer.level);
    layer.may_use.contains(&used) || (kind == DependencyKind::Development && below)
}

fn confinement_problem(name: &str, library: &str) -> Option<String> {
    let (_, allowed) = CONFINED.iter().find(|(confined, _)| *confined == library)?;
    (!allowed.contains(&name)).then(|| format!("only {} may use {library}", allowed.join(" and ")))
}

fn check_inheritance(file: &SourceFile, offences: &mut Offences) {
    for field in INHERITED {
        if !file
            .lines()
            .any(|(_, line)| line == format!("{field}.workspace = true"))
        {
            offences.add(&file.path, 1, format!("{field} is not inherited from the workspace"));
        }
    }
    if !file.text.contains("\n[lints]\nworkspace = true\n") {
        offences.add(&file.path, 1, "lints are not inherited from the workspace");
    }
}

fn check_generated_types(file: &SourceFile, offences: &mut Offences) {
    if GENERATED_TYPES_IN.iter().any(|allowed| file.path.starts_with(allowed)) {
        return;
    }
    for (number, line) in file.lines() {
        if line.contains("quorate_proto") && !line.trim_start().starts_with("//") {
            offences.add(&file.path, number, "only network code may use generated types");
        }
    }
}

/// The manifests of all packages except the root.
fn manifests() -> Vec<SourceFile> {
    packages()
        .iter()
        .map(|package| tree::file(&manifest_path(package)))
        .collect()
}

fn short_name(package: &str) -> &str {
    package.strip_prefix("quorate-").unwrap_or(package)
}

/// The path of a manifest from the root of the repository.
pub(crate) fn manifest_path(package: &Package) -> String {
    let root = tree::root().canonicalize().expect("the root exists");
    let path = package.manifest_path.canonicalize().expect("the manifest exists");
    path.strip_prefix(root)
        .expect("the package is in the repository")
        .display()
        .to_string()
}

fn layer_of(name: &str) -> Option<&'static Layer> {
    LAYERS.iter().find(|layer| layer.name == name)
}
