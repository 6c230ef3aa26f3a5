//! The commands of `docs/operate/production.md` and `docs/operate/maintenance.md` work as printed, on three hosts and
//! the computer of an operator.
//!
//! The hosts have the real package, users, file permissions and `sudo`. The scripts in `production` stand in for
//! `systemctl` and `scp`.

mod host;

use std::{fs, os::unix::fs::PermissionsExt as _};

use quorate_tests::tree;
use quorate_tests::{Network, READY_WITHIN, ensure, eventually, missing, skip};
use serde_json::Value;
use tempfile::TempDir;

use crate::deployment::{packages::make_packages, scheduled_backups::drill_script};
use host::{HOSTS, Host};

const NODES: [&str; 3] = ["node-1", "node-2", "node-3"];

/// Stands for each node on the page.
const EACH_NODE: &str = "node-N";

/// The hosts, and the sections of the page that were not followed yet.
struct Site {
    hosts: Vec<Host>,
    remaining: Vec<String>,
}

/// The title of a section, and its commands with the host of the prompt.
type Section = (String, Vec<(String, String)>);

/// The sections of both pages that have commands.
fn sections() -> Vec<Section> {
    ["docs/operate/production.md", "docs/operate/maintenance.md"]
        .into_iter()
        .flat_map(sections_of)
        .collect()
}

fn sections_of(path: &str) -> Vec<Section> {
    let page = tree::file(path).text;
    let sections = page.split("\n## ").map(|section| {
        let mut commands: Vec<(String, String)> = Vec::new();
        let blocks = section.split("```").skip(1).step_by(2);
        for line in blocks.flat_map(|block| block.strip_prefix("console\n").expect(block).lines()) {
            match line.split_once("$ ").filter(|(host, _)| !host.contains(' ')) {
                Some((host, command)) => commands.push((host.to_owned(), command.to_owned())),
                // A line of a here-document, or the continuation of a command.
                None => commands.last_mut().expect(line).1.extend(["\n", line]),
            }
        }
        let title = section.lines().next().unwrap();
        let title = title.trim_start_matches(|sign: char| !sign.is_alphabetic());
        (title.to_owned(), commands)
    });
    sections.filter(|(_, commands)| !commands.is_empty()).collect()
}

// === impl Site ===

impl Site {
    fn host(&mut self, name: &str) -> &mut Host {
        self.hosts.iter_mut().find(|host| host.name() == name).expect(name)
    }

    /// Runs the commands of a section. A command with `node-N` runs once for each of `nodes`.
    async fn follow(&mut self, title: &str, nodes: &[&str]) {
        let (_, commands) = sections().into_iter().find(|(found, _)| found == title).expect(title);
        self.remaining.retain(|other| other != title);
        for (host, command) in commands {
            let is_for_each = host == EACH_NODE || command.contains(EACH_NODE);
            for node in if is_for_each { nodes } else { &[EACH_NODE] } {
                let host = self.host(&host.replace(EACH_NODE, node));
                host.run(&command.replace(EACH_NODE, node)).await;
            }
        }
    }

    /// The JSON output of a command of the operator.
    async fn json(&mut self, arguments: &str) -> Result<Value, String> {
        let command = format!("quorate {arguments} --output json 2>/dev/null");
        let output = self.host("admin").attempt(&command).await?;
        Ok(serde_json::from_str(&output).expect(&output))
    }

    /// Waits until the nodes are the only members and vote. Returns the id of the cluster, and that of node-3.
    async fn wait_for_three_voters(&mut self) -> (Value, Value) {
        eventually(READY_WITHIN, "the three nodes vote", async || {
            let list = self.json("member list").await?;
            let members = list["members"].as_array().unwrap();
            let voter = |node: &str| {
                let address = format!("{node}.example.com:7400");
                let member = members.iter().find(|member| member["peerAddress"] == address);
                member.filter(|member| member["voter"] == true)
            };
            let is_complete = members.len() == NODES.len() && NODES.into_iter().all(|node| voter(node).is_some());
            ensure(is_complete, list.to_string())?;
            Ok::<_, String>((
                list["header"]["clusterId"].clone(),
                voter("node-3").unwrap()["id"].clone(),
            ))
        })
        .await
    }

