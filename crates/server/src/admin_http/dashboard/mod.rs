//! The dashboard: a page of fixed files without data, and what it asks for every second.
//!
//! The page is plain HTML, CSS and JavaScript as they stand beside this file. What goes on in the
//! cluster comes from [`activity::document`], as it does for `cstore top`.

use std::net::IpAddr;
use std::sync::Arc;

use bson::Bson;

use super::{Response, header};
use crate::diagnostics::{Diagnostics, activity};

/// Where the page gets its data.
pub(super) const ACTIVITY: &str = "/dashboard/activity";

/// One of the page's files, if it stands at this path.
pub(super) fn file(path: &str) -> Option<Response> {
    const HTML: &str = "text/html; charset=utf-8";
    const SCRIPT: &str = "text/javascript; charset=utf-8";
    let (content_type, body) = match path {
        "/" | "/dashboard" => (HTML, include_str!("page.html")),
        "/dashboard/style.css" => ("text/css; charset=utf-8", include_str!("style.css")),
        "/dashboard/icon.svg" => ("image/svg+xml", include_str!("icon.svg")),
        "/dashboard/page.js" => (SCRIPT, include_str!("page.js")),
        "/dashboard/sections.js" => (SCRIPT, include_str!("sections.js")),
        "/dashboard/chart.js" => (SCRIPT, include_str!("chart.js")),
        "/dashboard/text.js" => (SCRIPT, include_str!("text.js")),
        _ => return None,
    };
    Some(Response {
        status: 200,
        content_type,
        body: body.into(),
    })
}

/// The query of a request for [`ACTIVITY`]; `None` if it is for something else.
pub(super) fn activity_query<'a>(method: &str, path: &'a str) -> Option<&'a str> {
    let (path, query) = path.split_once('?').unwrap_or((path, ""));
    (matches!(method, "GET" | "HEAD") && path == ACTIVITY).then_some(query)
}

/// What goes on in the cluster; with `since=SECOND`, its course after that second.
pub(super) async fn activity(diagnostics: &Arc<Diagnostics>, query: &str) -> Response {
    let mut fields = query.split('&');
    let since = fields.find_map(|field| field.strip_prefix("since="));
    let Ok(since) = since.map_or(Ok(0), str::parse) else {
        return Response::text(400, "since must be a Unix timestamp in seconds\n");
    };
    match activity::document(diagnostics, since).await {
        Ok(document) => Response {
            status: 200,
            content_type: "application/json",
            body: Bson::Document(document)
                .into_relaxed_extjson()
                .to_string()
                .into(),
        },
        Err(failure) => Response::text(503, format!("{}\n", failure.message)),
    }
}

/// Whether a request that came over loopback asked for this machine: by address, as `localhost`, or by
/// the name that the member tells others. Any page on the web can have its own name point here, and its
/// scripts would then read what is shown.
pub(super) fn names_this_machine(request: &[u8], advertised: &str) -> bool {
    let Some(host) = header(request, "host") else {
        return true;
    };
    let name = name_of(&host).to_ascii_lowercase();
    name.parse::<IpAddr>().is_ok()
        || name == "localhost"
        || name.ends_with(".localhost")
        || name == name_of(advertised).to_ascii_lowercase()
}

/// What whoever asked for another machine hears.
pub(super) fn refusal() -> Response {
    Response::text(
        403,
        "host name not allowed; use localhost or an IP address, or set --admin-token-file\n",
    )
}

/// `HOST:PORT` without the port, and without the brackets around an address of version 6.
fn name_of(host: &str) -> &str {
    match host.strip_prefix('[').and_then(|rest| rest.split_once(']')) {
        Some((address, _)) => address,
        None => host.split(':').next().unwrap_or_default(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn over_loopback_only_this_machine_can_be_asked_for() {
        for (host, expected) in [
            ("127.0.0.1:28017", true),
            ("[::1]:28017", true),
            ("LocalHost:28017", true),
            ("db1.example.net", true),
            ("other.example.net:28017", false),
            ("127.0.0.1.example.net", false),
            ("", false),
        ] {
            let request = format!("GET / HTTP/1.1\r\nHOST: {host}\r\n\r\n");
            let named = names_this_machine(request.as_bytes(), "db1.example.net:28017");
            assert_eq!(named, expected, "{host}");
        }
        assert!(names_this_machine(b"GET / HTTP/1.0\r\n\r\n", "h:1"));
    }
}
