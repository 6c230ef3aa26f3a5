//! An ordinary week with default settings: services are deployed, scaled down, killed and rebooted, while callers of
//! each protocol come and go. One member is dead for the second half.

mod callers;

use std::time::Duration;

use futures::future::join_all;
use quorate_model::Filter;
use quorate_tests::{Cluster, Process, SETTLED_WITHIN, ensure, eventually, report_figure, service};
use rustix::process::Signal;
use tokio::time::sleep;

use self::callers::{LAPSE_BOUND, Ledger};
use super::case::name;
use crate::eureka;

const SERVICES: u8 = 20;

/// Enough for a guard of each service when all die.
const HOSTS: u16 = 5;

/// Runs one instance of each service.
struct Host {
    number: u16,
    processes: Vec<Process>,
}

struct Week<'a> {
    cluster: &'a Cluster,
    ledger: &'a Ledger,
    hosts: Vec<Host>,
}

/// Identifies an instance in all APIs.
fn port(host: u16, service: u8) -> u16 {
    host * 100 + u16::from(service)
}

fn ports(host: &Host) -> impl Iterator<Item = u16> {
    (0..SERVICES).map(|service| port(host.number, service))
}

fn start(cluster: &Cluster, name: &str, line: &str) -> Process {
    let endpoints = [3, 2, 1].map(|number| cluster.addresses(number).client.to_string());
    let line = format!("{line} --endpoints={}", endpoints.join(","));
    Process::start(cluster.files(), name, line.split(' '))
}

impl Week<'_> {
    async fn boot(&self, number: u16) -> Host {
        let (mut processes, client) = (Vec::new(), self.cluster.client());
        for index in 0..SERVICES {
            let (name, port) = (name(index), port(number, index));
            self.ledger.started(port);
            let place = format!("--id={port} --owner=host-{number} --address=10.0.0.{number} --port={port}");
            let line = format!("register {name} {place} --ttl=15s --keep-alive");
            processes.push(start(self.cluster, &port.to_string(), &line));
            eventually(SETTLED_WITHIN, "the instance is registered", async || {
                let resolved = client.resolve(&service(&name), Filter::default()).await;
                let instances = resolved.map_err(|error| error.to_string())?.value.instances;
                let is_new = |id: &str| id == port.to_string();
                ensure(instances.iter().any(|it| is_new(it.key().id.as_str())), String::new())
            })
            .await;
        }
        Host { number, processes }
    }

    /// Starts new hosts, and returns the old ones.
    async fn replace_hosts(&mut self) -> Vec<Host> {
        let first = self.hosts.last().map_or(1, |host| host.number + 1);
        let new = join_all((first..first + HOSTS).map(|number| self.boot(number))).await;
        std::mem::replace(&mut self.hosts, new)
    }

    /// Runs `drain --wait`, which has to succeed by itself.
    async fn drain(&self, name: &str, target: &str) {
        let mut drain = start(
            self.cluster,
            &format!("drain-{name}"),
            &format!("drain {target} --wait"),
        );
        let status = drain.wait_for_exit(Duration::from_secs(120)).await;
        assert!(status.success(), "{target}: {}{}", drain.output(), drain.log());
    }

    async fn deploy(&mut self) {
        let old = self.replace_hosts().await;
        let stops = old.into_iter().map(async |mut host| {
            let address = format!("10.0.0.{}", host.number);
            self.drain(&address, &format!("--address={address}")).await;
            ports(&host).for_each(|port| self.ledger.drained(port));
            for process in &mut host.processes {
                process.signal(Signal::TERM);
                assert!(process.wait_for_exit(SETTLED_WITHIN).await.success());
            }
        });
        join_all(stops).await;
    }

    /// Each service has its own wait, which lasts as long as its callers need.
    async fn scale_down(&mut self) {
        let host = self.hosts.remove(0);
        let stops = (0..SERVICES).zip(host.processes).map(async |(index, mut process)| {
            let port = port(host.number, index);
            self.drain(&port.to_string(), &format!("{} --id={port}", name(index)))
                .await;
            self.ledger.drained(port);
            process.signal(Signal::TERM);
            process.wait_for_exit(SETTLED_WITHIN).await;
        });
        join_all(stops).await;
    }

    fn kill(&self, mut host: Host) {
        host.processes.iter_mut().for_each(Process::kill);
        ports(&host).for_each(|port| self.ledger.died(port));
    }

    async fn deploy_without_deregistering(&mut self) {
        for host in self.replace_hosts().await {
            self.kill(host);
        }
        sleep(LAPSE_BOUND + Duration::from_secs(3)).await;
    }

    async fn reboot(&mut self) {
        let host = self.hosts.remove(0);
        let number = host.number;
        self.kill(host);
        sleep(LAPSE_BOUND + Duration::from_secs(3)).await;
        let host = self.boot(number).await;
        self.hosts.insert(0, host);
    }

    async fn run(&mut self) {
        self.replace_hosts().await;
        for is_member_dead in [false, true] {
            if is_member_dead {
                self.cluster.run_ok(&["transfer-leader", "--to=3"]).await;
                self.cluster.member(3).kill();
            }
            self.scale_down().await;
            self.deploy_without_deregistering().await;
            self.reboot().await;
            self.deploy().await;
        }
        // Callers with long caches get the time to call the last hosts.
        sleep(Duration::from_secs(10)).await;
    }
}

#[tokio::test]
#[ignore = "long: clusters"]
async fn no_caller_gets_a_drained_or_dead_instance_and_no_wait_needs_a_person() {
    let (cluster, ledger) = (eureka::start(3).await, Ledger::default());
    let mut week = Week {
        cluster: &cluster,
        ledger: &ledger,
        hosts: Vec::new(),
    };
    tokio::select! {
        () = Box::pin(week.run()) => {}
        _ = join_all((0..SERVICES).map(|index| callers::come_and_go(&cluster, &ledger, index))) => {}
    }
    report_figure(ledger.verify());
}
