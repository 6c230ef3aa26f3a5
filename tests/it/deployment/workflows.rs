//! The workflows for GitHub.

use std::process::Command;

use quorate_tests::skip;

use quorate_tests::tree;

#[test]
#[ignore = "long: clients"]
fn workflows_pass_actionlint() {
    let Ok(output) = Command::new("actionlint").current_dir(tree::root()).output() else {
        return skip("actionlint is not installed");
    };
    let report = [output.stdout, output.stderr].concat();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&report));
}
