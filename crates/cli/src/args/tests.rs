//! Tests of the command-line parser.

use std::{ffi::OsStr, os::unix::ffi::OsStrExt as _};

use clap::CommandFactory as _;
use proptest::{prelude::*, sample::select};
use quorate_client::Lifetime;
use quorate_fuzz::Fuzz;
use quorate_model::{Availability, Check, Consistency, Filter, Health, Include};

use super::*;

fn parse(line: &str) -> Cli {
    Cli::try_parse_from(["quorate"].into_iter().chain(line.split_whitespace())).unwrap()
}

#[test]
fn command_definition_is_consistent() {
    Cli::command().debug_assert();
}

#[test]
fn global_options_are_accepted_before_and_after_the_command() {
    for line in [
        "--endpoints 10.0.0.1:1,[::1]:2 --namespace n -o json --timeout 250ms services",
        "services --endpoints 10.0.0.1:1,[::1]:2 --namespace n -o json --timeout 250ms",
    ] {
        let global = parse(line).global;
        let endpoints: Vec<_> = global.urls().iter().map(ToString::to_string).collect();
        assert_eq!(endpoints, ["10.0.0.1:1", "[::1]:2"]);
        assert_eq!(global.namespace.as_str(), "n");
        assert_eq!(global.output, OutputFormat::Json);
        assert_eq!(global.timeout, Duration::from_millis(250));
    }
}

#[test]
fn endpoints_accept_urls_spaces_and_final_dots() {
    let words = [
        "quorate",
        "--endpoints",
        "http://10.0.0.1:1/, shop_node_2:2 ,node-3.example.,",
        "services",
    ];
    let endpoints = Cli::try_parse_from(words).unwrap().global.urls();
    let endpoints: Vec<_> = endpoints.iter().map(ToString::to_string).collect();
    assert_eq!(endpoints, ["http://10.0.0.1:1", "shop_node_2:2", "node-3.example:7300"]);
}

#[test]
fn instance_ids_and_host_names_of_containers_are_accepted() {
    let line = "register shop --id 10.0.0.1:8080 --address shop_web_1. --port 8080";
    let Verb::Client(ClientVerb::Register(args)) = parse(line).verb else {
        panic!("not register")
    };
    assert_eq!(args.instance.id.as_str(), "10.0.0.1:8080");
    let registration = args.registration().unwrap();
    assert_eq!(
        registration.spec.endpoints().as_slice()[0].to_string(),
        "shop_web_1:8080"
    );
    for line in [
        "deregister shop --id h:1",
        "drain shop --id h:1",
        "override set shop --id h:1 --disable --reason r",
        "override clear shop --id h:1 --disable",
        "resolve shop --address shop_web_1.",
    ] {
        parse(line);
    }
}

#[test]
fn output_formats_are_parsed() {
    for (name, format) in [
        ("table", OutputFormat::Table),
        ("wide", OutputFormat::Wide),
        ("json", OutputFormat::Json),
    ] {
        assert_eq!(parse(&format!("services -o {name}")).global.output, format);
    }
    assert_eq!(parse("services").global.output, OutputFormat::Table);
}

#[test]
fn help_and_version_are_commands_too() {
    assert!(matches!(parse("version").verb, Verb::Version));
    for line in ["help", "help member add"] {
        let words = ["quorate"].into_iter().chain(line.split_whitespace());
        let kind = Cli::try_parse_from(words).unwrap_err().kind();
        assert_eq!(kind, clap::error::ErrorKind::DisplayHelp, "{line}");
    }
}

#[test]
fn default_endpoints_are_a_local_server_and_the_dev_members() {
    let ports: Vec<_> = parse("services")
        .global
        .urls()
        .iter()
        .map(|url| url.address.port().get())
        .collect();
    assert_eq!(ports, [7300, 7301, 7302, 7303]);
}

