//! The console's static files, which are part of the binary.

use crate::runtime::SiteResponse;

const NOT_FOUND: &str =
    "no such page; there are / (the console), /metrics, /health, /ready and /status\n";

macro_rules! files {
    ($($name:literal,)*) => { [$(($name, include_str!(concat!("../assets/", $name)))),*] };
}

static FILES: [(&str, &str); 22] = files![
    "index.html",
    "console.css",
    "icon.svg",
    "app.js",
    "api.js",
    "charts.js",
    "difference.js",
    "dom.js",
    "export.js",
    "format.js",
    "forms.js",
    "location.js",
    "tables.js",
    "pages/access.js",
    "pages/groups.js",
    "pages/latency.js",
    "pages/mirrors.js",
    "pages/nodes.js",
    "pages/overview.js",
    "pages/records.js",
    "pages/schemas.js",
    "pages/topics.js",
];

pub(super) fn answer(path: &str) -> SiteResponse {
    let name = if path == "/" { Some("index.html") } else { path.strip_prefix("/assets/") };
    let (status, (name, text)) =
        FILES.iter().find(|it| Some(it.0) == name).map_or((404, ("", NOT_FOUND)), |it| (200, *it));
    let content_type = match name.rsplit('.').next() {
        Some("html") => "text/html; charset=utf-8",
        Some("css") => "text/css; charset=utf-8",
        Some("js") => "text/javascript; charset=utf-8",
        Some("svg") => "image/svg+xml",
        _ => "text/plain; charset=utf-8",
    };
    SiteResponse { status, content_type, body: text.into(), login: None }
}
