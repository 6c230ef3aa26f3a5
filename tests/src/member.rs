//! A member of a cluster: a `quorate server` process with its directory and addresses.

use std::{
    net::SocketAddr,
    path::{Path, PathBuf},
    sync::{Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use quorate_client::{Client, ClusterResponse, Error, Status};
use quorate_model::{MemberAddress, MemberId};
use rustix::process::Signal;

use crate::{Process, ProcessEnvironment, ensure, eventually};

/// How long a member may take to become ready, on a busy machine without optimisation.
pub const READY_WITHIN: Duration = Duration::from_secs(30);

/// How long a graceful stop may take.
const STOPPED_WITHIN: Duration = Duration::from_secs(20);

/// Addresses that a member listens at.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct MemberAddresses {
    /// For clients.
    pub client: SocketAddr,
    /// For other members.
    pub peer: SocketAddr,
}

/// A member of a cluster. It may be stopped.
#[derive(Debug)]
pub struct Member {
    number: u64,
    addresses: MemberAddresses,
    files: PathBuf,
    arguments: Vec<String>,
    environment: Mutex<ProcessEnvironment>,
    process: Mutex<Option<Process>>,
    client: Client,
}

// === impl MemberAddresses ===

impl MemberAddresses {
    /// The flags that set these addresses.
    pub fn flags(&self) -> Vec<String> {
        let Self { client, peer } = self;
        vec![format!("--listen-client={client}"), format!("--listen-peer={peer}")]
    }
}

// === impl Member ===

impl Member {
    /// Creates a member without starting it. `directory` is for its files, and `start` contains the flags that
    /// determine how it joins.
    pub(crate) fn new(directory: &Path, number: u64, addresses: MemberAddresses, start: &[String]) -> Self {
        let data = directory.join(format!("member-{number}"));
        let mut arguments = vec!["server".to_owned(), format!("--data-dir={}", data.display())];
        arguments.extend(addresses.flags());
        // All instances that tests register and probe are on this host.
        arguments.push("--probe-allow=127.0.0.0/8,::1/128".to_owned());
        arguments.extend_from_slice(start);
        let client = Client::builder()
            .endpoints([node_address(addresses.client)])
            .discover(false)
            .build()
            .expect("a client with an endpoint");
        Self {
            number,
            addresses,
            files: directory.to_owned(),
            arguments,
            environment: Mutex::default(),
            process: Mutex::new(None),
            client,
        }
    }

    /// Its number in the harness, from 1. It is also the id if the members join in this order.
    pub fn number(&self) -> u64 {
        self.number
    }

    /// Its id, if the members joined in the order of their numbers.
    pub fn id(&self) -> MemberId {
        self.number.try_into().expect("numbers begin with 1")
    }

    /// Its addresses.
    pub fn addresses(&self) -> MemberAddresses {
        self.addresses
    }

    /// Its data directory.
    pub fn data(&self) -> PathBuf {
        self.files.join(self.name())
    }

    /// A client that uses only this member.
    pub fn client(&self) -> &Client {
        &self.client
    }

    /// Starts the process, with the same arguments each time.
    pub fn start(&self) {
        let mut environment = self.environment();
        // The network namespaces of a test have no strangers. A variable, because released versions lack the flag.
        if !self.addresses.client.ip().is_loopback() {
            environment
                .variables
                .insert(0, ("QUORATE_INSECURE".to_owned(), "true".into()));
        }
        let mut process = self.process();
        assert!(process.is_none(), "member {} is already running", self.number);
        let started = Process::start_in(&environment, &self.files, &self.name(), &self.arguments);
        *process = Some(started);
    }

    /// The environment of its next start.
    pub fn environment(&self) -> ProcessEnvironment {
        self.environment.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// Sets the environment of its next start.
    pub fn set_environment(&self, environment: ProcessEnvironment) {
        *self.environment.lock().unwrap_or_else(PoisonError::into_inner) = environment;
    }

    /// Whether it has a process, which may have exited.
    pub fn is_started(&self) -> bool {
        self.process().is_some()
    }

    /// Kills the process with SIGKILL.
    pub fn kill(&self) {
        self.take_process().kill();
    }

    /// Kills the process with SIGKILL if it runs, and starts it again.
    pub fn restart(&self) {
        self.process().take();
        self.start();
    }

    /// Stops the process with SIGTERM, and asserts that it exits with code 0.
    pub async fn terminate(&self) {
        let mut process = self.take_process();
        process.signal(Signal::TERM);
        let status = process.wait_for_exit(STOPPED_WITHIN).await;
        assert_eq!(status.code(), Some(0), "member {} exited with {status}", self.number);
    }

    /// Suspends the process with SIGSTOP.
    pub fn pause(&self) {
        self.signal(Signal::STOP);
    }

    /// Suspends the process with SIGSTOP, and waits until all threads have stopped.
    pub async fn pause_and_wait(&self) {
        self.pause();
        let what = format!("member {} is suspended", self.number);
        eventually(STOPPED_WITHIN, &what, async || {
            let stopped = self.process().as_ref().is_some_and(Process::is_stopped);
            ensure(stopped, "some threads are running")
        })
        .await;
    }

    /// Resumes the process with SIGCONT.
    pub fn resume(&self) {
        self.signal(Signal::CONT);
    }

    /// Reads its status.
    pub async fn status(&self) -> Result<ClusterResponse<Status>, Error> {
        self.client.status().await
    }

    /// Waits until it is ready and has a vote.
    pub async fn wait_ready(&self) -> ClusterResponse<Status> {
        self.wait_until("is ready and votes", READY_WITHIN, |response| {
            let own = response
                .value
                .members
                .iter()
                .find(|member| member.id == response.header.member_id);
            response.value.ready && own.is_some_and(|own| own.voter)
        })
        .await
    }

    /// Waits until its status satisfies `condition`.
    pub async fn wait_until(
        &self,
        what: &str,
        within: Duration,
        condition: impl Fn(&ClusterResponse<Status>) -> bool,
    ) -> ClusterResponse<Status> {
        eventually(within, &format!("member {} {what}", self.number), async || {
            self.assert_runs();
            let response = self.status().await.map_err(|error| error.to_string())?;
            ensure(condition(&response), format!("{response:?}")).map(|()| response)
        })
        .await
    }

    /// Its process id.
    pub fn process_id(&self) -> u32 {
        self.process().as_ref().expect("the member is running").id()
    }

    /// Whether its process is running.
    pub fn is_running(&self) -> bool {
        let mut process = self.process();
        process.as_mut().is_some_and(|process| process.exit_status().is_none())
    }

    /// Waits until the process exits by itself, and returns the exit code.
    pub async fn wait_for_exit(&self) -> Option<i32> {
        let mut process = self.take_process();
        process.wait_for_exit(STOPPED_WITHIN).await.code()
    }

    /// Its log, from all runs of the process.
    pub fn log(&self) -> String {
        std::fs::read_to_string(self.log_path()).unwrap_or_default()
    }

    /// Prints the end of its log.
    pub(crate) fn show_log(&self) {
        Process::show_log(&self.log_path());
    }

    fn assert_runs(&self) {
        let status = self.process().as_mut().expect("the member was started").exit_status();
        assert_eq!(status, None, "member {} has exited", self.number);
    }

    fn signal(&self, signal: Signal) {
        self.process().as_mut().expect("the member is running").signal(signal);
    }

    fn take_process(&self) -> Process {
        self.process().take().expect("the member is running")
    }

    fn process(&self) -> MutexGuard<'_, Option<Process>> {
        self.process.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn name(&self) -> String {
        format!("member-{}", self.number)
    }

    fn log_path(&self) -> PathBuf {
        self.files.join(format!("{}.log", self.name()))
    }
}

/// Converts a socket address into the address type of clients and members.
pub(crate) fn node_address(address: SocketAddr) -> MemberAddress {
    address.try_into().expect("a port that is not 0")
}
