//! The installation commands of the README work, and the Debian package upgrades a running
//! cluster.
//!
//! The tests install into a copy of this machine. `QUORATE_TEST_ROOTS` names other systems, separated by colons:
//! directories that `debootstrap` has created. With `QUORATE_TEST_PACKAGES=existing`, they use the packages
//! in `target/packages` instead of making some with the binary under test.

use std::{
    env, fs,
    os::unix::fs::PermissionsExt as _,
    path::{Path, PathBuf},
    process::Command,
    sync::OnceLock,
};

use quorate_model::FeatureLevel;
use quorate_tests::{
    Cluster, Load, Network, READY_WITHIN, Release, Root, binary_under_test, missing, report_figure, seed, skip,
};
use tempfile::TempDir;

use quorate_tests::tree;

/// Acknowledged writes before each restart.
const WRITES: usize = 30;

/// The user that the package creates.
const USER: &str = "quorate:quorate";

/// A release, as installed by hand.
const OLD_BINARY: &str = "/usr/local/bin/quorate";

/// The binary of the package.
const NEW_BINARY: &str = "/usr/bin/quorate";

fn repository() -> PathBuf {
    let repository = Path::new(env!("CARGO_MANIFEST_DIR")).parent();
    repository.expect("the tests are in the repository").to_owned()
}

/// The command in the section "Install" of the README that contains `text`, without `sudo`.
fn readme_command(text: &str) -> String {
    let readme = tree::file("README.md").text;
    let section = readme.split("\n## ").find(|section| section.starts_with("Install\n"));
    let mut lines = section.expect("the README has a section Install").lines();
    let command = lines.find_map(|line| line.strip_prefix("$ ").filter(|command| command.contains(text)));
    let command = command.unwrap_or_else(|| panic!("the section Install has no command with {text}"));
    command.trim_start_matches("sudo ").to_owned()
}

/// The systems into which packages are installed.
fn originals() -> Vec<PathBuf> {
    let named = env::var_os("QUORATE_TEST_ROOTS");
    named.map_or_else(|| vec!["/".into()], |roots| env::split_paths(&roots).collect())
}

/// Puts packages into `target/packages`, where the README expects them. Does so once for all tests.
pub(crate) fn make_packages() {
    static MADE: OnceLock<()> = OnceLock::new();
    MADE.get_or_init(|| {
        if env::var_os("QUORATE_TEST_PACKAGES").is_some_and(|packages| packages == "existing") {
            return;
        }
        let made = Command::new(repository().join("deploy/package"))
            .arg("--binary")
            .arg(binary_under_test())
            .output()
            .expect("the script runs");
        assert!(made.status.success(), "{}", String::from_utf8_lossy(&made.stderr));
    });
}

/// Asserts that a directory of a package contains the licences of a crate and of the C library inside another crate.
pub(crate) fn assert_licences(directory: &Path) {
    let licences = fs::read_to_string(directory.join("THIRD-PARTY-LICENCES")).unwrap();
    for text in [
        "======== tokio-1.",
        "Tokio Contributors",
        "Microsoft Corporation, Daan Leijen",
    ] {
        assert!(licences.contains(text), "{text} is not in {}", directory.display());
    }
}

/// Installs a release with the libraries of this machine, because those of an older system do not suffice.
fn install_release(root: &Root, binary: &Path) {
    let script = format!(
        "install -D '{binary}' '{root}/opt/old/quorate'\n\
         cp -L $(ldd '{binary}' | grep -o '/[^ ]*') '{root}/opt/old/'\n\
         printf '#!/bin/sh\\nexec /opt/old/ld-linux* --library-path /opt/old /opt/old/quorate \"$@\"\\n' \
         >'{root}{OLD_BINARY}'\n\
         chmod +x '{root}{OLD_BINARY}'",
        binary = binary.display(),
        root = root.path().display(),
    );
    let installed = Command::new("sh").args(["-euc", &script]).output().unwrap();
    assert!(installed.status.success(), "{installed:?}");
}

#[cfg(feature = "long")]
#[tokio::test]
#[ignore = "long: deployment"]
async fn package_upgrades_a_cluster_of_each_release_without_a_failed_call() {
    if let Some(problem) = missing(&["chroot", "dpkg-deb", "ip", "nft", "strip"]) {
        return skip(&problem);
    }
    make_packages();
    let Some(release) = Release::last() else { return };
    for original in originals() {
        match Root::copy_of(&original).and_then(|root| Ok((root, Network::make(3)?))) {
            Ok((root, network)) => {
                upgrade(root, &network, &release.binary).await;
                let (version, system) = (release.version, original.display());
                report_figure(format_args!("the package replaced version {version} on {system}"));
            }
            Err(problem) => skip(&problem),
        }
    }
}

