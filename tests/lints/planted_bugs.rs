//! The planted bugs of the simulation, which a patch adds to a copy of the code, see docs/develop/testing.md.

use std::{io::ErrorKind, process::Command};

use quorate_tests::skip;

use quorate_tests::tree;

#[test]
fn patch_with_the_planted_bugs_applies_to_the_code() {
    // The checkout may belong to another user, as in a container.
    let check = Command::new("git")
        .args(["-c", "safe.directory=*", "apply", "--check"])
        .arg("tests/sim/planted/bugs.patch")
        .current_dir(tree::root())
        .output();
    let output = match check {
        Err(error) if error.kind() == ErrorKind::NotFound => return skip("git is not installed"),
        output => output.expect("git starts"),
    };
    assert!(
        output.status.success(),
        "{}\nthe code next to a planted bug has changed: see tests/sim/planted/run --copy and --save",
        String::from_utf8_lossy(&output.stderr)
    );
}
