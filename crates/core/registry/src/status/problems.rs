//! The problems that a member knows, and its verdict. The command line, the web interface and the metrics show them.

use std::time::Duration;

use quorate_consensus::{Member, MemberRole, Problem, ProblemKind, TargetRole};
use quorate_model::MemberId;
use quorate_tls::TlsMode;

use crate::{ListenerSecurity, NodeStatus, registry::Shared};

/// A certificate that expires within this time is a problem. The alert rule has the same limit.
const CERTIFICATE_TIME_MIN: Duration = Duration::from_hours(7 * 24);

/// The state of the cluster, as one member sees it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Verdict {
    /// The member knows no problem.
    Healthy,
    /// There are problems, and the cluster commits writes.
    Degraded,
    /// Writes through this member fail.
    Unavailable,
}

// === impl Verdict ===

impl Verdict {
    pub(crate) fn of(problems: &[Problem]) -> Self {
        let is_outage = |problem: &Problem| ProblemKind::OUTAGES.contains(&problem.kind);
        if problems.iter().any(is_outage) {
            Self::Unavailable
        } else if problems.is_empty() {
            Self::Healthy
        } else {
            Self::Degraded
        }
    }

    /// The name in the API.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Healthy => "healthy",
            Self::Degraded => "degraded",
            Self::Unavailable => "unavailable",
        }
    }
}

// === impl Shared ===

impl Shared {
    /// The problems of links and disks, and those in the `status` of this member. The most severe is first.
    pub(crate) fn problems(&self, status: &NodeStatus) -> Vec<Problem> {
        let mut problems = self.consensus.monitoring().problems();
        let id = self.consensus.identity().member_id;
        let own = |kind, fault: &str, advice: &str| Problem {
            kind,
            member: Some(id),
            message: format!("{} {fault}", member_name(status, id)),
            advice: advice.to_owned(),
        };
        if self.consensus.monitoring().is_isolated() && Verdict::of(&problems) != Verdict::Unavailable {
            let advice = "use another member until the other problems are repaired";
            problems.push(own(
                ProblemKind::NoQuorum,
                "cannot work with the leader, and refuses writes",
                advice,
            ));
        }
        if let Some(obstacle) = self.serving_obstacle() {
            problems.push(own(ProblemKind::NotReady, "serves no clients", &obstacle));
        } else if !status.ready && Verdict::of(&problems) != Verdict::Unavailable {
            // An outage would already explain it.
            let fault = "is not ready: it has not caught up with a leader";
            let advice = "wait if it has just started; otherwise check its log and its link to the leader";
            problems.push(own(ProblemKind::NotReady, fault, advice));
        }
        problems.extend(status.read_only.iter().map(|reason| Problem {
            kind: ProblemKind::ReadOnly,
            member: None,
            message: format!("the cluster is read-only: {reason}"),
            advice: "free space on such a disk, or start the voters that are down".to_owned(),
        }));
        if status.audit.as_ref().is_some_and(|audit| audit.is_failing) {
            let advice = "check the free space and the permissions of `audit_file`";
            problems.push(own(ProblemKind::AuditFailing, "cannot write its audit file", advice));
        }
        problems.extend(open_peer_port(status, id));
        for (callers, listener) in [("clients", &status.security.client), ("peers", &status.security.peer)] {
            if let Some(expiry) = close_expiry(listener) {
                let fault = format!("has a certificate for {callers} that {expiry}");
                let advice = "replace the files of the certificate; the member loads them without a restart";
                problems.push(own(ProblemKind::CertificateExpires, &fault, advice));
            }
            if let Some(cause) = &listener.problem {
                let fault = format!("does not use its changed certificate for {callers}: {cause}");
                let advice = "correct the file before the next restart, and before the previous certificate expires";
                problems.push(own(ProblemKind::CertificateNotLoaded, &fault, advice));
            }
        }
        let own_member = status.members.iter().find(|member| member.id == id);
        let address = own_member.map(|member| &member.info.client_address);
        if let Some(address) = address.filter(|address| self.security.client_certificate_lacks(address)) {
            let host = address.host();
            let fault = format!("has a certificate for clients that lacks its advertised address {host}");
            let advice = format!(
                "add the name (`quorate tls issue server --renew {host}`) and replace the files, or correct \
                 `advertise_client`"
            );
            problems.push(own(ProblemKind::CertificateLacksAddress, &fault, &advice));
        }
        for problem in self.membership.spare_problems() {
            let mut same_member = problems.iter().filter(|it| it.member == problem.member);
            if !same_member.any(has_failed) {
                problems.push(problem);
            }
        }
        announce_replacements(&mut problems, &status.members);
        let moved = self.confirmations.moved.counts().into_iter();
        problems.extend(moved.map(|(member, checks)| instances_unreachable(status, member, checks)));
        problems.sort_by_key(|problem| (problem.kind, problem.member));
        problems
    }

