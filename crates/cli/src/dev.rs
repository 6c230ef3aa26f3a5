//! A cluster on this machine for development. Each member is a separate process, so that one can be killed to observe a
//! failover.
//!
//! # Invariants
//! * No member outlives the supervisor: it stops the members at exit, and if it cannot, the kernel kills them.
//! * The only output on stdout is the line `ready`; everything else is on stderr.

mod certificates;
mod demo;
mod member;
mod plan;
mod readiness;

use std::{io, process::ExitCode, time::Duration};

use tokio::time::Instant;

use crate::{
    args::DevArgs,
    failure::Failure,
    output::{self, print_message},
    signals::Signals,
};
use demo::Demo;
use member::Member;
use plan::Plan;
use readiness::Readiness;

/// The longest time until the cluster is ready. A first start takes one or two seconds, recovery after a crash some
/// more.
const START_MAX: Duration = Duration::from_secs(60);

/// How long members may take to stop before they are killed. Transferring leadership and completing requests takes at
/// most 15 seconds.
const STOP_MAX: Duration = Duration::from_secs(20);

/// The interval at which the state of the members is checked.
const POLL: Duration = Duration::from_millis(50);

/// Runs the cluster until it receives a signal to stop.
pub(crate) fn run(args: &DevArgs) -> Result<ExitCode, Failure> {
    let plan = Plan::create(args)?;
    // Members are tied to the lifetime of the thread that starts them, which therefore has to be the main thread.
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .map_err(os_failure)?;
    runtime.block_on(supervise(&plan, args))?;
    Ok(ExitCode::SUCCESS)
}

/// Converts an error of the operating system during the start.
#[expect(clippy::needless_pass_by_value, reason = "passed to map_err")]
fn os_failure(error: io::Error) -> Failure {
    Failure::Failed(format!("cannot start the cluster: {error}"))
}

async fn supervise(plan: &Plan, args: &DevArgs) -> Result<(), Failure> {
    let mut signals = Signals::install()?;
    let mut cluster = Cluster {
        plan,
        members: Vec::new(),
    };
    let result = tokio::select! {
        result = cluster.run_members(args) => result,
        () = signals.next() => Ok(()),
    };
    tokio::select! {
        () = cluster.stop() => {}
        // A second signal skips the graceful stop.
        () = signals.next() => {}
    }
    cluster.kill().await;
    result
}

async fn start_demo(plan: &Plan) -> Result<Demo, Failure> {
    let problem = match tokio::time::timeout(START_MAX, Demo::start(plan)).await {
        Ok(Ok(demo)) => return Ok(demo),
        Ok(Err(error)) => error.to_string(),
        Err(_) => format!("its checks have no result after {} s", START_MAX.as_secs()),
    };
    Err(Failure::Failed(format!("cannot start the demo: {problem}")))
}

/// The running members.
struct Cluster<'a> {
    plan: &'a Plan,
    members: Vec<Member>,
}

// === impl Cluster ===

