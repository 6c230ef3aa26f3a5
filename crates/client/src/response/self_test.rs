//! The results of the tests that a member runs on request.

use std::collections::BTreeMap;

use quorate_model::MemberId;
use quorate_proto::{
    cluster as pb,
    convert::{FieldContext as _, InvalidField},
};

use super::ClusterResponse;

/// The results of the tests of the disk and the links of a member.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct SelfTest {
    /// Why the disk has not passed. Absent if it has enough space and has completed a sync in time.
    pub disk_problem: Option<String>,
    /// For each other voter, why the link to it has not passed.
    pub link_problems: BTreeMap<MemberId, Option<String>>,
}

impl TryFrom<pb::SelfTestResponse> for ClusterResponse<SelfTest> {
    type Error = InvalidField;

    fn try_from(message: pb::SelfTestResponse) -> Result<Self, InvalidField> {
        let mut link_problems = BTreeMap::new();
        for link in message.links {
            link_problems.insert(MemberId::try_from(link.member_id).field("links")?, link.problem);
        }
        let value = SelfTest {
            disk_problem: message.disk_problem,
            link_problems,
        };
        Self::new(message.header, value)
    }
}