    /// Asserts that each node has the instance of the page, and serves it only with TLS and a token.
    async fn assert_secure_catalog(&mut self) {
        let admin = self.host("admin");
        admin.run("quorate secret ca >ca.pem").await;
        for node in NODES {
            let resolve = format!("quorate resolve payments --endpoints {node}.example.com:7300 --timeout 30s");
            let found = admin.run(&format!("{resolve} --credentials-file payments.json")).await;
            assert!(found.contains("10.0.0.7"), "{found}");
            for (options, reason) in [("--tls-ca-file ca.pem", "UNAUTHENTICATED"), ("", "TLS_REQUIRED")] {
                let refused = admin
                    .attempt(&format!("env -u QUORATE_SECRET_FILE {resolve} {options}"))
                    .await;
                assert!(refused.as_ref().is_err_and(|it| it.contains(reason)), "{refused:?}");
            }
        }
    }

    /// Waits for a scheduled snapshot of the current state, and runs the restore drill in a shell that has the secret.
    async fn drill(&mut self) {
        let node = self.host("node-1");
        // Fails unless the schedule runs. Without its snapshots, the next one is due at once.
        node.run("sudo systemctl stop quorate-backup").await;
        node.run("sudo find /var/lib/quorate-backup -type f -delete").await;
        node.run("sudo systemctl start quorate-backup").await;
        eventually(READY_WITHIN, "a snapshot is saved", async || {
            node.attempt("sudo ls /var/lib/quorate-backup | grep snapshot").await
        })
        .await;
        node.run(&format!("cat >drill <<'SCRIPT'\n{}SCRIPT", drill_script()))
            .await;
        let output = node
            .run("sudo QUORATE_SECRET_FILE=/etc/quorate/quorate.secret bash drill")
            .await;
        assert!(output.contains("payments"), "{output}");
    }
}

#[test]
fn setup_has_at_most_15_commands() {
    let commands = sections_of("docs/operate/production.md")
        .into_iter()
        .flat_map(|(_, commands)| commands);
    assert!(commands.count() <= 15);
}

#[cfg(feature = "long")]
#[tokio::test]
#[ignore = "long: deployment"]
async fn page_leads_from_the_package_to_a_secure_cluster_a_replaced_member_and_a_restore() {
    if let Some(problem) = missing(&["chroot", "dpkg-deb", "strip", "sudo", "systemd-analyze", "unshare"]) {
        return skip(&problem);
    }
    make_packages();
    let homes = TempDir::with_prefix("quorate-test-").unwrap();
    fs::set_permissions(homes.path(), fs::Permissions::from_mode(0o755)).unwrap();
    let network = match Network::make(HOSTS) {
        Ok(network) => network,
        Err(problem) => return skip(&problem),
    };
    let start = |name| Host::start(name, &network, homes.path());
    let mut site = match ["admin"].into_iter().chain(NODES).map(start).collect() {
        Ok(hosts) => Site {
            hosts,
            remaining: sections().into_iter().map(|(title, _)| title).collect(),
        },
        Err(problem) => return skip(&problem),
    };

    site.follow("Create the secret", &NODES).await;
    site.follow("Prepare each node", &NODES).await;
    // The stand-in for systemctl ignores most settings.
    let verify = "systemd-analyze verify --man=no /usr/lib/systemd/system/quorate*.service";
    assert_eq!(site.host("node-1").run(verify).await, "");
    site.follow("Start the cluster", &NODES).await;
    site.follow("Create tokens", &NODES).await;
    let (cluster, old_member) = site.wait_for_three_voters().await;
    site.assert_secure_catalog().await;
    let audit = "sudo grep Registry.Register /var/log/quorate/audit.log";
    let mut records = Vec::new();
    for node in NODES {
        records.push(site.host(node).attempt(audit).await);
    }
    assert!(records.iter().any(Result::is_ok), "{records:?}");

    site.drill().await;
    for node in NODES {
        site.follow("Restart a node", &[node]).await;
    }

    site.hosts.retain(|host| host.name() != "node-3");
    site.hosts.push(start("node-3").unwrap());
    site.follow("Prepare each node", &["node-3"]).await;
    site.follow("Replace a lost node", &NODES).await;
    eventually(READY_WITHIN, "the new member has replaced the old one", async || {
        let (found, member) = site.wait_for_three_voters().await;
        assert_eq!(found, cluster);
        ensure(member != old_member, "node-3 has its old id")
    })
    .await;
    site.assert_secure_catalog().await;

    // The mistake that the restore undoes.
    site.host("admin")
        .run("quorate deregister payments --id payments-1")
        .await;
    site.follow("Restore a backup", &NODES).await;
    assert_ne!(site.wait_for_three_voters().await.0, cluster);
    site.assert_secure_catalog().await;
    assert!(site.remaining.is_empty(), "not followed: {:?}", site.remaining);
}
