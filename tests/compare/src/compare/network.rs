//! A network namespace for the run, and firewall rules in it that cut a member off.
//!
//! # Invariants
//! * Rules are installed only in a namespace that this program has created.

use std::{
    collections::BTreeSet,
    env, fs,
    net::SocketAddr,
    os::unix::process::CommandExt as _,
    process::{Command, Stdio},
};

use procfs::net::{tcp, tcp6, udp, udp6};
use quorate_bench::Error;
use rustix::process::geteuid;

use super::member::Member;

/// Variable that is set when the program restarts itself in a new namespace. It names the previous namespace.
const OUTER_NAMESPACE: &str = "QUORATE_COMPARE_OUTER_NAMESPACE";

/// The table of nftables with all rules.
const TABLE: &str = "inet quorate_compare";

/// Rules that drop all packets from and to a member. They are removed when this is dropped.
pub(super) struct Partition(());

/// Restarts the program in a new network namespace that has only a loopback interface. Returns in the new process.
pub(crate) fn enter_own_namespace() -> Result<(), Error> {
    if is_in_own_namespace()? {
        return execute("ip", &["link", "set", "lo", "up"]);
    }
    let failed = |error| Error::Plan(format!("cannot create a network namespace with unshare: {error}"));
    let error = Command::new("unshare")
        .arg("--net")
        .args((!geteuid().is_root()).then_some("--map-root-user"))
        .arg(env::current_exe().map_err(failed)?)
        .args(env::args_os().skip(1))
        .env(OUTER_NAMESPACE, namespace()?)
        .exec();
    Err(failed(error))
}

fn is_in_own_namespace() -> Result<bool, Error> {
    let current = namespace()?;
    Ok(env::var(OUTER_NAMESPACE).is_ok_and(|outer| outer != current))
}

fn namespace() -> Result<String, Error> {
    let link = fs::read_link("/proc/self/ns/net");
    let link = link.map_err(|error| Error::Plan(format!("the network namespace is unknown: {error}")))?;
    Ok(link.display().to_string())
}

// === impl Partition ===

impl Partition {
    /// Cuts a member off.
    ///
    /// All members have the same address, so the rules name the ports of each socket of the member. The member cannot
    /// open further sockets from now on, because no rule could tell these from the sockets of other members.
    /// The member is stopped until the rules apply, so that its reaction to this limit cannot reach the followers.
    pub(super) fn around(member: &Member) -> Result<Self, Error> {
        if !is_in_own_namespace()? {
            let problem = "packets are dropped only in a network namespace that the run has created";
            return Err(Error::Plan(problem.to_owned()));
        }
        member.stop()?;
        member.forbid_new_files()?;
        let rules = rules(&member.sockets()?).map_err(|error| Error::Target(format!("no list of sockets: {error}")))?;
        // At the input hook, the sender receives no error, as with a packet that is lost on its way.
        let table = format!("table {TABLE} {{\nchain input {{\ntype filter hook input priority 0;\n{rules}}}\n}}");
        let partition = execute("nft", &[&table]).map(|()| Self(()))?;
        member.resume()?;
        Ok(partition)
    }
}

impl Drop for Partition {
    fn drop(&mut self) {
        if let Err(error) = execute("nft", &[&format!("delete table {TABLE}")]) {
            eprintln!("quorate-compare: {error}");
        }
    }
}

/// Rules that drop the packets of the sockets with these inodes.
fn rules(inodes: &BTreeSet<u64>) -> procfs::ProcResult<String> {
    // The files of IPv6 are missing if the kernel does not support it.
    let tcp = tcp()?.into_iter().chain(tcp6().unwrap_or_default());
    let udp = udp()?.into_iter().chain(udp6().unwrap_or_default());
    let tcp = tcp.map(|socket| (socket.inode, "tcp", socket.local_address, socket.remote_address));
    let udp = udp.map(|socket| (socket.inode, "udp", socket.local_address, socket.remote_address));
    let owned = tcp.chain(udp).filter(|(inode, ..)| inodes.contains(inode));
    let rules = owned.map(|(_, protocol, local, remote)| socket_rules(protocol, local, remote));
    Ok(rules.collect())
}

/// Rules for both directions of a socket. Connections to different listeners can have the same ephemeral port, so the
/// rules of a connection name both ports.
fn socket_rules(protocol: &str, local: SocketAddr, remote: SocketAddr) -> String {
    let rule = |own: &str, other: &str| match remote.port() {
        0 => format!("{protocol} {own} {} drop\n", local.port()),
        port => format!("{protocol} {own} {} {protocol} {other} {port} drop\n", local.port()),
    };
    rule("sport", "dport") + &rule("dport", "sport")
}

fn execute(program: &str, arguments: &[&str]) -> Result<(), Error> {
    let output = Command::new(program).args(arguments).stdin(Stdio::null()).output();
    let output = output.map_err(|error| Error::Plan(format!("{program}: {error}; run deploy/bench/install")))?;
    if output.status.success() {
        return Ok(());
    }
    let problem = String::from_utf8_lossy(&output.stderr);
    Err(Error::Target(format!("{program} failed: {}", problem.trim())))
}