async fn upgrade(mut root: Root, network: &Network, old: &Path) {
    root.share(&repository());
    // A minimal system has no list of available packages, and needs none.
    fs::write(
        root.join("/etc/apt/apt.conf.d/99test"),
        "APT::Install-Recommends \"false\";",
    )
    .unwrap();
    root.run(&repository(), &readme_command("apt install"));
    root.run(
        Path::new("/"),
        "test -f /usr/share/man/man1/quorate-server.1.gz\n\
         test -f /usr/share/bash-completion/completions/quorate\n\
         grep -q '^ExecStart=/usr/bin/quorate server' /usr/lib/systemd/system/quorate.service\n\
         test \"$(stat -c '%U %a' /var/lib/quorate)\" = 'quorate 700'\n\
         /usr/bin/quorate server --config /etc/quorate/quorate.toml --check-config",
    );

    let mut cluster = Cluster::empty();
    // The members run as another user.
    fs::set_permissions(cluster.files(), fs::Permissions::from_mode(0o777)).unwrap();
    root.share(cluster.files());
    install_release(&root, old);
    let join = format!("--join={}", network.addresses(1).peer);
    for number in 1..=3 {
        let environment = root.environment(network.environment(number), USER, OLD_BINARY);
        let flag = if number == 1 { "--bootstrap" } else { &join };
        let member = cluster.add_with(environment, network.addresses(number), &[flag.to_owned()]);
        member.wait_ready().await;
    }
    let load = Load::start_with(6, seed(), "", |number| cluster.client_builder(number));
    // The leader is the last, after it has transferred the leadership, as `quorate upgrade status` advises.
    for number in [2, 3, 1] {
        load.wait_for_acknowledged(WRITES, READY_WITHIN).await;
        if number == 1 {
            cluster.client().transfer_leader(None).await.unwrap();
            load.wait_for_acknowledged(WRITES, READY_WITHIN).await;
        }
        let member = cluster.member(number);
        member.terminate().await;
        member.set_environment(root.environment(network.environment(number), USER, NEW_BINARY));
        member.start();
        load.let_catch_up(member.wait_ready()).await;
    }
    load.wait_for_acknowledged(WRITES, READY_WITHIN).await;
    let history = load.stop().await;
    let calls = history.operations();
    let failed: Vec<_> = calls.iter().filter(|call| !call.is_acknowledged()).collect();
    assert!(
        failed.is_empty(),
        "{} of {} calls failed: {failed:?}",
        failed.len(),
        calls.len()
    );
    cluster.assert_no_lost_writes(&history).await;
    let finished = cluster.client().finish_upgrade().await.unwrap().value;
    assert_eq!(finished.level, FeatureLevel::NEWEST);
    report_figure(format_args!("{} calls during the upgrade, none failed", calls.len()));
}

#[cfg(feature = "long")]
#[test]
#[ignore = "long: deployment"]
fn package_restarts_no_member_when_it_is_upgraded_and_keeps_the_data_when_it_is_purged() {
    if let Some(problem) = missing(&["chroot", "dpkg-deb", "strip"]) {
        return skip(&problem);
    }
    make_packages();
    let mut root = match Root::copy_of(Path::new("/")) {
        Ok(root) => root,
        Err(problem) => return skip(&problem),
    };
    root.share(&repository());
    // Records its arguments. The copy has no systemd of its own.
    let recorder = "mkdir -p /run/systemd/system\n\
                    printf '#!/bin/sh\\necho \"$*\" >>/calls\\n' >/usr/bin/systemctl\n\
                    chmod +x /usr/bin/systemctl";
    root.run(Path::new("/"), recorder);
    let calls = || {
        let calls = fs::read_to_string(root.join("/calls")).unwrap();
        fs::remove_file(root.join("/calls")).unwrap();
        calls
    };
    let install = readme_command("apt install");
    root.run(&repository(), &install);
    assert_eq!(calls(), "daemon-reload\n", "a new member is not started");
    let changed = "echo '# changed' >>/etc/quorate/quorate.toml; touch /var/lib/quorate/data";
    root.run(Path::new("/"), changed);

    let output = root.run(&repository(), &format!("{install} --reinstall"));
    let restart = "try-restart quorate-backup.service quorate-agent.service quorate-mirror@*.service";
    assert_eq!(
        calls(),
        format!("daemon-reload\n{restart}\n--quiet is-active quorate\n")
    );
    assert!(output.contains("the running member still uses version"), "{output}");
    root.run(Path::new("/"), "grep -q '^# changed' /etc/quorate/quorate.toml");

    let unit = fs::read_to_string(root.join("/usr/lib/systemd/system/quorate-agent.service")).unwrap();
    assert!(unit.contains("\nUser=quorate-agent\n") && unit.contains("\nExecStart=/usr/bin/quorate agent "));
    let as_agent = "chroot --userspec quorate-agent:quorate-agent /";
    let script = format!(
        "echo 'service {{ name = \"a\", check {{ args = [\"true\"], interval = \"1s\" }} }}' >a.hcl && chmod 644 a.hcl &&
         {as_agent} quorate agent --check --allow-scripts $PWD && ! {as_agent} ls /var/lib/quorate && rm a.hcl"
    );
    root.run(Path::new("/etc/quorate/services.d"), &script);

    let unit = fs::read_to_string(root.join("/usr/lib/systemd/system/quorate-mirror@.service")).unwrap();
    assert!(unit.contains("\nUser=quorate-mirror\n") && unit.contains("\nExecStart=/usr/bin/quorate mirror "));
    let as_mirror = "chroot --userspec quorate-mirror:quorate-mirror /";
    let script = format!("{as_mirror} ls /etc/quorate/mirrors && ! {as_mirror} ls /var/lib/quorate");
    root.run(Path::new("/"), &script);

    root.run(Path::new("/"), "dpkg --purge quorate");
    let stops = "disable --now quorate.service quorate-backup.service quorate-agent.service\n\
                 stop quorate-mirror@*.service\ndisable quorate-mirror@.service\n";
    assert!(calls().contains(stops));
    assert!(root.join("/var/lib/quorate/data").exists() && !root.join("/etc/quorate").exists());
}

