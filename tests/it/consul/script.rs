//! The requests of the comparison with Consul, which the files in `requests/` contain.
//!
//! A line has a method, a path, and the rest of the line as the body.
//!
//! | Text | Meaning |
//! |---|---|
//! | `NODE`, `PORT` | the address of the client; a port on it that accepts connections and never responds |
//! | `«3×ab»` | `ababab` |
//! | `$name = REQUEST` | `$name` is the id of the created session or query, or else the index of the response |
//! | `~ FIELD…: REASON` | The responses to the next request differ in exactly these fields. |
//!
//! A field is a path in a [response](super::observer), such as `body/0/Port`.
//! `FIELD=VALUE` also requires that value of Quorate, and `FIELD/*` stands for one or more fields below it.

use std::{fs, path::Path, sync::LazyLock};

/// The files, in the order of their requests.
const FILES: [&str; 6] = ["catalog", "keys", "sessions", "transactions", "programs", "queries"];

/// Read at run time, so that a new request needs no build.
static TEXTS: LazyLock<[String; FILES.len()]> = LazyLock::new(|| {
    let directory = Path::new(env!("CARGO_MANIFEST_DIR")).join("it/consul/requests");
    FILES.map(|name| fs::read_to_string(directory.join(format!("{name}.txt"))).unwrap())
});

#[derive(Debug)]
pub(super) struct Request {
    /// The file and the number of the line.
    pub(super) place: String,
    /// The name, with its `$`, that this request defines.
    pub(super) variable: Option<&'static str>,
    /// The method, the path and the body, with placeholders.
    pub(super) line: &'static str,
    /// The fields of the response that differ for a stated reason.
    pub(super) explained: Vec<&'static str>,
}

pub(super) fn requests() -> Vec<Request> {
    let mut requests = Vec::new();
    for (file, text) in FILES.iter().zip(&*TEXTS) {
        let mut explained = Vec::new();
        for (number, line) in (1..).zip(text.lines()) {
            if let Some(difference) = line.strip_prefix("~ ") {
                let (fields, _reason) = difference.split_once(": ").expect("a difference has a reason");
                explained.extend(fields.split(' '));
            } else if !line.is_empty() && !line.starts_with('#') {
                let definition = line.split_once(" = ").filter(|_| line.starts_with('$'));
                requests.push(Request {
                    place: format!("{file}.txt:{number}"),
                    variable: definition.map(|(name, _)| name),
                    line: definition.map_or(line, |(_, request)| request),
                    explained: std::mem::take(&mut explained),
                });
            }
        }
    }
    requests
}

/// Splits a line into the method, the path and the body.
pub(super) fn parts(line: &str) -> [&str; 3] {
    let mut parts = line.splitn(3, ' ');
    std::array::from_fn(|_| parts.next().unwrap_or_default())
}

/// Replaces each `«COUNT×TEXT»`.
pub(super) fn expand_repetitions(line: &str) -> String {
    let Some((before, rest)) = line.split_once('«') else {
        return line.to_owned();
    };
    let (count, rest) = rest.split_once('×').unwrap();
    let (text, after) = rest.split_once('»').unwrap();
    [before, &text.repeat(count.parse().unwrap()), &expand_repetitions(after)].concat()
}
