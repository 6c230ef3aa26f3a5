//! The expected results of the methods for prepared queries.

use quorate_proto::cluster as cl;
use serde_json::json;

use super::{Effect, Row, SERVICE, row, shows};

pub(super) fn rows() -> Vec<Row> {
    let (read, operate): (&[_], &[_]) = (&["read default/payments"], &["operate default/*"]);
    let put = cl::PutQueryRequest {
        id: "00000000-0000-0000-0000-000000000001".to_owned(),
        definition: json!({"Name": SERVICE, "Service": {"Service": SERVICE}}).to_string(),
        expected_revision: 0,
    };
    let list = cl::ListQueriesRequest::default();
    vec![
        row("cluster.v1.Queries/PutQuery", operate, ".......x", Effect::Writes, put),
        row("cluster.v1.Queries/ListQueries", read, "......xx", shows(SERVICE), list),
    ]
}