#[test]
fn member_update_needs_an_address() {
    let accepts = |line: &str| Cli::try_parse_from(["quorate"].into_iter().chain(line.split_whitespace())).is_ok();
    assert!(!accepts("member update 2"));
    assert!(accepts("member update 2 --peer-address 10.0.0.2:7400"));
    assert!(accepts("member update 2 --client-address 10.0.0.2:7300"));
}

#[test]
fn reads_are_linearizable_by_default() {
    let consistency = |line: &str| {
        let verb = parse(line).verb;
        if let Verb::Client(ClientVerb::Resolve(args)) = verb {
            args.read.consistency
        } else if let Verb::Client(ClientVerb::Instances(args)) = verb {
            args.read.consistency
        } else if let Verb::Client(ClientVerb::Services(args)) = verb {
            args.read.consistency
        } else {
            panic!("{verb:?}")
        }
    };
    for line in ["resolve a", "services", "instances a"] {
        assert_eq!(consistency(line), Consistency::Linearizable);
        assert_eq!(consistency(&format!("{line} --consistency stale")), Consistency::Stale);
    }
}

#[test]
fn register_options_are_parsed() {
    let line = "register payments --id a --address 10.0.0.1 --port 8080 --protocol grpc --version 1.2.3 --zone z \
                --weight 7 --tag blue --tag canary --meta k=v --meta e= --owner o --takeover --ttl 15s";
    let Verb::Client(ClientVerb::Register(args)) = parse(line).verb else {
        panic!("not register")
    };
    let registration = args.registration().unwrap();
    let spec = &registration.spec;
    assert_eq!(spec.endpoints().as_slice()[0].to_string(), "10.0.0.1:8080");
    assert_eq!(spec.weight().get(), 7);
    assert_eq!((spec.tags().len(), spec.metadata().len()), (2, 2));
    assert_eq!(spec.holder().owner.as_ref().unwrap().as_str(), "o");
    assert_eq!(registration.lifetime, Lifetime::Ttl(LeaseTtl::default()));
}

#[test]
fn check_options_create_one_check_per_kind() {
    let register = |flags: &str| {
        let line = format!("quorate register s --id a --address h --port 1 {flags}");
        Cli::try_parse_from(line.split_whitespace()).map(|cli| {
            let Verb::Client(ClientVerb::Register(args)) = cli.verb else {
                panic!("not register")
            };
            args.registration()
        })
    };
    let checks = |flags: &str| {
        let registration = register(flags).unwrap().unwrap();
        let checks = registration.spec.checks().iter();
        let summary = |check: &Check| {
            let pace = check.pace.parts();
            format!(
                "{} {:?} {} {}",
                check.name, check.probe, pace.interval_ms, pace.timeout_ms
            )
        };
        checks.map(summary).collect::<Vec<_>>()
    };
    assert_eq!(checks(""), [""; 0]);
    assert_eq!(checks("--check-tcp"), ["tcp Tcp 10000 2000"]);
    assert_eq!(checks("--check-tcp --check-interval 1s"), ["tcp Tcp 1000 1000"]);
    let all = checks("--check-http /health?deep --check-grpc=shop.Cart --check-interval 5s --check-timeout 300ms");
    assert!(
        all[0].starts_with("http Http") && all[0].contains("/health?deep"),
        "{all:?}"
    );
    assert!(
        all[1].starts_with("grpc Grpc") && all[1].contains("shop.Cart"),
        "{all:?}"
    );
    assert!(all.iter().all(|check| check.ends_with(" 5000 300")), "{all:?}");
    let whole_server = checks("--check-grpc");
    assert!(whole_server[0].contains("service: None"), "{whole_server:?}");

    for flags in ["--check-interval 5s", "--check-timeout 1s", "--check-interval 5"] {
        assert!(register(flags).is_err(), "{flags}");
    }
    for flags in [
        "--check-http health",
        "--check-tcp --check-interval 500ms",
        "--check-tcp --check-interval 2s --check-timeout 3s",
    ] {
        let failure = register(flags).unwrap().unwrap_err();
        assert!(
            matches!(&failure, Failure::Usage(message) if message.contains("--check-")),
            "{failure}"
        );
    }
}

