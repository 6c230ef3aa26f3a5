//! The addresses, data directories and log files of a cluster, checked before the first process starts.

use std::{
    fs, io,
    net::{Ipv4Addr, SocketAddr, TcpListener, UdpSocket},
    os::unix::fs::{DirBuilderExt as _, PermissionsExt as _},
    path::{Path, PathBuf},
};

use quorate_server::StorageEngine;
use tempfile::TempDir;

use super::certificates::Certificates;
use crate::{args::DevArgs, failure::Failure, output, tls};

/// The offset from client ports to peer ports.
const PEER_PORTS: u16 = 100;

/// The offsets from the base port to the first ports for DNS and for the Consul API. With the default base port, these
/// are 8600 and 8500, as in Consul.
const DNS_PORTS: u16 = 1_300;
const CONSUL_PORTS: u16 = 1_200;

/// The same for the Eureka API: 8761, as in Spring Cloud.
const EUREKA_PORTS: u16 = 1_461;

/// Base ports that messages suggest. Their ports avoid those of Consul, and those that Linux assigns to connections.
const OTHER_BASE_PORTS: [u16; 3] = [17_300, 19_300, 21_300];

/// Instances under development register with local addresses, which members do not probe by default.
const PROBE_ALLOW: &str = "--probe-allow=127.0.0.0/8,::1/128";

/// Stores the base port in a data directory, because members find each other by their ports.
const BASE_PORT_FILE: &str = "base-port";

/// The subdirectory for certificates.
const CERTIFICATES: &str = "tls";

/// The layout of a cluster.
#[derive(Debug)]
pub(super) struct Plan {
    nodes: u8,
    base_port: u16,
    memory: bool,
    storage_engine: StorageEngine,
    directory: Directory,
    /// Whether the members answer DNS queries, or why not.
    dns: Result<(), String>,
    /// Whether the members serve the Consul API, or why not.
    consul: Result<(), String>,
    /// The same for the Eureka API.
    eureka: Result<(), String>,
    /// The certificates, if the cluster uses TLS.
    certificates: Option<Certificates>,
}

/// The directory for data and logs.
#[derive(Debug)]
enum Directory {
    /// Chosen by the user, and kept for later runs.
    Persistent(PathBuf),
    /// Deleted when the supervisor exits.
    Temporary(TempDir),
}

// === impl Plan ===

impl Plan {
    /// Determines the layout, and checks that ports and directories are usable.
    pub(super) fn create(args: &DevArgs) -> Result<Self, Failure> {
        let mut plan = Self {
            nodes: args.nodes,
            base_port: args.base_port,
            memory: args.memory,
            storage_engine: args.storage_engine,
            directory: Directory::create(args.data_dir.as_deref())?,
            dns: Ok(()),
            consul: Ok(()),
            eureka: Ok(()),
            certificates: None,
        };
        plan.check_ports()?;
        // Consul itself may use the ports already.
        (plan.dns, plan.consul) = (plan.check_optional(DNS_PORTS), plan.check_optional(CONSUL_PORTS));
        plan.eureka = plan.check_optional(EUREKA_PORTS);
        plan.check_data()?;
        if args.tls {
            let directory = plan.directory().join(CERTIFICATES);
            plan.certificates = Some(Certificates::prepare(&directory, tls::now())?);
        }
        Ok(plan)
    }

    pub(super) fn nodes(&self) -> u8 {
        self.nodes
    }

    /// The storage engine of new members.
    pub(super) fn storage_engine(&self) -> StorageEngine {
        self.storage_engine
    }

    /// The client address of the member with this number, starting with 1.
    pub(super) fn client_address(&self, number: u8) -> SocketAddr {
        (Ipv4Addr::LOCALHOST, self.base_port + u16::from(number)).into()
    }

    /// The peer address of the member with this number.
    pub(super) fn peer_address(&self, number: u8) -> SocketAddr {
        (Ipv4Addr::LOCALHOST, self.base_port + PEER_PORTS + u16::from(number)).into()
    }

    /// The address at which the member with this number answers DNS queries, or why it does not.
    pub(super) fn dns_address(&self, number: u8) -> Result<SocketAddr, String> {
        self.dns.clone().and_then(|()| self.address(DNS_PORTS, number))
    }

