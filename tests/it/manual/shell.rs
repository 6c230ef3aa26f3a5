//! The `quorate` commands in a Markdown file.

use quorate_tests::tree::SourceFile;

/// Where a command appears, which determines how it is tested.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Kind {
    /// After a prompt in a `console` block, which also contains output: the command is parsed.
    Shown,
    /// In a code span, which may contain only the beginning of a command: that part is parsed.
    Mentioned,
}

/// A command line of `quorate`.
#[derive(Debug)]
pub(super) struct Command {
    pub(super) path: String,
    pub(super) line: usize,
    pub(super) kind: Kind,
    /// Its arguments.
    pub(super) words: Vec<String>,
}

/// The `quorate` commands of a file, in their order.
pub(super) fn commands(file: &SourceFile) -> Vec<Command> {
    let mut found = Vec::new();
    for (kind, line, text) in lines(file) {
        let text = match kind {
            Kind::Mentioned => Some(text.as_str()),
            Kind::Shown => after_prompt(&text),
        };
        // For Helm, `quorate` is the name of a release.
        let is_helm = |call: &Vec<String>| call.first().is_some_and(|program| program == "helm");
        for call in text.into_iter().flat_map(calls).filter(|call| !is_helm(call)) {
            let words = call.iter().skip_while(|word| *word != "quorate").skip(1);
            let words: Vec<String> = words.cloned().collect();
            if !words.is_empty() {
                let path = file.path.clone();
                found.push(Command {
                    path,
                    line,
                    kind,
                    words,
                });
            }
        }
    }
    found
}

/// The lines of the `console` blocks, and the code spans, with their line numbers. A line that ends with a backslash
/// continues on the next one.
fn lines(file: &SourceFile) -> Vec<(Kind, usize, String)> {
    let mut found: Vec<(Kind, usize, String)> = Vec::new();
    let (mut fence, mut continues) = (None, false);
    for (number, line) in file.lines() {
        let line = line.trim();
        if let Some(language) = line.strip_prefix("```") {
            fence = match (fence, language) {
                (None, "console") => Some(Some(Kind::Shown)),
                (None, _) => Some(None),
                (Some(_), _) => None,
            };
            continue;
        }
        if fence.is_none() {
            let spans = line.split('`').skip(1).step_by(2);
            let commands = spans.filter(|span| span.starts_with("quorate "));
            found.extend(commands.map(|span| (Kind::Mentioned, number, span.to_owned())));
        }
        let Some(Some(kind)) = fence else { continue };
        let text = line.strip_suffix('\\').unwrap_or(line);
        match found.last_mut() {
            Some((_, _, before)) if continues => before.push_str(text),
            _ => found.push((kind, number, text.to_owned())),
        }
        continues = line.ends_with('\\');
    }
    found
}

/// The command after a prompt such as `$`, `#` or `node-1$`. Returns `None` for a line of output.
fn after_prompt(line: &str) -> Option<&str> {
    let (prompt, command) = line.split_once(' ')?;
    prompt.ends_with(['$', '#']).then_some(command)
}

/// Splits a shell line into commands, and these into words. Supports only the syntax that the manual uses.
fn calls(line: &str) -> Vec<Vec<String>> {
    let mut calls = vec![Vec::new()];
    let mut word: Option<String> = None;
    let (mut quote, mut substitutions) = (None, 0_usize);
    for character in line.chars().chain([' ']) {
        let is_plain = quote.is_none() && substitutions == 0;
        match character {
            _ if quote == Some(character) => quote = None,
            '\'' | '"' if quote.is_none() => {
                quote = Some(character);
                word.get_or_insert_default();
            }
            '#' if is_plain && word.is_none() => break,
            ' ' | '|' | '&' | ';' | '>' if is_plain => {
                calls.last_mut().expect("the list is never empty").extend(word.take());
                if character != ' ' {
                    calls.push(Vec::new());
                }
            }
            _ => {
                match character {
                    '(' => substitutions += 1,
                    ')' => substitutions = substitutions.saturating_sub(1),
                    _ => {}
                }
                word.get_or_insert_default().push(character);
            }
        }
    }
    calls
}

#[test]
fn commands_are_found_after_prompts_and_in_code_spans() {
    let text = "`quorate n` none\n```console\n$ PATH=x:$PATH\n$ quorate a 'b c' # d\n$ quorate e \\\n  f\n```\n\
                ```console\n$ quorate g\nquorate output\nnode-1$ until quorate h; do sleep 1; done\n\
                $ quorate i-$(date +%F) | ssh j 'quorate k' > l && quorate m\n```\n```text\n$ quorate none\n```\n";
    let found = commands(&SourceFile::planted("a.md", text));
    let found: Vec<_> = found.iter().map(|it| (it.line, it.kind, it.words.join("+"))).collect();
    let expected = [
        (1, Kind::Mentioned, "n"),
        (4, Kind::Shown, "a+b c"),
        (5, Kind::Shown, "e+f"),
        (9, Kind::Shown, "g"),
        (11, Kind::Shown, "h"),
        (12, Kind::Shown, "i-$(date +%F)"),
        (12, Kind::Shown, "m"),
    ];
    assert_eq!(
        found,
        expected.map(|(line, kind, words)| (line, kind, words.to_owned()))
    );
}
