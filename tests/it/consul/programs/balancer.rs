//! `HAProxy` on the host of a program, in front of all members.

use std::{net::SocketAddr, path::PathBuf};

use quorate_tests::{Program, READY_WITHIN, ensure, eventually};
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::UnixStream,
};

use super::{file, host::Host};

pub(super) struct Balancer {
    _program: Program,
    admin: PathBuf,
}

// === impl Balancer ===

impl Balancer {
    /// Starts a balancer that uses only the first member, until [`Self::use_all_members`].
    pub(super) async fn start(host: &Host, members: [SocketAddr; 3]) -> Self {
        let admin = host.directory.join("haproxy.socket");
        let mut variables = vec![format!("ADMIN_SOCKET={}", admin.display())];
        variables.extend((1..).zip(members).map(|(number, at)| format!("MEMBER_{number}={at}")));
        let balancer = Self {
            _program: host.start("haproxy", &["-db", "-f", &file("haproxy.cfg")], &variables),
            admin,
        };
        eventually(READY_WITHIN, "HAProxy listens", async || {
            UnixStream::connect(&balancer.admin).await
        })
        .await;
        balancer.set_other_members("drain").await;
        balancer
    }

    /// Waits until the first member has connections, asserts that it had all of them, and allows the other members.
    pub(super) async fn use_all_members(&self) {
        eventually(READY_WITHIN, "the balancer is connected to member 1", async || {
            let table = self.command("show stat").await;
            ensure(statistic(&table, 1, "scur") > 0, "it has no connection")?;
            assert_eq!(
                statistic(&table, 2, "stot") + statistic(&table, 3, "stot"),
                0,
                "{table}"
            );
            Ok::<_, &str>(())
        })
        .await;
        self.set_other_members("ready").await;
    }

    async fn set_other_members(&self, state: &str) {
        let commands = [2, 3].map(|number| format!("set server quorate/member-{number} state {state}"));
        assert_eq!(self.command(&commands.join(";")).await.trim(), "");
    }

    async fn command(&self, line: &str) -> String {
        let mut stream = UnixStream::connect(&self.admin).await.unwrap();
        stream.write_all(format!("{line}\n").as_bytes()).await.unwrap();
        let mut response = String::new();
        stream.read_to_string(&mut response).await.unwrap();
        response
    }
}

/// A value of a member in the output of `show stat`.
fn statistic(table: &str, member: u64, column: &str) -> u64 {
    let beginning = format!("quorate,member-{member},");
    let row = table.lines().find(|row| row.starts_with(&beginning)).unwrap();
    let mut cells = table.split(',').zip(row.split(','));
    cells.find(|(name, _)| *name == column).unwrap().1.parse().unwrap()
}
