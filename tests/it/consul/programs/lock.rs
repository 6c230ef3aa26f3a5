//! `consul lock`, as a lock and as a semaphore.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs::{self, OpenOptions},
    io::Write as _,
    path::PathBuf,
};

use quorate_tests::{Program, READY_WITHIN, ensure, eventually, report_figure};
use tokio::time::Instant;

use super::{
    DEFAULT_SESSION_LIFE, MARGIN, TAKEOVER_WITHIN,
    host::Host,
    site::{Site, consul_binary},
    throughout,
};

/// The commands that contend for one prefix.
struct Job<'a> {
    prefix: String,
    limit: usize,
    /// The host of each contender.
    hosts: [&'a Host; 4],
    /// Each command appends `+NUMBER` when it starts, and `-NUMBER` when it ends.
    journal: PathBuf,
    contenders: BTreeMap<usize, Program>,
}

/// Runs two jobs, so that each host has a first holder and a waiter.
async fn contend(limit: usize) {
    let Some(site) = Site::start(&[&consul_binary()], &["key-write default/jobs/*"]).await else {
        return;
    };
    let [balanced, direct] = site.hosts();
    let mut jobs = [
        Job::start(&site, limit, [balanced, direct, balanced, direct]).await,
        Job::start(&site, limit, [direct, balanced, direct, balanced]).await,
    ];

    site.kill_leader_behind_balancer().await;
    throughout(DEFAULT_SESSION_LIFE + MARGIN, async || {
        for job in &mut jobs {
            job.restart_disconnected_waiters(balanced);
            assert_eq!(job.holders(), (0..limit).collect());
        }
    })
    .await;
    jobs.iter_mut().for_each(Job::assert_all_run);

    let [first, second] = jobs;
    tokio::join!(first.kill_holder_and_finish(), second.kill_holder_and_finish());
}

#[tokio::test]
#[ignore = "long: clients"]
async fn lock_has_one_holder_while_the_leader_and_a_holder_are_killed() {
    contend(1).await;
}

#[tokio::test]
#[ignore = "long: clients"]
async fn semaphore_has_two_holders_while_the_leader_and_a_holder_are_killed() {
    contend(2).await;
}

// === impl Job ===

impl<'a> Job<'a> {
    /// Starts a contender on each of the hosts. The first ones become the holders.
    async fn start(site: &Site, limit: usize, hosts: [&'a Host; 4]) -> Self {
        let mut job = Self {
            prefix: format!("jobs/{}", hosts[0].name),
            limit,
            hosts,
            journal: hosts[0].directory.join("journal"),
            contenders: BTreeMap::new(),
        };
        fs::write(&job.journal, "").unwrap();
        for number in 0..hosts.len() {
            let name = job.start_contender(number);
            eventually(READY_WITHIN, &format!("{name} has a session"), async || {
                let sessions = site.consul.get("/v1/session/list").await.ok();
                let mut names = sessions.as_array().unwrap().iter().map(|session| &session["Name"]);
                ensure(names.any(|found| *found == *name), sessions.to_string())
            })
            .await;
            job.wait_for_holders().await;
        }
        job
    }

    /// Returns the name of its session.
    fn start_contender(&mut self, number: usize) -> String {
        let script = format!(
            "echo +{number} >>'{journal}'; until [ -e '{journal}.{number}' ]; do sleep 0.5; done; \
             echo -{number} >>'{journal}'",
            journal = self.journal.display()
        );
        let (name, limit) = (format!("{}/{number}", self.prefix), self.limit.to_string());
        let arguments = ["lock", "-n", &limit, "-name", &name, &self.prefix, &script];
        let contender = self.hosts[number].start(&consul_binary(), &arguments, &[]);
        self.contenders.insert(number, contender);
        name
    }

    /// Starts the waiters again whose connection through the balancer broke: unlike a holder, a waiter may exit then.
    fn restart_disconnected_waiters(&mut self, balanced: &Host) {
        for number in self.limit..self.hosts.len() {
            let process = &mut self.contenders.get_mut(&number).unwrap().process;
            if self.hosts[number].ip == balanced.ip && process.exit_status().is_some() {
                let log = process.log();
                assert!(log.contains("EOF") || log.contains("connection reset"), "{log}");
                report_figure("a waiter behind the balancer exited, and was started again");
                self.start_contender(number);
            }
        }
    }

    /// The commands that run. Panics if more than the limit have ever run at once.
    fn holders(&self) -> BTreeSet<usize> {
        let (journal, mut holders) = (fs::read_to_string(&self.journal).unwrap(), BTreeSet::new());
        for line in journal.lines() {
            match line.split_at(1) {
                ("+", number) => holders.insert(number.parse().unwrap()),
                (_, number) => holders.remove(&number.parse().unwrap()),
            };
            assert!(holders.len() <= self.limit, "too many holders: {journal:?}");
        }
        holders
    }

    /// Waits until as many commands run as are allowed.
    async fn wait_for_holders(&self) -> BTreeSet<usize> {
        eventually(TAKEOVER_WITHIN, "all places are taken", async || {
            let holders = self.holders();
            let is_full = holders.len() == self.limit.min(self.contenders.len());
            ensure(is_full, format!("{holders:?}")).map(|()| holders)
        })
        .await
    }

    fn assert_all_run(&mut self) {
        for contender in self.contenders.values_mut() {
            assert_eq!(contender.process.exit_status(), None, "{}", contender.name);
        }
    }

    async fn kill_holder_and_finish(mut self) {
        self.contenders.remove(&0).unwrap().process.kill();
        let mut journal = OpenOptions::new().append(true).open(&self.journal).unwrap();
        journal.write_all(b"-0\n").unwrap();
        let killed_at = Instant::now();
        self.wait_for_holders().await;
        report_figure(format_args!(
            "a waiter had the place of a killed holder after {:.1?}",
            killed_at.elapsed()
        ));

        while let Some(&number) = self.wait_for_holders().await.first() {
            fs::write(self.journal.with_extension(number.to_string()), "").unwrap();
            let mut holder = self.contenders.remove(&number).unwrap();
            let status = holder.process.wait_for_exit(READY_WITHIN).await;
            assert!(status.success(), "{}: {status}", holder.name);
        }
    }
}
