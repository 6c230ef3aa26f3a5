//! The layout of the help: commands in groups, examples, and the global options only once.

use clap::{Command, CommandFactory as _};

use crate::args::Cli;

/// The commands by their tasks.
const GROUPS: &[(&str, &[&str])] = &[
    ("Run a cluster", &["dev", "server"]),
    (
        "Register instances",
        &["register", "run", "agent", "deregister", "report", "batch"],
    ),
    (
        "Find instances",
        &["resolve", "pick", "watch", "services", "instances", "namespaces"],
    ),
    (
        "Control traffic",
        &["drain", "disable", "enable", "override", "service", "guard"],
    ),
    ("Investigate", &["status", "events", "callers", "lease", "usage"]),
    ("Configure and coordinate programs", &["key", "lock"]),
    (
        "Manage the cluster",
        &["member", "transfer-leader", "upgrade", "snapshot", "quota", "bench"],
    ),
    (
        "Secure the cluster",
        &["secret", "token", "role", "issuer", "access", "tls"],
    ),
    ("Keep access and settings in files", &["apply", "export"]),
    ("Connect other systems", &["mirror", "migrate", "xds"]),
    (
        "Set up this command",
        &[
            "login",
            "logout",
            "whoami",
            "context",
            "completion",
            "manual",
            "version",
            "help",
        ],
    ),
];

/// An example appears in the help of each command with which it begins.
const EXAMPLES: &[&str] = &[
    "dev --demo",
    "server --config /etc/quorate/quorate.toml",
    "register web --id web-1 --address 10.0.0.1 --port 8080",
    "register web --id web-2 --address 10.0.0.2 --port 8080 --check-http /health",
    "run --service files --port 8000 -- python3 -m http.server 8000",
    "agent ./services",
    "deregister web --id web-1",
    "resolve web",
    "resolve web --explain",
    "resolve web --tag blue --output json",
    "pick web",
    "watch web",
    "services --namespace shop",
    "instances web",
    "drain web --id web-1 --wait",
    "drain --address 10.0.0.1 --all-namespaces --wait",
    "disable web --id web-1",
    "enable web --id web-1",
    "override set web --id web-1 --weight 5 --reason canary",
    "override list",
    "service set web --min-available 2",
    "status --endpoints node-1.example.com:7300",
    "events web",
    "usage 'default/shop/*'",
    "quota set --instances 500 --keys 10000 --bytes 32MiB 'team-a/*'",
    "key put shop/currency EUR",
    "key get shop/currency",
    "lock run jobs/backup -- ./backup",
    "member list",
    "member remove node-3",
    "snapshot save backup.snap",
    "role set resolver 'read default/*'",
    "secret create quorate.secret",
    "token create --role web --credentials web.json",
    "token create --role admin --expires-after 1h",
    "issuer block company alice@example.com --wait",
    "login --device",
    "apply ./access --prune --dry-run",
    "export ./access",
    "migrate check consul://10.0.0.2:8500 --remote-token-file consul.token",
    "migrate copy consul://10.0.0.2:8500 --dry-run",
    "xds bootstrap envoy --out envoy.json",
];

const SEE_GLOBAL: &str = "`quorate --help` lists the global options, such as --endpoints, --namespace and --output.";

/// The definition of the command line with this layout. Completions and manual pages use the plain definition.
pub(crate) fn command() -> Command {
    let mut plain = Cli::command()
        .help_template("{options}")
        .mut_args(|it| it.help_heading(None));
    let options = plain.render_help();
    let header = plain.get_styles().get_header();
    let literal = plain.get_styles().get_literal();
    let mut lines = vec!["{about}\n\n{usage-heading} quorate [OPTIONS] <COMMAND>".to_owned()];
    for (title, names) in GROUPS {
        lines.push(format!("\n{header}{title}:{header:#}"));
        for name in *names {
            let about = plain
                .find_subcommand(name)
                .and_then(Command::get_about)
                .cloned()
                .unwrap_or_default();
            lines.push(format!("  {literal}{name:<17}{literal:#}{about}"));
        }
    }
    lines.push(format!(
        "\n{header}Global options:{header:#}\n{}{{after-help}}",
        options.ansi().to_string().trim_end()
    ));
    Cli::command()
        .help_template(lines.join("\n"))
        .mut_args(|option| option.hide(true))
        .mut_subcommands(|command| with_examples(command, ""))
}

fn with_examples(command: Command, parent: &str) -> Command {
    let path = format!("{parent}{} ", command.get_name());
    let header = *command.get_styles().get_header();
    let examples = EXAMPLES
        .iter()
        .filter(|example| format!("{example} ").starts_with(&path));
    let examples: Vec<_> = examples.map(|example| format!("  quorate {example}\n")).collect();
    let text = if examples.is_empty() {
        SEE_GLOBAL.to_owned()
    } else {
        format!("{header}Examples:{header:#}\n{}\n{SEE_GLOBAL}", examples.concat())
    };
    command
        .after_help(text)
        .mut_subcommands(|command| with_examples(command, &path))
}

#[cfg(test)]
mod tests {
    use clap::Parser as _;

    use super::*;

    fn help(line: &str) -> String {
        command().try_get_matches_from(line.split(' ')).unwrap_err().to_string()
    }

    #[test]
    fn each_command_has_one_short_line() {
        let help = help("quorate --help");
        for command in Cli::command().get_subcommands() {
            let start = format!("  {} ", command.get_name());
            let lengths: Vec<_> = help
                .lines()
                .filter(|line| line.starts_with(&start))
                .map(str::len)
                .collect();
            assert!(matches!(lengths[..], [25..=80]), "{start}: {lengths:?}");
        }
    }

    #[test]
    fn examples_are_valid() {
        for example in EXAMPLES {
            // Only the last word may be quoted.
            let mut parts = example.split_terminator('\'');
            let words = parts.next().unwrap().split_whitespace().chain(parts);
            Cli::try_parse_from(std::iter::once("quorate").chain(words)).expect(example);
        }
    }

    #[test]
    fn help_of_a_command_has_its_examples_instead_of_the_global_options() {
        assert!(help("quorate --help").contains("--token-file"));
        let help = help("quorate key get --help");
        let found = ["quorate key get shop", "quorate key put", "--token-file"].map(|text| help.contains(text));
        assert_eq!(found, [true, false, false], "{help}");
    }
}
