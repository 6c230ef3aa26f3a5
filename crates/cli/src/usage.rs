//! Errors and help of the command-line parser.

use std::{ffi::OsString, process::ExitCode};

use clap::error::ErrorKind;

use crate::{failure::Failure, help, one_line, output};

/// Prints help if it was requested, and converts all other results of the parser into usage errors.
pub(crate) fn handle_parse_error(error: &clap::Error, arguments: &[OsString]) -> Result<ExitCode, Failure> {
    let kind = error.kind();
    if matches!(kind, ErrorKind::DisplayHelp | ErrorKind::DisplayVersion) {
        // Only a request for help pays for its layout.
        let arranged = help::command().try_get_matches_from(arguments).err();
        return output::ignore_closed_pipe(arranged.as_ref().unwrap_or(error).print()).map(|()| ExitCode::SUCCESS);
    }
    if kind == ErrorKind::DisplayHelpOnMissingArgumentOrSubcommand {
        return Err(Failure::Usage("missing command; see 'quorate --help'".to_owned()));
    }
    Err(Failure::Usage(one_line_error(&error.to_string())))
}

/// Shortens the error of the parser, which has several paragraphs, to one line.
pub(crate) fn one_line_error(rendered: &str) -> String {
    // A private key begins with dashes, so the parser reports it as an unknown option.
    if quorate_files::contains_secret(rendered) {
        return "an argument looks like a token or a private key, and is not shown: write the secret to a file, and give \
                its path with --token-file or --client-key-file; see --help"
            .to_owned();
    }
    let lines: Vec<&str> = rendered
        .lines()
        .take_while(|line| !line.starts_with("Usage:") && !line.starts_with("For more information"))
        .collect();
    let error = one_line(&lines.join(" ")).replace(" tip: ", "; ");
    let error = error.strip_prefix("error: ").unwrap_or(&error);
    format!("{error}; see --help")
}

#[cfg(test)]
mod tests {
    use clap::Parser as _;

    use super::*;
    use crate::args::Cli;

    fn parse_error(line: &str) -> String {
        let words = ["quorate"].into_iter().chain(line.split_whitespace());
        one_line_error(&Cli::try_parse_from(words).unwrap_err().to_string())
    }

    #[test]
    fn parse_errors_are_one_line_with_the_option_and_the_allowed_values() {
        let register = "register payments --id a --address 10.0.0.1";
        let long = "x".repeat(129);
        let cases = [
            (format!("{register} --port 0"), vec!["--port", "1–65535", "see --help"]),
            (format!("{register} --port 65536"), vec!["--port", "1–65535"]),
            (
                format!("{register} --port 80 --weight 65536"),
                vec!["--weight", "0–65535"],
            ),
            (
                "register payments --id a --address a/b --port 80".to_owned(),
                vec!["--address", "host name"],
            ),
            (
                "register payments --id a --address 0.0.0.0 --port 80".to_owned(),
                vec!["--address", "every address of a host"],
            ),
            (format!("resolve {long}"), vec!["<SERVICE>", "1–128"]),
            ("resolve ä".to_owned(), vec!["<SERVICE>", "A-Z a-z 0-9"]),
            (format!("drain payments --id {long}"), vec!["--id", "1–128"]),
            (register.to_owned(), vec!["--port", "required"]),
            (
                format!("{register} --port 80 --ttl 5s --persistent"),
                vec!["--ttl", "--persistent"],
            ),
            (
                "resolve payments --consistency bounded=0ms".to_owned(),
                vec!["--consistency", "500ms"],
            ),
            ("services --timeout 5".to_owned(), vec!["--timeout", "5s"]),
            (
                "services --endpoints 127.0.0.1:x".to_owned(),
                vec!["--endpoints", "host:port"],
            ),
            (
                "completon bash".to_owned(),
                vec!["unrecognized", "'completon'; a similar subcommand exists: 'completion'"],
            ),
        ];
        for (line, parts) in cases {
            let error = parse_error(&line);
            assert!(!error.contains('\n'), "{error}");
            for part in parts {
                assert!(error.contains(part), "{line}: {error}");
            }
        }
    }
}