    /// The address at which the member with this number serves the Consul API, or why it does not.
    pub(super) fn consul_address(&self, number: u8) -> Result<SocketAddr, String> {
        self.consul.clone().and_then(|()| self.address(CONSUL_PORTS, number))
    }

    /// The same for the Eureka API.
    pub(super) fn eureka_address(&self, number: u8) -> Result<SocketAddr, String> {
        self.eureka.clone().and_then(|()| self.address(EUREKA_PORTS, number))
    }

    fn address(&self, offset: u16, number: u8) -> Result<SocketAddr, String> {
        let port = self.base_port.checked_add(offset + u16::from(number) - 1);
        let port = port.ok_or("its ports would be above 65535; choose a lower --base-port")?;
        Ok((Ipv4Addr::LOCALHOST, port).into())
    }

    /// The directory for data and logs.
    pub(super) fn directory(&self) -> &Path {
        match &self.directory {
            Directory::Persistent(path) => path,
            Directory::Temporary(directory) => directory.path(),
        }
    }

    /// A note for the user if the directory is deleted at exit.
    pub(super) fn cleanup_note(&self) -> &'static str {
        match &self.directory {
            Directory::Persistent(_) => "",
            Directory::Temporary(_) => ", deleted at exit",
        }
    }

    /// The log file of the member with this number.
    pub(super) fn log_file(&self, number: u8) -> PathBuf {
        self.directory().join(format!("member-{number}.log"))
    }

    /// Whether the member with this number has no data yet.
    pub(super) fn is_fresh(&self, number: u8) -> bool {
        self.memory || is_empty(&self.data_dir(number))
    }

    /// The command-line arguments for the process of the member with this number.
    pub(super) fn server_arguments(&self, number: u8) -> Vec<String> {
        let mut arguments = vec!["server".to_owned()];
        if self.memory {
            arguments.push("--memory".to_owned());
        } else {
            arguments.push(format!("--data-dir={}", self.data_dir(number).display()));
        }
        arguments.push(format!("--name=dev-{number}"));
        arguments.push(format!("--listen-client={}", self.client_address(number)));
        arguments.push(format!("--listen-peer={}", self.peer_address(number)));
        arguments.extend(
            self.dns_address(number)
                .map(|address| format!("--listen-dns={address}")),
        );
        arguments.extend(
            self.consul_address(number)
                .map(|address| format!("--listen-consul={address}")),
        );
        arguments.extend(
            self.eureka_address(number)
                .map(|address| format!("--listen-eureka={address}")),
        );
        arguments.push(PROBE_ALLOW.to_owned());
        arguments.push("--allow-invoke".to_owned());
        arguments.push(match number {
            1 => "--bootstrap".to_owned(),
            _ => format!("--join={}", self.peer_address(1)),
        });
        arguments
    }

    /// The environment variables with the TLS settings of each member. Empty if the cluster does not use TLS.
    pub(super) fn tls_environment(&self) -> Vec<(&'static str, String)> {
        self.certificates.as_ref().map_or(Vec::new(), Certificates::environment)
    }

    /// The file with the certificate authority, if the cluster uses TLS.
    pub(super) fn authority(&self) -> Option<&Path> {
        self.certificates.as_ref().map(Certificates::authority)
    }

    /// The command with which the user can start the member with this number.
    pub(super) fn command_line(&self, number: u8) -> String {
        let settings = self.tls_environment().into_iter();
        let mut words: Vec<_> = settings
            .map(|(name, value)| format!("{name}={}", output::shell_word(&value)))
            .collect();
        words.push("quorate".to_owned());
        words.extend(self.server_arguments(number));
        words.join(" ")
    }

    fn data_dir(&self, number: u8) -> PathBuf {
        self.directory().join(format!("member-{number}"))
    }

    /// Checks that all ports are free before anything is started.
    fn check_ports(&self) -> Result<(), Failure> {
        for number in 1..=self.nodes {
            for (address, kind) in [
                (self.client_address(number), "client"),
                (self.peer_address(number), "peer"),
            ] {
                TcpListener::bind(address).map_err(|error| {
                    let advice = self.port_advice();
                    Failure::Failed(format!(
                        "cannot use {address} as {kind} address of member {number}: {error}; {advice}"
                    ))
                })?;
            }
        }
        Ok(())
    }

    /// Checks the ports of a protocol without which the cluster starts as well.
    fn check_optional(&self, offset: u16) -> Result<(), String> {
        (1..=self.nodes).try_for_each(|number| {
            let address = self.address(offset, number)?;
            if is_free(address) {
                return Ok(());
            }
            Err(format!("{address} is in use; {}", self.port_advice()))
        })
    }

    /// What to do about a port in use, with a base port whose ports are all free.
    fn port_advice(&self) -> String {
        let offsets = [1, PEER_PORTS + 1, CONSUL_PORTS, DNS_PORTS, EUREKA_PORTS];
        let are_free = |base: &u16| {
            let mut ports = (0..self.nodes).flat_map(|place| offsets.map(|offset| base + offset + u16::from(place)));
            *base != self.base_port && ports.all(|port| is_free((Ipv4Addr::LOCALHOST, port).into()))
        };
        let other = OTHER_BASE_PORTS.into_iter().find(are_free);
        let other = other.map_or(String::new(), |base| format!(" {base}"));
        format!("stop the process that listens there, or change all ports with --base-port{other}")
    }

    /// Rejects the data of a cluster with another base port.
    fn check_data(&self) -> Result<(), Failure> {
        let directory = self.directory().display();
        let stored = fs::read_to_string(self.directory().join(BASE_PORT_FILE)).ok();
        let base_port = self.base_port.to_string();
        match stored.as_deref().map(str::trim) {
            Some(stored) if stored != base_port => Err(Failure::Failed(format!(
                "the cluster in {directory} was created with --base-port {stored}; use that, or another --data-dir"
            ))),
            Some(_) => self.check_members(),
            None => fs::write(self.directory().join(BASE_PORT_FILE), base_port)
                .map_err(|error| directory_failure(self.directory(), &error)),
        }
    }

    /// Rejects a directory in which members are missing. The others might not form a quorum, and a first member without
    /// its data would bootstrap a second cluster.
    fn check_members(&self) -> Result<(), Failure> {
        let directory = self.directory().display();
        let last = (1..=u8::MAX).rev().find(|number| !is_empty(&self.data_dir(*number)));
        match last {
            Some(last) if last > self.nodes => Err(Failure::Failed(format!(
                "the cluster in {directory} has {last} members; use --nodes {last}"
            ))),
            Some(_) if is_empty(&self.data_dir(1)) => Err(Failure::Failed(format!(
                "the data of member 1 is missing from {directory}; restore it, or remove the directory to create a new \
                 cluster"
            ))),
            Some(_) | None => Ok(()),
        }
    }
}

