//! The web interface: static files that use the HTTP API.
//!
//! The files in `crates/protocols/frontend/ui` are ES modules without a build step or dependencies. The binary embeds
//! only those that this module lists.
//!
//! | Folder | Content |
//! |---|---|
//! | `pages` | describes each page from its resources |
//! | `actions` | the dialogs that change something |
//! | `data` | reads resources, and derives states and permissions |
//! | `catalog` | the worker that watches and searches all instances |
//! | `view`, `style` | the shared components, and the updates of the document |
//!
//! | Command | Effect |
//! |---|---|
//! | `.ci/javascript` | checks the format, the lints and the types |
//! | `tests/browser/node_modules/.bin/biome check --write` | formats the scripts |
//! | `tests/browser/run [WORD…]` | runs the tests in Chromium against `target/debug/quorate`; one needs nginx |
//! | `docs/images/screenshot target/debug/quorate` | takes the picture for the README again |

use axum::response::{IntoResponse, Redirect, Response};
use http::{
    HeaderName, HeaderValue, Method,
    header::{CACHE_CONTROL, CONTENT_SECURITY_POLICY, CONTENT_TYPE, REFERRER_POLICY, X_CONTENT_TYPE_OPTIONS},
};
use quorate_gateway::Requirement;

use super::{Endpoint, exempt};

/// The address of the first page.
const ROOT: &str = "/ui/";

/// Allows only files and requests of this member, and no inline code. No page may embed the interface.
const POLICY: &str = "default-src 'none'; script-src 'self'; worker-src 'self'; style-src 'self'; img-src 'self'; \
                      connect-src 'self'; base-uri 'none'; form-action 'none'; frame-ancestors 'none'";

/// The page for logins at OpenID Connect providers, which shows no data of the cluster.
const PROVIDER_PAGE: &str = "provider.html";

/// Also allows requests to providers.
const PROVIDER_POLICY: &str = "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; \
                               connect-src https:; base-uri 'none'; form-action 'none'; frame-ancestors 'none'";

const HTML: &str = "text/html; charset=utf-8";
const CSS: &str = "text/css; charset=utf-8";
const JAVASCRIPT: &str = "text/javascript; charset=utf-8";

/// The files with their content types.
macro_rules! files {
    ($($name:literal $kind:expr;)*) => {
        [$(($name, $kind, include_str!(concat!("../../ui/", $name))),)*]
    };
}

const FILES: &[(&str, &str, &str)] = &files! {
    "index.html" HTML;
    "icon.svg" "image/svg+xml";
    "actions/access.js" JAVASCRIPT;
    "actions/conflicts.js" JAVASCRIPT;
    "actions/instances.js" JAVASCRIPT;
    "actions/keys.js" JAVASCRIPT;
    "actions/overrides.js" JAVASCRIPT;
    "actions/quotas.js" JAVASCRIPT;
    "api.js" JAVASCRIPT;
    "catalog/catalog.js" JAVASCRIPT;
    "catalog/client.js" JAVASCRIPT;
    "catalog/stream.js" JAVASCRIPT;
    "catalog/worker.js" JAVASCRIPT;
    "data/access.js" JAVASCRIPT;
    "data/cluster.js" JAVASCRIPT;
    "data/health.js" JAVASCRIPT;
    "data/resources.js" JAVASCRIPT;
    "data/services.js" JAVASCRIPT;
    "data/timeline.js" JAVASCRIPT;
    "data/values.js" JAVASCRIPT;
    "main.js" JAVASCRIPT;
    "pages/access.js" JAVASCRIPT;
    "pages/callers.js" JAVASCRIPT;
    "pages/chart.js" JAVASCRIPT;
    "pages/graph.js" JAVASCRIPT;
    "pages/hosts.js" JAVASCRIPT;
    "pages/key.js" JAVASCRIPT;
    "pages/keys.js" JAVASCRIPT;
    "pages/login.js" JAVASCRIPT;
    "pages/members.js" JAVASCRIPT;
    "pages/overrides.js" JAVASCRIPT;
    "pages/overview.js" JAVASCRIPT;
    "pages/search.js" JAVASCRIPT;
    "pages/service.js" JAVASCRIPT;
    "pages/services.js" JAVASCRIPT;
    "pages/timeline.js" JAVASCRIPT;
    "pages/usage.js" JAVASCRIPT;
    "provider.html" HTML;
    "provider.js" JAVASCRIPT;
    "style/components.css" CSS;
    "style/forms.css" CSS;
    "style/layout.css" CSS;
    "style/tables.css" CSS;
    "style/timeline.css" CSS;
    "view/components.js" JAVASCRIPT;
    "view/dialog.js" JAVASCRIPT;
    "view/difference.js" JAVASCRIPT;
    "view/dom.js" JAVASCRIPT;
    "view/events.js" JAVASCRIPT;
    "view/format.js" JAVASCRIPT;
    "view/instances.js" JAVASCRIPT;
    "view/layers.js" JAVASCRIPT;
    "view/route.js" JAVASCRIPT;
    "view/shell.js" JAVASCRIPT;
    "view/table.js" JAVASCRIPT;
};

pub(super) fn endpoints() -> impl Iterator<Item = Endpoint> {
    let operation = exempt("Files.WebInterface", Requirement::Nothing);
    // Relative, so that it works behind a proxy that serves the member under a path.
    let to_root = async |_| Ok(Redirect::temporary(ROOT.trim_start_matches('/')).into_response());
    let redirects = ["/", "/ui"].map(|path| Endpoint::new(&[Method::GET], path, operation, to_root));
    let files = FILES.iter().map(move |&(name, kind, content)| {
        let name = if name == "index.html" { "" } else { name };
        let policy = if name == PROVIDER_PAGE { PROVIDER_POLICY } else { POLICY };
        let handler = move |_| async move { Ok(file(kind, policy, content)) };
        Endpoint::new(&[Method::GET], format!("{ROOT}{name}"), operation, handler)
    });
    redirects.into_iter().chain(files)
}

fn file(kind: &'static str, policy: &'static str, content: &'static str) -> Response {
    let header = |name: HeaderName, value| (name, HeaderValue::from_static(value));
    let headers = [
        header(CONTENT_TYPE, kind),
        // The files belong to the version of the member, and are short.
        header(CACHE_CONTROL, "no-cache"),
        header(CONTENT_SECURITY_POLICY, policy),
        header(X_CONTENT_TYPE_OPTIONS, "nosniff"),
        header(REFERRER_POLICY, "no-referrer"),
    ];
    (headers, content).into_response()
}
