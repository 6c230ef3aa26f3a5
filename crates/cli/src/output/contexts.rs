//! The contexts of a user.

use serde::Serialize;

use super::{
    format::or_dash,
    table::{Column, table},
    view::{Detail, View},
};
use crate::{contexts::ContextFile, failure::Failure};

/// The output of `context`.
#[derive(Debug, Serialize)]
pub(crate) struct ContextsView {
    contexts: Vec<ContextView>,
}

/// A context. Options that it does not have are empty.
#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
struct ContextView {
    name: String,
    current: bool,
    endpoints: String,
    namespace: String,
    credentials_file: String,
    secret_file: String,
    tls: bool,
    tls_ca_file: String,
    client_cert_file: String,
    client_key_file: String,
    token_file: String,
}

const COLUMNS: &[Column<ContextView>] = &[
    Column::new("CURRENT", |context| if context.current { "*" } else { "-" }.to_owned()),
    Column::new("NAME", |context| context.name.clone()),
    Column::new("ENDPOINTS", |context| or_dash(&context.endpoints)),
    Column::new("NAMESPACE", |context| or_dash(&context.namespace)),
    Column::wide("CREDENTIALS FILE", |context| or_dash(&context.credentials_file)),
    Column::wide("SECRET FILE", |context| or_dash(&context.secret_file)),
    Column::wide("TLS", |context| if context.tls { "--tls" } else { "-" }.to_owned()),
    Column::wide("CA FILE", |context| or_dash(&context.tls_ca_file)),
    Column::wide("CERTIFICATE FILE", |context| or_dash(&context.client_cert_file)),
    Column::wide("TOKEN FILE", |context| or_dash(&context.token_file)),
];

// === impl ContextsView ===

impl ContextsView {
    pub(crate) fn new(file: &ContextFile) -> Result<Self, Failure> {
        let contexts = file.names().into_iter().map(|name| {
            let mut options = file.options(name)?;
            let mut option = |id| options.remove(id).unwrap_or_default();
            Ok(ContextView {
                name: name.to_owned(),
                current: file.current() == Some(name),
                endpoints: option("endpoints"),
                namespace: option("namespace"),
                credentials_file: option("credentials_file"),
                secret_file: option("secret_file"),
                tls: option("tls") == "true",
                tls_ca_file: option("tls_ca_file"),
                client_cert_file: option("client_cert_file"),
                client_key_file: option("client_key_file"),
                token_file: option("token_file"),
            })
        });
        let contexts = contexts.collect::<Result<_, Failure>>()?;
        Ok(Self { contexts })
    }
}

impl View for ContextsView {
    fn text(&self, detail: Detail) -> String {
        table(COLUMNS, &self.contexts, detail)
    }
}
