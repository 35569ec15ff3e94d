//! Decides which HTTP proxy, if any, a handler's request goes through.
//!
//! The standard proxy variables are read only if the operator asks for that. Many machines set them
//! for other programs, and a handler's requests must not change their route because of them.

use std::net::IpAddr;

use http::Uri;
use hyper_util::client::proxy::matcher::{Intercept, Matcher};

use super::NetworkError;

/// The value of the `handler-proxy` setting that means that the proxy is read from standard
/// environment variables such as `HTTPS_PROXY`.
const FROM_ENVIRONMENT: &str = "env";

/// The proxies for HTTP and HTTPS, and the hosts that bypass them.
#[derive(Default)]
pub(crate) struct Proxies {
    matcher: Option<Matcher>,
    /// The no-proxy entries that apply to one port, which the library does not support. Each
    /// matcher intercepts every host except those of its entry.
    by_port: Vec<(u16, Matcher)>,
}

impl Proxies {
    pub(super) fn new(
        setting: Option<&str>,
        no_proxy: &str,
        variable: impl Fn(&str) -> Option<String>,
    ) -> Result<Self, NetworkError> {
        let either_case = |name: &str| {
            let set = |name: &str| variable(name).filter(|value| !value.is_empty());
            set(&name.to_ascii_lowercase()).or_else(|| set(name))
        };
        let (mut builder, mut direct) = (Matcher::builder(), no_proxy.to_owned());
        match setting {
            None => return Ok(Self::default()),
            Some(FROM_ENVIRONMENT) => {
                let url = |name: &'static str| {
                    let mut names = [name, "ALL_PROXY"].into_iter();
                    let found = names.find_map(|name| Some(checked(name, either_case(name)?)));
                    found.transpose()
                };
                let (http, https) = (url("HTTP_PROXY")?, url("HTTPS_PROXY")?);
                if http.is_none() && https.is_none() {
                    return Err(NetworkError::NoProxyVariable);
                }
                builder = builder.http(http.unwrap_or_default());
                builder = builder.https(https.unwrap_or_default());
                direct = format!("{direct},{}", either_case("NO_PROXY").unwrap_or_default());
            }
            // Without a scheme, a misspelt keyword would pass for a host name.
            Some(url) if !url.contains("://") => {
                return Err(NetworkError::ProxyUrl("handler-proxy"));
            }
            Some(url) => builder = builder.all(checked("handler-proxy", url.to_owned())?),
        }
        let (mut any_port, mut by_port) = (Vec::new(), Vec::new());
        let entries = direct.split(',').flat_map(str::split_whitespace);
        for entry in entries {
            match parse_entry(entry) {
                Some((rule, None)) => any_port.push(rule),
                Some((rule, Some(port))) => {
                    let others = Matcher::builder().all("http://unused.invalid");
                    by_port.push((port, others.no(rule).build()));
                }
                None => warn_ignored(entry),
            }
        }
        let matcher = Some(builder.no(any_port.join(",")).build());
        Ok(Self { matcher, by_port })
    }

    /// Returns the proxy to use for `uri`, or `None` to connect directly.
    ///
    /// Loopback addresses are never proxied. A proxy would connect to its own machine instead of
    /// this one, and the handler has no permission for that machine.
    pub(crate) fn for_request(&self, uri: &Uri) -> Option<Intercept> {
        let matcher = self.matcher.as_ref()?;
        let (scheme, name) = (uri.scheme_str()?, uri.host()?);
        let default_port = if scheme == "https" { 443 } else { 80 };
        let port = uri.port_u16().unwrap_or(default_port);
        // A trailing dot does not change which server a name means, but the matcher compares it.
        if let Some(relative) = name.strip_suffix('.') {
            let relative = relative.trim_end_matches('.');
            if let Ok(uri) = format!("{scheme}://{relative}:{port}/").parse::<Uri>() {
                return self.for_request(&uri);
            }
        }
        let host = name.trim_matches(['[', ']']);
        let is_local = host.eq_ignore_ascii_case("localhost")
            || host.parse::<IpAddr>().is_ok_and(|ip| ip.is_loopback());
        let mut entries = self.by_port.iter().filter(|(listed, _)| *listed == port);
        let is_listed = entries.any(|(_, others)| others.intercept(uri).is_none());
        matcher.intercept(uri).filter(|_| !is_local && !is_listed)
    }
}

