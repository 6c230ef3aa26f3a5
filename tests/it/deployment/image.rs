//! The container image: the steps of the Dockerfile are executed without a container engine, and its command is started
//! on new volumes.

use std::{ffi::OsStr, fs, os::unix::fs::PermissionsExt as _, path::Path, process::Command};

use quorate_tests::tree;
use quorate_tests::{
    MemberAddresses, Network, Process, ProcessEnvironment, READY_WITHIN, Root, binary_under_test,
    certificates::Authority, ensure, eventually, missing, skip,
};
use tempfile::TempDir;

use crate::deployment::packages::assert_licences;

/// The directory of the sources in the first stage.
const SOURCES: &str = "/src";

/// An instruction of the Dockerfile: its name and its arguments.
type Instruction = (String, String);

/// The instructions of both stages, without comments.
fn stages() -> Vec<Vec<Instruction>> {
    let text = tree::file("deploy/Dockerfile").text;
    let lines = text.lines().filter(|line| !line.starts_with('#'));
    let text = lines.collect::<Vec<_>>().join("\n").replace("\\\n", " ");
    let mut stages = Vec::new();
    for line in text.lines().filter(|line| !line.is_empty()) {
        let (name, arguments) = line.split_once(' ').expect("an instruction has arguments");
        if name == "FROM" {
            stages.push(Vec::new());
        }
        let stage = stages.last_mut().expect("the first instruction is FROM");
        stage.push((name.to_owned(), arguments.trim().to_owned()));
    }
    stages
}

/// The arguments of the only instruction with this name.
fn only<'a>(stage: &'a [Instruction], name: &str) -> &'a str {
    let found: Vec<_> = stage.iter().filter(|(found, _)| found == name).collect();
    assert_eq!(found.len(), 1, "{name}");
    &found[0].1
}

/// A command in the form of a JSON list.
fn words(json: &str) -> Vec<String> {
    serde_json::from_str(json).expect("a list of texts")
}

/// Executes the first stage in a copy of this machine. The binary under test replaces each compiled binary.
fn build(stage: &[Instruction]) -> Result<Root, String> {
    let mut root = Root::copy_of(Path::new("/"))?;
    let compiler = format!(
        "#!/bin/sh\n\
         [ \"$1\" = build ] || exec '{}' \"$@\"\n\
         profile=release\n\
         while [ \"$1\" != --package ]; do [ \"$1\" != --profile ] || profile=$2; shift; done\n\
         install -D /quorate \"{SOURCES}/target/$profile/${{2%-cli}}\"\n",
        env!("CARGO")
    );
    fs::copy(binary_under_test(), root.join("/quorate")).unwrap();
    fs::create_dir_all(root.join("/compiler")).unwrap();
    write_script(&root, "/compiler/cargo", &compiler);
    fs::create_dir_all(root.join(SOURCES)).unwrap();
    root.share(&tree::root());
    let copy = format!("tar --create --exclude-from deploy/Dockerfile.dockerignore . | tar --extract -C {SOURCES}");
    root.run(&tree::root(), &copy);
    assert_eq!(only(stage, "WORKDIR"), SOURCES);
    for (_, script) in stage.iter().filter(|(name, _)| name == "RUN") {
        root.run(Path::new(SOURCES), &format!("PATH=/compiler:$PATH\n{script}"));
    }
    Ok(root)
}

fn write_script(root: &Root, path: &str, text: &str) {
    fs::write(root.join(path), text).unwrap();
    fs::set_permissions(root.join(path), fs::Permissions::from_mode(0o755)).unwrap();
}

/// Copies the files of the image from the first stage.
fn assemble(stage: &[Instruction], built: &Root) -> Result<Root, String> {
    assert_eq!(only(stage, "FROM"), "scratch");
    let image = Root::empty()?;
    for (_, copy) in stage.iter().filter(|(name, _)| name == "COPY") {
        let (flags, paths): (Vec<&str>, Vec<&str>) = copy.split(' ').partition(|word| word.starts_with("--"));
        let owner = flags
            .iter()
            .find_map(|flag| flag.strip_prefix("--chown="))
            .unwrap_or("0:0");
        let [from, to] = paths[..] else { panic!("{copy}") };
        let (from, to) = (built.join(from), image.join(to));
        fs::create_dir_all(&to).unwrap();
        let script = format!(
            "cp -R --preserve=mode '{}/.' '{to}'; chown -R {owner} '{to}'",
            from.display(),
            to = to.display()
        );
        let copied = Command::new("sh").args(["-euc", &script]).output().unwrap();
        assert!(copied.status.success(), "{copied:?}");
    }
    Ok(image)
}

/// A container of the image in a network namespace.
struct Container<'a> {
    instructions: &'a [Instruction],
    environment: ProcessEnvironment,
    files: TempDir,
    server: Process,
}

// === impl Container ===