#[test]
fn keep_alive_conflicts_with_persistent() {
    let parse = |flags: &str| {
        let line = format!("quorate register s --id a --address h --port 1 {flags}");
        Cli::try_parse_from(line.split_whitespace())
    };
    assert!(parse("--keep-alive").is_ok());
    assert!(parse("--keep-alive --ttl 2s").is_ok());
    for flags in [
        "--keep-alive --persistent",
        "--ttl 15s --persistent",
        "--ttl 1s",
        "--ttl 25h",
    ] {
        assert!(parse(flags).is_err(), "{flags}");
    }
}

#[test]
fn drain_accepts_a_time_limit() {
    let time = |line: &str| {
        let Verb::Client(ClientVerb::Drain(args)) = parse(line).verb else {
            panic!("not drain")
        };
        args.time.map(DrainTime::as_ms)
    };
    assert_eq!(time("drain s --id a"), None);
    assert_eq!(time("drain s --id a --for 30s"), Some(30_000));
}

#[test]
fn filter_options_are_parsed() {
    let line = "resolve payments --version ^1 --zone z --tag blue --tag canary --tag blue --meta k=v --meta !e --all \
                --address 10.0.0.1 --port 80 --protocol grpc --health critical --health passing --availability draining";
    let Verb::Client(ClientVerb::Resolve(args)) = parse(line).verb else {
        panic!("not resolve")
    };
    let filter = args.filter().unwrap();
    let tags: Vec<_> = filter.tags.iter().map(Tag::as_str).collect();
    assert_eq!(tags, ["blue", "canary"]);
    let expected = Filter {
        version: Some("^1".parse().unwrap()),
        tags: filter.tags.clone(),
        metadata: vec!["k=v".parse().unwrap(), "!e".parse().unwrap()].try_into().unwrap(),
        zone: Some("z".parse().unwrap()),
        include: Include::All,
        address: Some("10.0.0.1".parse().unwrap()),
        port: Some("80".parse().unwrap()),
        protocol: Some("grpc".parse().unwrap()),
        health: [Health::Critical, Health::Passing].into_iter().collect(),
        availability: [Availability::Draining].into_iter().collect(),
    };
    assert_eq!(filter, expected);
}

#[test]
fn invalid_combinations_of_values_are_usage_errors() {
    let register = "register payments --id a --address 10.0.0.1 --port 8080";
    let tags: Vec<_> = (0..257).map(|n| format!("--tag t{n}")).collect();
    let tags = format!(" {}", tags.join(" "));
    for (flags, part) in [
        (" --meta k=1 --meta k=2", "given twice"),
        (" --meta ü=1", "--meta: invalid metadata key"),
        (tags.as_str(), "limit of 256"),
    ] {
        let Verb::Client(ClientVerb::Register(args)) = parse(&format!("{register}{flags}")).verb else {
            panic!("not register")
        };
        let failure = args.registration().unwrap_err();
        assert!(
            matches!(&failure, Failure::Usage(message) if message.contains(part)),
            "{failure}"
        );
    }
    let Verb::Client(ClientVerb::Resolve(args)) = parse(&format!("resolve payments{tags}")).verb else {
        panic!("not resolve")
    };
    let failure = args.filter().unwrap_err();
    assert!(
        matches!(&failure, Failure::Usage(message) if message.contains("limit of 256")),
        "{failure}"
    );
}

#[test]
fn dev_accepts_one_to_seven_members_and_valid_ports() {
    for line in [
        "dev --nodes 0",
        "dev --nodes 8",
        "dev --base-port 65500",
        "dev --base-port 0",
        "dev --memory --data-dir d",
    ] {
        let words = ["quorate"].into_iter().chain(line.split_whitespace());
        assert!(Cli::try_parse_from(words).is_err(), "{line}");
    }
    let Verb::Dev(args) = parse("dev").verb else {
        panic!("not dev")
    };
    assert_eq!((args.nodes, args.base_port, args.memory), (3, 7300, false));
}