/// Parses one entry of the no-proxy list (the hosts that are reached directly) into a rule and an
/// optional port. Returns `None` if the entry can never match.
fn parse_entry(entry: &str) -> Option<(String, Option<u16>)> {
    // This comes first, because the last group of an IPv6 address can look like a port.
    if let Some(rule) = bypass_rule(entry) {
        return Some((rule, None));
    }
    let (host, port) = entry.rsplit_once(':')?;
    Some((bypass_rule(host)?, Some(port.parse().ok()?)))
}

/// Translates a domain, an address or a network into the syntax of the library that selects the
/// proxy. Returns `None` for anything else.
fn bypass_rule(host: &str) -> Option<String> {
    if host == "*" {
        // The matcher applies `*` only to names.
        return Some("*,0.0.0.0/0,::/0".to_owned());
    }
    let host = host.trim_end_matches('.');
    let is_number = |text: &str| text.bytes().all(|it| it.is_ascii_digit());
    if let Some((address, prefix)) = host.split_once('/') {
        let address = address.parse::<IpAddr>().ok()?;
        let bits = if address.is_ipv4() { 32 } else { 128 };
        let prefix = prefix.parse::<u8>().ok().filter(|it| *it <= bits)?;
        return Some(format!("{address}/{prefix}"));
    }
    if let Ok(address) = host.trim_matches(['[', ']']).parse::<IpAddr>() {
        return Some(address.to_string());
    }
    // The matcher knows `.example.com`, but not the equally common `*.example.com`.
    let domain = host.strip_prefix("*.").or_else(|| host.strip_prefix('.'));
    let domain = domain.unwrap_or(host);
    let is_allowed = |it: char| it.is_ascii_alphanumeric() || matches!(it, '-' | '_');
    let is_label = |label: &str| !label.is_empty() && label.chars().all(is_allowed);
    // A partial address such as `192.168.` is not a domain.
    let is_domain = domain.split('.').all(is_label) && !domain.split('.').all(is_number);
    is_domain.then(|| domain.to_owned())
}

fn warn_ignored(entry: &str) {
    // A URL that was listed by mistake may contain a password.
    let entry = entry.rsplit_once('@').map_or(entry, |(_, host)| host);
    tracing::warn!(%entry,
        "ignoring an entry of handler-no-proxy or NO_PROXY that can never match; write a domain, \
         an IP address or a network such as 10.0.0.0/8, and separate entries with commas");
}

