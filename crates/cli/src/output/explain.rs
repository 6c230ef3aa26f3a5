//! The output of `resolve --explain`.

use quorate_client::{ClusterResponse, Explained};
use quorate_model::ExplainedInstance;
use serde::Serialize;

use super::{
    format::{count_text, or_dash, value_or_dash},
    header::HeaderView,
    instance::InstanceView,
    table::{Column, table},
    view::{Detail, View},
};

/// All instances of a service, with the reasons why they are returned or not.
#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct ExplainedView {
    header: HeaderView,
    service_known: bool,
    instances: Vec<ExplainedInstanceView>,
}

/// An instance, with the reason why it is returned or not.
#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
struct ExplainedInstanceView {
    instance: InstanceView,
    included: bool,
    rule: Option<&'static str>,
    explanation: String,
    since_revision: u64,
    /// The reason why xDS clients do not get an instance that is returned.
    xds_omission: &'static str,
}

const COLUMNS: &[Column<ExplainedInstanceView>] = &[
    Column::new("ID", |explained| explained.instance.id().to_owned()),
    Column::new("ADDRESS", |explained| explained.instance.main_address()),
    Column::optional(
        "ORIGIN",
        |explained| explained.instance.is_copy(),
        |explained| explained.instance.origin_text(),
    ),
    Column::new("RETURNED", |explained| {
        if explained.included { "yes" } else { "no" }.to_owned()
    }),
    Column::new("RULE", |explained| value_or_dash(explained.rule)),
    Column::new("CHANGED AT", |explained| {
        value_or_dash(explained.rule.map(|_| explained.since_revision))
    }),
    Column::new("EXPLANATION", |explained| {
        match (explained.explanation.as_str(), explained.xds_omission) {
            (explanation, "") => or_dash(explanation),
            ("", omission) => format!("xDS clients do not get it: {omission}"),
            (explanation, omission) => format!("{explanation}; xDS clients do not get it: {omission}"),
        }
    }),
];

impl View for ExplainedView {
    fn text(&self, detail: Detail) -> String {
        let table = table(COLUMNS, &self.instances, detail);
        let returned = self.instances.iter().filter(|explained| explained.included).count();
        let count = count_text(self.instances.len() as u64, "instance");
        format!("{table}\n\n{count}, {returned} returned; {}", self.header.line())
    }
}

impl From<&ClusterResponse<Explained>> for ExplainedView {
    fn from(response: &ClusterResponse<Explained>) -> Self {
        Self {
            header: (&response.header).into(),
            service_known: response.value.service_known,
            instances: response.value.instances.iter().map(Into::into).collect(),
        }
    }
}

impl From<&ExplainedInstance> for ExplainedInstanceView {
    fn from(explained: &ExplainedInstance) -> Self {
        let cause = explained.cause.as_ref();
        let omission = quorate_xds::omission(&explained.instance).filter(|_| explained.included);
        Self {
            instance: (&explained.instance).into(),
            included: explained.included,
            rule: explained.rule_name(),
            explanation: cause.map_or_default(|cause| cause.explanation.clone()),
            since_revision: cause.map_or(0, |cause| cause.since.get()),
            xds_omission: omission.unwrap_or_default(),
        }
    }
}
