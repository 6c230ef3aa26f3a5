//! The alert rules in `deploy/monitoring`.

use std::process::Command;

use quorate_tests::{skip, tree};

#[test]
#[ignore = "long: clients"]
fn alert_rules_pass_their_tests() {
    let tests = tree::root().join("deploy/monitoring/alerts.test.yml");
    let Ok(output) = Command::new("promtool").args(["test", "rules"]).arg(tests).output() else {
        return skip("promtool is not installed");
    };
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
}