// === impl Directory ===

impl Directory {
    fn create(requested: Option<&Path>) -> Result<Self, Failure> {
        let Some(path) = requested else {
            return tempfile::Builder::new()
                .prefix("quorate-dev-")
                .permissions(fs::Permissions::from_mode(0o700))
                .tempdir()
                .map(Self::Temporary)
                .map_err(|error| directory_failure(&std::env::temp_dir(), &error));
        };
        let created = fs::DirBuilder::new().recursive(true).mode(0o700).create(path);
        created.map_err(|error| directory_failure(path, &error))?;
        Ok(Self::Persistent(path.to_owned()))
    }
}

fn directory_failure(path: &Path, error: &io::Error) -> Failure {
    Failure::Failed(format!(
        "cannot store data in {}: {error}; use another --data-dir",
        path.display()
    ))
}

/// Whether a server can use this address, over TCP and UDP.
fn is_free(address: SocketAddr) -> bool {
    TcpListener::bind(address).is_ok() && UdpSocket::bind(address).is_ok()
}

/// Whether `path` does not exist, or is an empty directory.
fn is_empty(path: &Path) -> bool {
    fs::read_dir(path).map_or(true, |mut entries| entries.next().is_none())
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicU16, Ordering};

    use super::*;

    /// A separate range of ports for each test, below the range from which the operating system assigns ports. The
    /// ranges are so far apart that the ports for DNS are between those of another cluster.
    fn free_base_port() -> u16 {
        static NEXT: AtomicU16 = AtomicU16::new(28_000);
        NEXT.fetch_add(250, Ordering::Relaxed)
    }

    fn args(directory: &Path) -> DevArgs {
        DevArgs {
            nodes: 1,
            memory: false,
            storage_engine: StorageEngine::default(),
            data_dir: Some(directory.to_owned()),
            base_port: free_base_port(),
            tls: false,
            demo: false,
        }
    }

    fn message(args: &DevArgs) -> String {
        Plan::create(args).unwrap_err().to_string()
    }

    #[test]
    fn addresses_follow_the_member_numbers() {
        let directory = tempfile::tempdir().unwrap();
        let plan = Plan {
            nodes: 3,
            base_port: 7300,
            memory: false,
            storage_engine: StorageEngine::default(),
            directory: Directory::Persistent(directory.path().to_owned()),
            dns: Ok(()),
            consul: Ok(()),
            eureka: Ok(()),
            certificates: None,
        };
        assert_eq!(plan.client_address(1).to_string(), "127.0.0.1:7301");
        assert_eq!(plan.peer_address(3).to_string(), "127.0.0.1:7403");
        assert!(plan.command_line(2).contains(" --listen-dns=127.0.0.1:8601 "));
        assert!(plan.command_line(3).contains(" --listen-consul=127.0.0.1:8502 "));
        assert!(plan.command_line(1).contains(" --listen-eureka=127.0.0.1:8761 "));
        assert!(plan.command_line(1).ends_with("--bootstrap"));
        assert!(plan.command_line(3).ends_with("--join=127.0.0.1:7401"));
        assert!(plan.command_line(2).contains(" --probe-allow=127.0.0.0/8,::1/128 "));
    }

    #[test]
    fn port_in_use_is_reported_before_the_start() {
        let directory = tempfile::tempdir().unwrap();
        let args = args(directory.path());
        let _taken = TcpListener::bind((Ipv4Addr::LOCALHOST, args.base_port + 1)).unwrap();
        let message = message(&args);
        assert!(
            message.contains("client address of member 1") && message.contains("--base-port"),
            "{message}"
        );
    }

    #[test]
    fn port_in_use_for_dns_is_named_with_advice() {
        let directory = tempfile::tempdir().unwrap();
        let args = args(directory.path());
        let taken = UdpSocket::bind((Ipv4Addr::LOCALHOST, args.base_port + DNS_PORTS)).unwrap();
        let problem = Plan::create(&args).unwrap().dns_address(1).unwrap_err();
        let start = format!("{} is in use; ", taken.local_addr().unwrap());
        assert!(
            problem.starts_with(&start) && problem.contains("--base-port"),
            "{problem}"
        );
    }

    #[test]
    fn data_of_a_different_cluster_is_rejected() {
        let directory = tempfile::tempdir().unwrap();
        let first = args(directory.path());
        Plan::create(&first).unwrap();
        Plan::create(&first).unwrap();
        let other = DevArgs {
            base_port: first.base_port - 250,
            ..args(directory.path())
        };
        assert!(message(&other).contains(&format!("--base-port {}", first.base_port)));

        fs::create_dir_all(directory.path().join("member-2/data")).unwrap();
        assert!(message(&first).contains("--nodes 2"));
        let two = DevArgs { nodes: 2, ..first };
        assert!(message(&two).contains("member 1 is missing"));
    }

    #[test]
    fn members_of_a_cluster_with_tls_require_it() {
        let directory = tempfile::tempdir().unwrap();
        let plan = Plan::create(&DevArgs {
            tls: true,
            ..args(directory.path())
        })
        .unwrap();
        assert_eq!(plan.authority(), Some(directory.path().join("tls/ca.pem").as_path()));
        let command = plan.command_line(1);
        for setting in ["QUORATE_TLS_MODE=required ", "QUORATE_PEER_TLS_MODE=required "] {
            assert!(command.contains(setting), "{command}");
        }
    }

    #[test]
    fn temporary_directory_is_deleted_with_the_plan() {
        let directory = tempfile::tempdir().unwrap();
        let plan = Plan::create(&DevArgs {
            data_dir: None,
            ..args(directory.path())
        })
        .unwrap();
        let path = plan.directory().to_owned();
        assert!(path.exists());
        drop(plan);
        assert!(!path.exists());
    }
}