    /// Why this member refuses clients although it may have a quorum, and what to do.
    fn serving_obstacle(&self) -> Option<String> {
        let state = self.consensus.view();
        if state.needs_upgrade() {
            return Some(self.membership.upgrade_obstacle());
        }
        self.access_policy.obstacle(&state).map(str::to_owned)
    }
}

fn has_failed(problem: &Problem) -> bool {
    matches!(problem.kind, ProblemKind::MemberDown | ProblemKind::LowDisk)
}

/// Adds to the advice for a failed voter that a spare will replace it, unless a problem prevents that.
fn announce_replacements(problems: &mut [Problem], members: &[Member]) {
    let mut spares = members.iter().filter(|it| it.info.target_role == TargetRole::Spare);
    let has_spare = spares.any(|spare| problems.iter().all(|it| it.member != Some(spare.id)));
    if !has_spare || Verdict::of(problems) == Verdict::Unavailable {
        return;
    }
    for problem in problems.iter_mut().filter(|it| has_failed(it)) {
        let member = members.iter().find(|it| Some(it.id) == problem.member);
        if member.is_some_and(|it| it.role == MemberRole::Voter) {
            problem.advice += "; a ready spare takes its vote after `replace_after`";
        }
    }
}

fn open_peer_port(status: &NodeStatus, member: MemberId) -> Option<Problem> {
    let is_open = status.security.access_enforced && status.security.peer.mode == TlsMode::Optional;
    is_open.then(|| Problem {
        kind: ProblemKind::PeerPortOpen,
        member: Some(member),
        message: format!(
            "{} accepts plain text on its peer port, so any program can join although access is enforced",
            member_name(status, member)
        ),
        advice: "remove `insecure` and `peer_tls_mode` from its configuration, and restart it".to_owned(),
    })
}

fn instances_unreachable(status: &NodeStatus, member: MemberId, checks: usize) -> Problem {
    let name = member_name(status, member);
    Problem {
        kind: ProblemKind::InstancesUnreachable,
        member: Some(member),
        message: format!("{name} cannot reach checked instances, so other members run {checks} of its checks"),
        advice: format!(
            "check the firewalls of the instances, and the network of {name}, whose log names an instance; one on its own \
             host may need `probe_allow`"
        ),
    }
}

/// A member as the subject of a message.
fn member_name(status: &NodeStatus, id: MemberId) -> String {
    let member = status.members.iter().find(|member| member.id == id);
    let name = member.and_then(|member| member.info.name.as_ref());
    name.map_or_else(|| format!("member {id}"), ToString::to_string)
}

/// Describes the expiry of a certificate, if it is a problem.
fn close_expiry(listener: &ListenerSecurity) -> Option<String> {
    let left = listener.certificate_expires_in?;
    (left < CERTIFICATE_TIME_MIN).then(|| expiry_text(left))
}

/// The predicate for a credential with this remaining time.
pub(crate) fn expiry_text(left: Duration) -> String {
    match left.as_millis().div_ceil(3_600_000) {
        0 => "has expired".to_owned(),
        hours => format!("expires within {hours} h"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn verdict_follows_the_worst_problem() {
        let problems = [ProblemKind::SlowDisk, ProblemKind::CommitStalled].map(|kind| Problem {
            kind,
            member: None,
            message: String::new(),
            advice: String::new(),
        });
        assert_eq!(Verdict::of(&[]), Verdict::Healthy);
        assert_eq!(Verdict::of(&problems[..1]), Verdict::Degraded);
        assert_eq!(Verdict::of(&problems), Verdict::Unavailable);
    }

    #[test]
    fn certificate_is_a_problem_in_its_last_week() {
        let expiry = |certificate_expires_in| {
            close_expiry(&ListenerSecurity {
                certificate_expires_in,
                ..ListenerSecurity::default()
            })
        };
        assert_eq!(expiry(None), None);
        assert_eq!(expiry(Some(CERTIFICATE_TIME_MIN)), None);
        assert_eq!(expiry(Some(Duration::from_secs(5))).unwrap(), "expires within 1 h");
        assert_eq!(expiry(Some(Duration::ZERO)).unwrap(), "has expired");
    }
}