/// Validates a proxy's URL. This is needed because the library that selects the proxy would ignore
/// an invalid URL, and requests would then bypass the proxy.
fn checked(source: &'static str, url: String) -> Result<String, NetworkError> {
    let any = Uri::from_static("http://example.invalid/");
    let proxy = Matcher::builder().all(&url).build().intercept(&any);
    let has_path = |uri: Uri| uri.path_and_query().is_some_and(|it| it.as_str().len() > 1);
    let is_usable = |uri: &Uri| {
        let (host, authority) = (uri.host().unwrap_or_default(), uri.authority());
        matches!(uri.scheme_str(), Some("http" | "https"))
            && !host.is_empty()
            && authority.is_some_and(|it| !it.as_str().contains('@'))
            && authority.is_some_and(|it| it.port_u16().is_some() || it.as_str() == host)
    };
    match proxy {
        Some(proxy) if is_usable(proxy.uri()) && !url.parse::<Uri>().is_ok_and(has_path) => Ok(url),
        _ => Err(NetworkError::ProxyUrl(source)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn variable(name: &str) -> Option<String> {
        match name {
            "https_proxy" => Some("secure.test:3128".to_owned()),
            "NO_PROXY" => Some("10.0.0.0/8".to_owned()),
            _ => None,
        }
    }

    fn route(setting: Option<&str>, url: &'static str) -> Option<String> {
        let proxies = Proxies::new(setting, "*.corp.test", variable).expect("valid settings");
        let proxy = proxies.for_request(&Uri::from_static(url))?;
        proxy.uri().host().map(str::to_owned)
    }

    #[test]
    fn proxy_variables_apply_only_on_request() {
        assert_eq!(route(None, "https://a.test/"), None);
        let from_environment = |url| route(Some("env"), url);
        assert_eq!(
            from_environment("https://a.test/").expect("a proxy"),
            "secure.test"
        );
        assert_eq!(from_environment("http://a.test/"), None);
        assert_eq!(from_environment("https://10.1.2.3/"), None);
        assert!(Proxies::new(Some("env"), "", |_| None).is_err());
    }

    #[test]
    fn loopback_and_listed_hosts_bypass_the_proxy() {
        let named = |url| route(Some("http://u:p@proxy.test:3128"), url);
        assert_eq!(named("http://a.test/").expect("a proxy"), "proxy.test");
        for url in ["http://a.corp.test/", "http://localhost/", "https://[::1]/"] {
            assert_eq!(named(url), None, "{url}");
        }
    }

    #[test]
    fn a_wildcard_covers_addresses_and_trailing_dots_are_ignored() {
        for (list, url, is_direct) in [
            ("a.test, *", "http://192.0.2.1/", true),
            ("*", "https://[2001:db8::1]/", true),
            ("*", "http://b.test/", true),
            ("a.test.", "http://a.test/", true),
            ("*.a.test", "https://b.a.test.:8443/x", true),
            ("a.test.", "http://b.test./", false),
            (".", "http://b.test./", false),
        ] {
            let proxies = Proxies::new(Some("http://proxy.test"), list, variable).expect(list);
            let proxy = proxies.for_request(&Uri::from_static(url));
            assert_eq!(proxy.is_none(), is_direct, "{list}: {url}");
        }
    }

    #[test]
    fn entries_may_have_ports_and_be_separated_by_spaces() {
        for (list, url, is_direct) in [
            ("a.test b.test", "http://b.test/", true),
            ("a.test:80", "http://b.a.test/", true),
            ("a.test:80", "https://a.test/", false),
            ("a.test:80", "http://b.test/", false),
            ("a.test:443", "https://a.test/", true),
            ("a.test:81", "http://a.test.:81/", true),
            ("a.test:80", "http://a.test.:81/", false),
            ("192.0.2.1:81", "http://192.0.2.1:81/", true),
            ("[2001:db8::1]:81", "http://[2001:db8::1]:81/", true),
            ("[2001:db8::1]:81", "http://[2001:db8::1]/", false),
            ("2001:db8::1:81", "http://[2001:db8::1:81]/", true),
            ("10.* 2001:db8::/32", "http://[2001:db8::1]/", true),
        ] {
            let proxies = Proxies::new(Some("http://proxy.test"), list, variable).expect(list);
            let proxy = proxies.for_request(&Uri::from_static(url));
            assert_eq!(proxy.is_none(), is_direct, "{list}: {url}");
        }
    }

    #[test]
    fn entries_that_can_never_match_are_detected() {
        let entries = "a;b 10.0.0.0/33 10.* 192.168. *a.test a.test:http a:65536 http://a.test .";
        for entry in entries.split(' ') {
            assert_eq!(parse_entry(entry), None, "{entry}");
        }
    }

    #[test]
    fn an_invalid_proxy_is_refused_without_showing_its_password() {
        for url in [
            "enviroment",
            "socks5://u:hunter2@p.test:1",
            "http://u:hunter2@p.test:port",
            "http://u:1/hunter2@p.test",
            "http://u:hunter2@x@p.test",
        ] {
            let error = Proxies::new(Some(url), "", variable)
                .map(drop)
                .expect_err(url);
            assert!(!error.to_string().contains("hunter2"));
        }
    }
}
