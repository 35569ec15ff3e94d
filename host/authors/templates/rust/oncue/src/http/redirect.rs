//! Turns a request into the one that a redirect asks for.

use super::{Request, Response};

/// Name prefixes of the headers that are kept when a redirect leads to another origin. All other
/// headers are dropped, because they may contain credentials.
const PORTABLE: [&str; 5] = [
    "accept",
    "content-",
    "idempotency-key",
    "range",
    "user-agent",
];

/// Returns the target of a response that is a redirect.
pub(super) fn location(response: &Response) -> Option<&str> {
    let is_redirect = matches!(response.status, 301..=303 | 307 | 308);
    response.header("location").filter(|_| is_redirect)
}

/// Points `request` at `location`, and changes its method and body as browsers do.
pub(super) fn follow(request: &mut Request, body: &mut Vec<u8>, status: u16, location: &str) {
    let url = resolve(&request.url, location);
    if !split(&url).0.eq_ignore_ascii_case(split(&request.url).0) {
        let is_portable = |name: &str| PORTABLE.iter().any(|start| name.starts_with(start));
        request.headers.retain(|(name, _)| is_portable(name));
    }
    request.url = url;
    let method = request.method.as_str();
    if (status == 303 && method != "HEAD") || (status < 303 && method == "POST") {
        "GET".clone_into(&mut request.method);
        request.headers.retain(|it| !it.0.starts_with("content-"));
        body.clear();
    }
}

/// Splits a URL into its origin and its path, without the query and the fragment.
fn split(url: &str) -> (&str, &str) {
    let url = url.split(['?', '#']).next().unwrap_or_default();
    let host = url.find("://").map_or(0, |at| at + "://".len());
    url.split_at(url[host..].find('/').map_or(url.len(), |at| host + at))
}

/// Resolves a reference against the URL `base`, as in RFC 3986.
fn resolve(base: &str, reference: &str) -> String {
    let (origin, base_path) = split(base);
    let (path, rest) = reference.split_at(reference.find(['?', '#']).unwrap_or(reference.len()));
    if path.split('/').next().is_some_and(|it| it.contains(':')) {
        return reference.to_owned();
    }
    if path.starts_with("//") {
        let (scheme, _) = origin.split_once("//").unwrap_or_default();
        return format!("{scheme}{reference}");
    }
    match (path, rest.starts_with('?')) {
        ("", true) => return format!("{origin}{base_path}{rest}"),
        ("", false) => return base.to_owned(),
        _ => {}
    }
    let mut segments: Vec<&str> = base_path.split('/').skip(1).collect();
    segments.pop();
    if path.starts_with('/') {
        segments.clear();
    }
    for segment in path.strip_prefix('/').unwrap_or(path).split('/') {
        match segment {
            "." => {}
            ".." => drop(segments.pop()),
            _ => segments.push(segment),
        }
    }
    if matches!(path.rsplit('/').next(), Some("." | "..")) {
        segments.push("");
    }
    format!("{origin}/{}{rest}", segments.join("/"))
}