#[test]
fn server_options_are_passed_on_as_text() {
    let line =
        "server --data-dir d --listen-client 0.0.0.0:1 --join a:1,b:2 --learner --probe-allow 10.0.0.0/8,::1/128";
    let Verb::Server(args) = parse(line).verb else {
        panic!("not server")
    };
    let overrides = args.overrides(None);
    assert_eq!(overrides.data_dir.as_deref(), Some("d"));
    assert_eq!(
        overrides.probe_allow,
        Some(vec!["10.0.0.0/8".to_owned(), "::1/128".to_owned()])
    );
    assert_eq!(overrides.join, Some(vec!["a:1".to_owned(), "b:2".to_owned()]));
    assert_eq!(
        (overrides.learner, overrides.bootstrap, overrides.memory),
        (Some(true), None, None)
    );
}

#[test]
fn fuzzed_command_lines_do_not_panic() {
    let lines = [
        "--endpoints 10.0.0.1:1,[::1]:2 --namespace n -o json --timeout 250ms services",
        "resolve web --version ^1.2 --meta team=shop --consistency stale",
        "register web --id web-1 --address 10.0.0.1 --port 8080 --tag blue --meta a=b",
        "override set web --id web-1 --disable --reason r --expires-after 1h",
        "server --data-dir d --listen-client 127.0.0.1:0 --bootstrap",
    ];
    let valid = select(lines.to_vec()).prop_map(|line| line.as_bytes().to_vec());
    Fuzz::new("Cli", valid).decodes(|bytes| {
        let words = bytes.split(|byte| *byte == b' ').map(OsStr::from_bytes);
        Cli::try_parse_from([OsStr::new("quorate")].into_iter().chain(words)).is_ok()
    });
}

#[test]
fn writes_accept_wait_options() {
    let wait = |line: &str| {
        let verb = parse(line).verb;
        let args = match verb {
            Verb::Client(ClientVerb::Drain(args)) => args.change.wait,
            Verb::Client(ClientVerb::Disable(args)) => args.change.wait,
            Verb::Client(ClientVerb::Enable(args)) => args.wait,
            Verb::Client(ClientVerb::Deregister(args)) => args.wait,
            Verb::Client(ClientVerb::Override(OverrideArgs {
                verb: OverrideVerb::Set(args),
            })) => args.wait,
            Verb::Client(ClientVerb::Override(OverrideArgs {
                verb: OverrideVerb::Clear(args),
            })) => args.wait,
            verb @ (Verb::Server(_)
            | Verb::Dev(_)
            | Verb::Client(_)
            | Verb::Secret(_)
            | Verb::Snapshot(_)
            | Verb::Tls(_)
            | Verb::Xds(_)
            | Verb::Bench(_)
            | Verb::Context(_)
            | Verb::Completion(_)
            | Verb::Manual(_)
            | Verb::Version) => panic!("{verb:?}"),
        };
        args.propagate().map(Propagate::as_ms)
    };
    for line in [
        "drain web --id a",
        "enable web --id a",
        "disable web --id a",
        "deregister web --id a",
        "override set web --id a --disable --reason r",
        "override clear web --id a --disable",
    ] {
        assert_eq!(wait(line), None);
        assert_eq!(wait(&format!("{line} --wait")), Some(80_000));
        assert_eq!(wait(&format!("{line} --wait --wait-timeout 2m")), Some(120_000));
        for bad in [
            "--wait-timeout 2m",
            "--wait --wait-timeout 601s",
            "--wait --wait-timeout 0s",
        ] {
            let line = format!("quorate {line} {bad}");
            assert!(Cli::try_parse_from(line.split_whitespace()).is_err(), "{line}");
        }
    }
}
