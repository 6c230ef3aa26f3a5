//! A host for the commands of the manual: a copy of this machine with its own network, name, mounts and processes.

use std::{
    fs::{self, File},
    io::Write as _,
    path::Path,
    process::{Child, Command, Stdio},
    thread,
    time::Duration,
};

use quorate_tests::{Network, Root, eventually};

use quorate_tests::tree;

/// The number of hosts.
pub(super) const HOSTS: u64 = 4;

/// Their names, in the order of their numbers in the network.
const NAMES: [&str; 4] = ["node-1", "node-2", "node-3", "admin"];

const DOMAIN: &str = "example.com";

/// The timeout of a command. The slowest installs the package.
const COMMAND_WITHIN: Duration = Duration::from_secs(120);

/// Follows the output of a command, before its exit status.
const FINISHED: &str = "\n[exit status] ";

/// A host with the shell of a user who may use `sudo`. Dropping it ends all its processes, like a power loss.
pub(super) struct Host {
    name: &'static str,
    shell: Child,
    /// The length of the output of the commands that have finished.
    consumed: usize,
    root: Root,
}

// === impl Host ===

impl Host {
    /// Starts a host without Quorate, with the package in the home directory of the user. `homes` contains these
    /// directories of all hosts, for `scp`.
    pub(super) fn start(name: &'static str, network: &Network, homes: &Path) -> Result<Self, String> {
        let mut root = Root::copy_of(Path::new("/"))?;
        root.share(&tree::root());
        root.share(homes);
        let numbered = || (1..).zip(NAMES);
        let hosts = numbered().map(|(number, name)| {
            let address = network.addresses(number).client.ip();
            format!("{address} {name}.{DOMAIN} {name}")
        });
        let hosts = hosts.collect::<Vec<_>>().join("\n");
        fs::write(root.join("/etc/hosts"), format!("127.0.0.1 localhost\n{hosts}\n")).unwrap();
        let home = homes.join(format!("{name}.{DOMAIN}")).display().to_string();
        let script = format!(
            "rm -rf '{home}'\n\
             useradd --create-home --home-dir '{home}' ada\n\
             echo 'ada ALL=(ALL) NOPASSWD: ALL' >/etc/sudoers.d/ada\n\
             ln -s \"$PWD\"/target/packages/quorate_*\"$(dpkg --print-architecture)\".deb /package\n\
             cp -L /package \"{home}/$(basename \"$(readlink /package)\")\"\n\
             install tests/it/deployment/production/scp tests/it/deployment/production/systemctl /usr/local/bin/\n\
             # These would only slow down the installation.\n\
             rm -rf /var/lib/apt/lists/* /var/lib/man-db/auto-update\n\
             touch /journal"
        );
        root.run(&tree::root(), &script);

        // The first process stays root, because the signal of `--kill-child` is cancelled by a change of the user.
        let login = format!(
            "hostname {name}; cd '{home}'; setpriv --reuid ada --regid ada --init-groups --reset-env bash -o pipefail; exit"
        );
        let (number, _) = numbered().find(|(_, other)| *other == name).expect("a known name");
        let output = File::create(root.join("/terminal")).unwrap();
        let wrapper = network.environment(number).wrapper;
        let shell = Command::new(&wrapper[0])
            .args(&wrapper[1..])
            .args(["unshare", "--uts", "--pid", "--kill-child", "--mount-proc", "--root"])
            .arg(root.path())
            .args(["bash", "-c", &login])
            .stdin(Stdio::piped())
            .stdout(output.try_clone().unwrap())
            .stderr(output)
            .spawn()
            .unwrap();
        Ok(Self {
            name,
            shell,
            consumed: 0,
            root,
        })
    }

    pub(super) fn name(&self) -> &'static str {
        self.name
    }

    /// Types a command into the shell. Returns its output, as an error if the command fails.
    pub(super) async fn attempt(&mut self, command: &str) -> Result<String, String> {
        let input = self.shell.stdin.as_mut().expect("the input is piped");
        writeln!(input, "{{ {command}\n}} </dev/null; echo \"{FINISHED}$?\"").unwrap();
        let what = format!("{}$ {command}", self.name);
        let (output, status) = eventually(COMMAND_WITHIN, &what, async || {
            let new = self.read("/terminal").split_off(self.consumed);
            match new.strip_suffix('\n').and_then(|new| new.rsplit_once(FINISHED)) {
                Some((output, status)) => Ok((output.to_owned(), status.to_owned())),
                None => Err(new),
            }
        })
        .await;
        self.consumed += output.len() + FINISHED.len() + status.len() + 1;
        if status == "0" {
            return Ok(output);
        }
        Err(format!("{what}\nexit status {status}: {output}"))
    }

    /// Runs a command that has to succeed.
    pub(super) async fn run(&mut self, command: &str) -> String {
        self.attempt(command)
            .await
            .unwrap_or_else(|problem| panic!("{problem}"))
    }

    fn read(&self, path: &str) -> String {
        String::from_utf8_lossy(&fs::read(self.root.join(path)).unwrap_or_default()).into_owned()
    }
}

impl Drop for Host {
    fn drop(&mut self) {
        // An error means that it has exited already.
        let _ = self.shell.kill();
        let _ = self.shell.wait();
        if thread::panicking() {
            eprintln!("== the services of {}\n{}", self.name, self.read("/journal"));
        }
    }
}