impl<'a> Container<'a> {
    /// Starts the command of the image, with its variables and with `variables`.
    fn start(instructions: &'a [Instruction], image: &Root, network: ProcessEnvironment, variables: &[String]) -> Self {
        let mut environment = image.environment(ProcessEnvironment::default(), only(instructions, "USER"), "quorate");
        let own = instructions.iter().filter(|(name, _)| name == "ENV");
        let own = own.flat_map(|(_, variables)| variables.split(' '));
        let wrapper = ["env", "-i"].into_iter().chain(own);
        let wrapper = wrapper.chain(variables.iter().map(String::as_str));
        let wrapper = wrapper.chain(["/usr/sbin/chroot"]).map(str::to_owned);
        let wrapper = network.wrapper.into_iter().chain(wrapper);
        environment.wrapper = wrapper.chain(environment.wrapper.drain(1..)).collect();

        let files = TempDir::with_prefix("quorate-test-").unwrap();
        assert_eq!(words(only(instructions, "ENTRYPOINT")), ["quorate"]);
        let server = Process::start_in(&environment, files.path(), "server", words(only(instructions, "CMD")));
        Self {
            instructions,
            environment,
            files,
            server,
        }
    }

    /// Runs `quorate` in the container, and returns its output or the reason of its failure.
    async fn execute(&self, arguments: &[impl AsRef<OsStr>]) -> Result<String, String> {
        let files = TempDir::new_in(self.files.path()).unwrap();
        let mut process = Process::start_in(&self.environment, files.path(), "command", arguments);
        let status = process.wait_for_exit(READY_WITHIN).await;
        let problem = format!("{status}: {}\n{}", process.log(), self.server.log());
        ensure(status.success(), problem).map(|()| process.output())
    }

    async fn wait_healthy(&self) {
        let check = only(self.instructions, "HEALTHCHECK").split_once(" CMD ");
        let check = words(check.expect("the check is a command").1);
        eventually(READY_WITHIN, "the container is healthy", async || {
            self.execute(&check[1..]).await
        })
        .await;
    }
}

/// The instructions of the last stage, the files of `count` containers, and their network. Reports a skipped test if
/// tools or rights are missing.
fn prepare(count: u64) -> Option<(Vec<Instruction>, Vec<Root>, Network)> {
    let [first, last]: [Vec<Instruction>; 2] = stages().try_into().unwrap();
    let prepare = || {
        missing(&["chroot", "ip", "nft", "strip"]).map_or(Ok(()), Err)?;
        let built = build(&first)?;
        let images: Result<Vec<Root>, String> = (0..count).map(|_| assemble(&last, &built)).collect();
        Ok::<_, String>((images?, Network::make(count)?))
    };
    let (images, network) = prepare().inspect_err(|problem| skip(problem)).ok()?;
    Some((last, images, network))
}

#[tokio::test]
#[ignore = "long: deployment"]
async fn image_has_licences_and_starts_closed_on_an_empty_volume_and_on_one_with_lost_and_found() {
    let Some((instructions, images, network)) = prepare(2) else {
        return;
    };
    // As `mkfs` creates it: owned by root, and not accessible to other users.
    let directory = images[1].join(only(&instructions, "VOLUME")).join("lost+found");
    fs::create_dir(&directory).unwrap();
    fs::set_permissions(directory, fs::Permissions::from_mode(0o700)).unwrap();
    for (number, image) in (1..).zip(&images) {
        let container = Container::start(&instructions, image, network.environment(number), &[]);
        container.wait_healthy().await;
        container.execute(&["services", "--timeout=1s"]).await.unwrap_err();
        let administrator = "--secret-file=/var/lib/quorate/quorate.secret";
        let members = container
            .execute(&["member", "list", "--output=json", administrator])
            .await;
        assert!(members.unwrap().contains("127.0.0.1:7400"));
    }
    assert_licences(&images[0].join("/usr/share/doc/quorate"));
    assert!(images[0].join("/usr/share/doc/libc6/copyright").is_file());
    assert!(images[0].join("/usr/bin/quorate-kubernetes").is_file());
    let licences = fs::read_to_string(images[0].join("/usr/share/doc/quorate/THIRD-PARTY-LICENCES")).unwrap();
    assert!(licences.contains("======== kube-client-"), "the sync has no licences");
}

#[tokio::test]
#[ignore = "long: deployment"]
async fn variables_form_one_cluster_that_is_healthy_with_a_secret_and_own_certificates() {
    let Some((instructions, images, network)) = prepare(3) else {
        return;
    };
    let peers = [1, 2, 3].map(|number| network.addresses(number).peer.to_string());
    let authority = Authority::new("all");
    let secret = format!("{}\n", "5a".repeat(32));
    let start = |(number, image): (u64, &Root)| {
        let MemberAddresses { client, peer } = network.addresses(number);
        let mut variables = vec![
            format!("QUORATE_PEERS={}", peers.join(",")),
            format!("QUORATE_ADVERTISE_CLIENT={client}"),
            format!("QUORATE_ADVERTISE_PEER={peer}"),
            "QUORATE_SECRET_FILE=/quorate.secret".to_owned(),
        ];
        fs::write(image.join("/quorate.secret"), &secret).unwrap();
        // The health check connects to a loopback address, for which this certificate is not valid.
        if number > 1 {
            authority
                .server(&[&client.ip().to_string()])
                .write(image.path(), "server");
            variables.push("QUORATE_TLS_CERT_FILE=/server.crt".to_owned());
            variables.push("QUORATE_TLS_KEY_FILE=/server.key".to_owned());
        }
        Container::start(&instructions, image, network.environment(number), &variables)
    };
    let containers: Vec<_> = (1..).zip(&images).map(start).collect();
    eventually(READY_WITHIN, "all containers are members", async || {
        let members = containers[0].execute(&["member", "list", "--output=json"]).await?;
        ensure(peers.iter().all(|peer| members.contains(peer)), members)
    })
    .await;
    for container in &containers {
        container.wait_healthy().await;
    }
}
