//! The input of `batch`: a JSON list of commands, each a list of its arguments.

use std::{
    io::Read as _,
    path::{Path, PathBuf},
};

use clap::{Args, Parser};
use quorate_client::Write;
use quorate_model::Availability;
use serde_json::Value;

use super::{
    AvailabilityArgs, ConditionArgs, DeregisterArgs, DisableArgs, DrainArgs, InstanceArgs, PropagateArgs, RegisterArgs,
    ReportArgs,
};
use crate::failure::Failure;

/// The maximum length of the standard input, in bytes: far more than any batch.
const INPUT_LEN_MAX: u64 = 16 << 20;

const EXAMPLE: &str = r#"[["deregister", "web", "--id", "web-1"]]"#;

/// See [`ClientVerb::Batch`](super::ClientVerb::Batch).
#[derive(Debug, Args)]
pub(crate) struct BatchArgs {
    /// A JSON file, or `-` for the standard input: a list of commands, each a list of its arguments.
    ///
    /// The commands are `register`, `deregister`, `drain`, `enable`, `disable` and `report`.
    /// Up to 1,000 are allowed, within 64 KiB, and without --wait, --keep-alive, a whole host, and global options.
    file: PathBuf,
}

/// A command in a batch.
#[derive(Debug, Parser)]
#[command(
    name = "batch",
    no_binary_name = true,
    disable_help_subcommand = true,
    disable_help_flag = true
)]
enum Item {
    Register(Box<RegisterArgs>),
    Deregister(DeregisterArgs),
    Drain(DrainArgs),
    Enable(AvailabilityArgs),
    Disable(DisableArgs),
    Report(ReportArgs),
}

// === impl BatchArgs ===

impl BatchArgs {
    /// Reads the writes.
    pub(crate) fn writes(&self) -> Result<Vec<Write>, Failure> {
        let writes = read(&self.file).and_then(|text| parse(&text));
        writes.map_err(|problem| Failure::Usage(format!("{}: {problem}", self.file.display())))
    }
}

fn read(path: &Path) -> Result<String, String> {
    if path != Path::new("-") {
        return quorate_files::read_text(path).map_err(|error| error.to_string());
    }
    let mut text = String::new();
    let read = std::io::stdin().take(INPUT_LEN_MAX).read_to_string(&mut text);
    read.map_err(|error| error.to_string())?;
    Ok(text.trim_start_matches('\u{feff}').to_owned())
}

fn parse(text: &str) -> Result<Vec<Write>, String> {
    let expected = format!("expected a list of commands, such as {EXAMPLE}");
    let commands: Vec<Vec<Value>> = serde_json::from_str(text).map_err(|error| format!("{error}; {expected}"))?;
    if commands.is_empty() {
        return Err(format!("the list is empty; {expected}"));
    }
    let numbered = (1_usize..).zip(&commands);
    numbered
        .map(|(number, command)| write(command).map_err(|problem| format!("command {number}: {problem}")))
        .collect()
}

fn write(command: &[Value]) -> Result<Write, String> {
    let word = |value: &Value| {
        let text = value.as_str().map(str::to_owned);
        let text = text.or_else(|| value.as_u64().map(|number| number.to_string()));
        text.ok_or_else(|| format!("{value} is not a text or an integer: put it in quotes"))
    };
    let words: Vec<String> = command.iter().map(word).collect::<Result<_, _>>()?;
    if words.is_empty() {
        return Err("it is empty".to_owned());
    }
    let item = Item::try_parse_from(words).map_err(|error| {
        let text = error.to_string();
        let problem = text.lines().take_while(|line| !line.is_empty()).map(str::trim);
        problem
            .collect::<Vec<_>>()
            .join(" ")
            .trim_start_matches("error: ")
            .to_owned()
    })?;
    item.write().map_err(|failure| failure.to_string())
}

// === impl Item ===

impl Item {
    fn write(self) -> Result<Write, Failure> {
        let is_forced = matches!(
            self,
            Self::Drain(DrainArgs { force: true, .. }) | Self::Disable(DisableArgs { force: true, .. })
        );
        let (write, condition) = match self {
            Self::Register(args) => {
                if args.keep_alive {
                    return Err(unsupported("--keep-alive"));
                }
                let registration = args.registration()?;
                let InstanceArgs { service, id } = args.instance;
                (Write::register(service, id, registration), args.condition)
            }
            Self::Deregister(args) => {
                reject_wait(&args.wait)?;
                let InstanceArgs { service, id } = args.instance;
                (Write::deregister(service, id, args.generation), args.condition)
            }
            Self::Drain(args) => {
                let InstanceArgs { service, id } = one_instance(&args.change)?;
                let write = match args.time {
                    Some(time) => Write::drain(service, id, None, time),
                    None => Write::set_availability(service, id, None, Availability::Draining),
                };
                (write, args.change.condition)
            }
            Self::Enable(args) => set_availability(args, Availability::Enabled)?,
            Self::Disable(args) => set_availability(args.change, Availability::Disabled)?,
            Self::Report(args) => {
                let result = args.result();
                let InstanceArgs { service, id } = args.instance;
                (
                    Write::report_check(service, id, None, args.check, result),
                    args.condition,
                )
            }
        };
        let write = if is_forced { write.forced() } else { write };
        Ok(match condition.precondition() {
            Some(condition) => write.with_precondition(condition),
            None => write,
        })
    }
}

fn set_availability(args: AvailabilityArgs, availability: Availability) -> Result<(Write, ConditionArgs), Failure> {
    let InstanceArgs { service, id } = one_instance(&args)?;
    Ok((Write::set_availability(service, id, None, availability), args.condition))
}

fn one_instance(args: &AvailabilityArgs) -> Result<InstanceArgs, Failure> {
    reject_wait(&args.wait)?;
    args.target.instance().ok_or_else(|| unsupported("--address"))
}

fn reject_wait(wait: &PropagateArgs) -> Result<(), Failure> {
    wait.propagate().map_or(Ok(()), |_| Err(unsupported("--wait")))
}

fn unsupported(flag: &str) -> Failure {
    Failure::Usage(format!("{flag} is not supported in a batch"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn commands_are_converted_to_writes() {
        let write = Write::deregister("web".parse().unwrap(), "web-1".parse().unwrap(), None);
        assert_eq!(parse(EXAMPLE), Ok(vec![write.clone()]));
        let conditional = parse(r#"[["deregister", "web", "--id=web-1", "--if-revision", 0]]"#);
        assert_eq!(conditional, Ok(vec![write.if_absent()]));
        let write = Write::set_availability(
            "web".parse().unwrap(),
            "a".parse().unwrap(),
            None,
            Availability::Disabled,
        );
        assert_eq!(
            parse(r#"[["disable", "web", "--id=a", "--force"]]"#),
            Ok(vec![write.forced()])
        );
    }

    #[test]
    fn invalid_input_is_rejected_with_the_number_of_the_command() {
        for (text, expected) in [
            ("{}", "expected a list of commands"),
            ("[]", "the list is empty"),
            ("[[]]", "command 1: it is empty"),
            ("[[null]]", "command 1: null is not"),
            ("[[1.10]]", "put it in quotes"),
            (r#"[["status"]]"#, "command 1: unrecognized subcommand"),
            (r#"[["enable", "web", "--id=a"], ["enable", "web"]]"#, "command 2: "),
            (r#"[["drain", "web", "--id=a", "--wait"]]"#, "--wait is not supported"),
        ] {
            let problem = parse(text).unwrap_err();
            assert!(problem.contains(expected), "{text}: {problem}");
        }
    }
}
