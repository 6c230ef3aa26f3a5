//! A network namespace for the run, and firewall rules in it that drop the packets of members.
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

use procfs::net::{TcpState, tcp, tcp6, udp, udp6};
use quorate_bench::Error;
use rustix::process::geteuid;

use super::member::Member;

/// Variable that is set when the program restarts itself in a new namespace. It names the previous namespace.
const OUTER_NAMESPACE: &str = "QUORATE_COMPARE_OUTER_NAMESPACE";

/// The id of a member's group is its number above this. Debian assigns no groups in this range.
pub(super) const GROUPS_START: u32 = 65_100;

/// The name of a table of nftables, which is removed when this is dropped.
struct Table(&'static str);

/// Drops some of the packets of members.
///
/// All members have the same address. So each runs in a group of its own, and sets one bit in the mark of each
/// connection on which it sends. The firewall has to exist before the members connect.
pub(super) struct Firewall(Table);

/// Rules that drop all packets from and to a member. They are removed when this is dropped.
pub(super) struct Partition {
    _table: Table,
}

/// Restarts the program in a new network namespace that has only a loopback interface. Returns in the new process.
pub(crate) fn enter_own_namespace() -> Result<(), Error> {
    if is_in_own_namespace()? {
        return execute("ip", &["link", "set", "lo", "up"]).map(drop);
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
        member.stop()?;
        member.forbid_new_files()?;
        let rules = rules(&member.sockets()?).map_err(|error| Error::Target(format!("no list of sockets: {error}")))?;
        let table = Table::create("inet quorate_partition", &rules, "")?;
        member.resume()?;
        Ok(Self { _table: table })
    }
}

// === impl Firewall ===

impl Firewall {
    pub(super) fn new(members: u16) -> Result<Self, Error> {
        let mark = |number| {
            format!(
                "meta skgid {} ct mark set ct mark | {}\n",
                GROUPS_START + number,
                1 << number
            )
        };
        let marks: String = (1..=u32::from(members)).map(mark).collect();
        Table::create("inet quorate_firewall", "", &marks).map(Self)
    }

    /// Drops the packets to the ports at which a member listens.
    pub(super) fn close_ports(&self, member: &Member) -> Result<(), Error> {
        let inodes = member.sockets()?;
        let mut sockets = tcp().map_err(|error| Error::Target(format!("no list of sockets: {error}")))?;
        sockets.retain(|socket| socket.state == TcpState::Listen && inodes.contains(&socket.inode));
        let ports: Vec<String> = sockets
            .iter()
            .map(|socket| socket.local_address.port().to_string())
            .collect();
        self.drop_if(&format!("tcp dport {{ {} }}", ports.join(", ")))
    }

    /// Drops the packets that meet a condition, in both directions of the connections of one member, or between two.
    pub(super) fn drop_packets(&self, ends: &[Member], condition: &str) -> Result<(), Error> {
        let bits = ends.iter().map(|member| Ok(1 << (member.group()? - GROUPS_START)));
        let bits = bits.sum::<Result<u32, Error>>()?;
        self.drop_if(&format!("ct mark & {bits} == {bits} {condition}"))
    }

    fn drop_if(&self, condition: &str) -> Result<(), Error> {
        execute(
            "nft",
            &[&format!("add rule {} input {condition} counter drop", self.0.0)],
        )
        .map(drop)
    }

    /// Whether each rule has dropped a packet.
    pub(super) fn has_dropped(&self) -> Result<bool, Error> {
        Ok(!execute("nft", &[&format!("list table {}", self.0.0)])?.contains("counter packets 0 "))
    }
}

// === impl Table ===

impl Table {
    /// Rules that drop belong into `input`: there the sender receives no error, as with a lost packet.
    fn create(name: &'static str, input: &str, output: &str) -> Result<Self, Error> {
        if !is_in_own_namespace()? {
            let problem = "packets are dropped only in a network namespace that the run has created";
            return Err(Error::Plan(problem.to_owned()));
        }
        let chain = |hook, rules| format!("chain {hook} {{\ntype filter hook {hook} priority 0;\n{rules}}}\n");
        let table = format!(
            "table {name} {{\n{}{}}}",
            chain("input", input),
            chain("output", output)
        );
        execute("nft", &[&table]).map(|_| Self(name))
    }
}

impl Drop for Table {
    fn drop(&mut self) {
        if let Err(error) = execute("nft", &[&format!("delete table {}", self.0)]) {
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

fn execute(program: &str, arguments: &[&str]) -> Result<String, Error> {
    let output = Command::new(program).args(arguments).stdin(Stdio::null()).output();
    let output = output.map_err(|error| Error::Plan(format!("{program}: {error}; run deploy/bench/install")))?;
    if output.status.success() {
        return Ok(String::from_utf8_lossy(&output.stdout).into_owned());
    }
    let problem = String::from_utf8_lossy(&output.stderr);
    Err(Error::Target(format!("{program} failed: {}", problem.trim())))
}
