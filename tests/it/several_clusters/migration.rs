//! Follows `docs/guides/from-consul.md` with a real Consul.

mod commands;
#[cfg(feature = "long")]
mod datacenters;
mod safeguards;
mod site;

use std::net::SocketAddr;

use quorate_tests::tree;

/// The address of Consul on the page.
const DOCUMENTED_CONSUL: &str = "127.0.0.1:8500";

const CONSUL: usize = 0;
const QUORATE: usize = 1;

/// The arguments of the `quorate` commands in a section of the page.
fn documented_commands(heading: &str, consul: SocketAddr) -> Vec<Vec<String>> {
    let page = tree::file("docs/guides/from-consul.md").text;
    let page = page.replace(DOCUMENTED_CONSUL, &consul.to_string());
    let section = page.split("\n## ").find(|section| section.starts_with(heading));
    let lines = section.unwrap_or_else(|| panic!("no section {heading}")).lines();
    let lines = lines.map(|line| line.trim_start_matches("$ ").trim_end_matches(" &"));
    let commands = lines.filter_map(|line| line.strip_prefix("quorate "));
    let commands: Vec<Vec<_>> = commands
        .map(|line| line.split(' ').map(str::to_owned).collect())
        .collect();
    let expected = if heading == "1. Check and copy" { 4 } else { 2 };
    assert_eq!(commands.len(), expected, "the commands of {heading}");
    commands
}