impl Cluster<'_> {
    /// Starts the members, prints `ready`, and monitors the members until all have exited.
    async fn run_members(&mut self, args: &DevArgs) -> Result<(), Failure> {
        let deadline = Instant::now() + START_MAX;
        for number in 1..=self.plan.nodes() {
            self.start(number, deadline).await?;
        }
        let readiness = Readiness::for_cluster(self.plan)?;
        self.wait_until(deadline, async || readiness.is_ready().await).await?;
        let _demo = if args.demo {
            Some(Box::pin(start_demo(self.plan)).await?)
        } else {
            None
        };
        output::write(&mut io::stdout(), b"ready\n")?;
        self.print_hints();
        self.report_exits().await
    }

    /// Starts a member. A new member gets its id before the next one starts, so that ids match member numbers.
    async fn start(&mut self, number: u8, deadline: Instant) -> Result<(), Failure> {
        let is_fresh = self.plan.is_fresh(number);
        let member = Member::start(self.plan, number)?;
        print_message(format_args!(
            "member {number}: pid {}, clients {}, peers {}",
            member.pid(),
            self.plan.client_address(number),
            self.plan.peer_address(number),
        ));
        self.members.push(member);
        if !is_fresh {
            return Ok(());
        }
        let readiness = Readiness::for_member(self.plan, number)?;
        self.wait_until(deadline, async || readiness.has_id().await).await
    }

    /// Polls `done` until it succeeds. Fails if a member exits, or at the deadline.
    async fn wait_until(
        &mut self,
        deadline: Instant,
        done: impl AsyncFn() -> Result<(), String>,
    ) -> Result<(), Failure> {
        loop {
            if let Some(exit) = self.members.iter_mut().find_map(Member::exit_message) {
                return Err(Failure::Failed(exit));
            }
            let Err(missing) = done().await else {
                return Ok(());
            };
            if Instant::now() >= deadline {
                let limit = START_MAX.as_secs();
                return Err(Failure::Failed(format!(
                    "the cluster is not ready after {limit} s: {missing}"
                )));
            }
            tokio::time::sleep(POLL).await;
        }
    }

    /// Reports members that exit. Fails when none is left.
    async fn report_exits(&mut self) -> Result<(), Failure> {
        while !self.members.is_empty() {
            self.members.retain_mut(|member| match member.exit_message() {
                None => true,
                Some(exit) => {
                    let command = self.plan.command_line(member.number());
                    print_message(format_args!("{exit}; to restart it: {command}"));
                    false
                }
            });
            tokio::time::sleep(POLL).await;
        }
        Err(Failure::Failed("all members have exited".to_owned()))
    }

    /// Sends all members a signal to stop, and waits until they have.
    async fn stop(&mut self) {
        for member in &mut self.members {
            member.terminate();
        }
        let deadline = Instant::now() + STOP_MAX;
        while self.members.iter_mut().any(Member::is_running) && Instant::now() < deadline {
            tokio::time::sleep(POLL).await;
        }
    }

    /// Kills all members that still run.
    async fn kill(&mut self) {
        for member in &mut self.members {
            member.kill().await;
        }
    }

    fn print_hints(&self) {
        let plan = self.plan;
        let addresses: Vec<_> = (1..=plan.nodes())
            .map(|number| plan.client_address(number).to_string())
            .collect();
        print_message(format_args!("export QUORATE_ENDPOINTS={}", addresses.join(",")));
        let authority = plan
            .authority()
            .map(|path| output::shell_word(&path.display().to_string()));
        if let Some(authority) = &authority {
            print_message(format_args!("export QUORATE_TLS_CA_FILE={authority}"));
        }
        let scheme = if authority.is_some() { "https" } else { "http" };
        print_message(format_args!("web interface: {scheme}://{}/ui/", plan.client_address(1)));
        match plan.dns_address(1) {
            Ok(address) => print_message(format_args!(
                "DNS: dig @{} -p {} NAME.service.quorate",
                address.ip(),
                address.port()
            )),
            Err(problem) => print_message(format_args!("no DNS server: {problem}")),
        }
        let tls = authority.map_or_else(String::new, |path| {
            format!(" CONSUL_HTTP_SSL=true CONSUL_CACERT={path}")
        });
        match plan.consul_address(1) {
            Ok(address) => print_message(format_args!("Consul API: export CONSUL_HTTP_ADDR={address}{tls}")),
            Err(problem) => print_message(format_args!("no Consul API: {problem}")),
        }
        match plan.eureka_address(1) {
            Ok(address) => print_message(format_args!("Eureka API: {scheme}://{address}/eureka/")),
            Err(problem) => print_message(format_args!("no Eureka API: {problem}")),
        }
        print_message(format_args!(
            "data and logs are in {}{}",
            plan.directory().display(),
            plan.cleanup_note()
        ));
        print_message("to test a failover, kill a member; Ctrl-C stops the cluster");
    }
}