#[cfg(feature = "long")]
#[test]
#[ignore = "long: deployment"]
fn packages_contain_licences_and_install_if_the_user_or_the_group_exists() {
    if let Some(problem) = missing(&["chroot", "dpkg-deb", "strip"]) {
        return skip(&problem);
    }
    make_packages();
    for existing in [
        "groupadd quorate",
        "useradd --no-user-group quorate",
        "useradd --user-group quorate",
    ] {
        let mut root = match Root::copy_of(Path::new("/")) {
            Ok(root) => root,
            Err(problem) => return skip(&problem),
        };
        root.share(&repository());
        let script = format!(
            "{existing}\n\
             dpkg --install target/packages/quorate_*\"$(dpkg --print-architecture)\".deb\n\
             test \"$(stat -c %U:%G /var/lib/quorate)\" = {USER}\n\
             mkdir /tarball\n\
             tar -xf target/packages/quorate-*\"$(uname -m)\"*.tar.gz --strip-components=1 -C /tarball\n\
             test -f /tarball/quorate-mirror@.service"
        );
        root.run(&repository(), &script);
        assert_licences(&root.join("/usr/share/doc/quorate"));
        assert_licences(&root.join("/tarball"));
    }
}

#[cfg(feature = "long")]
#[tokio::test]
#[ignore = "compiles everything again: about 5 minutes"]
async fn cargo_installs_the_committed_version() {
    let directory = TempDir::with_prefix("quorate-test-").unwrap();
    let installed = Command::new("sh")
        .args(["-euc", &readme_command("cargo install")])
        .current_dir(directory.path())
        .env("REPOSITORY", format!("file://{}", repository().display()))
        .env("CARGO_INSTALL_ROOT", directory.path())
        .output()
        .unwrap();
    assert!(
        installed.status.success(),
        "{}",
        String::from_utf8_lossy(&installed.stderr)
    );
    let version = Command::new(directory.path().join("bin/quorate"))
        .arg("version")
        .output();
    let version = String::from_utf8(version.unwrap().stdout).unwrap();
    assert!(version.contains(env!("CARGO_PKG_VERSION")), "{version}");
}

#[cfg(feature = "long")]
#[test]
#[ignore = "long: deployment"]
fn published_crates_contain_all_files_that_they_compile() {
    let output = TempDir::with_prefix("quorate-test-").unwrap();
    let metadata = cargo_metadata::MetadataCommand::new().no_deps().exec().unwrap();
    let published = metadata.packages.iter().filter(|package| package.publish.is_none());
    let names: Vec<String> = published.map(|package| package.name.to_string()).collect();
    assert!(names.iter().any(|name| name == "quorate-client"), "{names:?}");
    let package = |offline: &[&str]| {
        Command::new(env!("CARGO"))
            .current_dir(repository())
            .args(["package", "--no-verify", "--allow-dirty", "--target-dir"])
            .arg(output.path())
            .args(names.iter().map(|name| format!("--package={name}")))
            .args(offline)
            .output()
            .unwrap()
    };
    // The copy of the registry's index on this machine may lack packages that the workspace replaces by its own.
    let mut packaged = package(&["--offline"]);
    if !packaged.status.success() {
        packaged = package(&[]);
    }
    let report = String::from_utf8_lossy(&packaged.stderr);
    assert!(packaged.status.success(), "{report}");
    // Cargo only warns about these.
    for field in ["description", "license"] {
        assert!(!report.contains(&format!("manifest has no {field}")), "{report}");
    }
}
