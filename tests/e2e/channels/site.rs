//! A test queue manager with the name, TLS certificate, tokens and secrets that channels need.

use std::ops::Deref;
use std::process::Command;

use serde_json::{Value, json};
use ureq::middleware::MiddlewareNext;
use ureq::{SendBody, http};

use crate::auth::{certificate, run, token, trusting};
use crate::host::{Dirs, Host};
use crate::wait::until;

/// A named queue manager, which dereferences to its running host. Requests carry the
/// administrator's token unless they set another.
pub struct Site {
    host: Option<Host>,
    pub home: Dirs,
    pub name: String,
    pub admin: String,
    /// The listen address, which stays the same across restarts.
    listen: String,
}

impl Deref for Site {
    type Target = Host;

    fn deref(&self) -> &Host {
        self.host.as_ref().expect("the site runs")
    }
}

impl Site {
    /// Creates the site's files without starting a host.
    pub fn new(name: &str) -> Self {
        let home = Dirs::new();
        certificate(home.path(), "tls");
        std::fs::create_dir(home.path().join("secrets")).unwrap();
        Self {
            host: None,
            admin: token(&home, &["admin", "--role", "admin"]),
            home,
            name: name.to_owned(),
            listen: "127.0.0.1:0".to_owned(),
        }
    }

    pub fn start(name: &str) -> Self {
        let mut site = Self::new(name);
        site.restart(&[]);
        site
    }

    /// Kills the host if it is running, and starts a new one with the additional `flags`.
    pub fn restart(&mut self, flags: &[&str]) {
        self.kill();
        until("the site's port to be free", || {
            let mut command = Command::new(env!("CARGO_BIN_EXE_oncue"));
            command
                .args(["serve", "--name", &self.name, "--listen", &self.listen])
                .args(["--data-dir", "data", "--plugins-dir", "plugins"])
                .args(["--tls-cert", "tls.pem", "--tls-key", "tls.key"])
                .args(["--secrets-dir", "secrets"])
                .args(flags)
                .current_dir(self.home.path());
            match Host::of(command) {
                Ok(host) => self.adopt(host),
                Err(log) => assert!(log.contains("[address-in-use]"), "no start:\n{log}"),
            }
            self.host.is_some()
        });
    }

    /// Takes ownership of a host that the caller started on the site's files.
    pub fn adopt(&mut self, mut host: Host) {
        let bearer = http::HeaderValue::try_from(format!("Bearer {}", self.admin)).unwrap();
        let sign = move |mut request: http::Request<SendBody<'_>>, next: MiddlewareNext<'_>| {
            let header = request.headers_mut().entry("authorization");
            header.or_insert(bearer.clone());
            next.handle(request)
        };
        host.agent = ureq::Agent::config_builder()
            .http_status_as_error(false)
            .timeout_global(host.agent.config().timeouts().global)
            .tls_config(trusting(self.ca_file().as_ref()))
            .middleware(sign)
            .build()
            .into();
        self.listen = host.url.replace("https://", "");
        self.host = Some(host);
    }

    pub fn kill(&mut self) {
        self.host = None;
    }

    pub fn ca_file(&self) -> String {
        self.home.path().join("tls.pem").display().to_string()
    }

    /// Creates a token, passing `rights` to `token create`. The default role is that of an
    /// application.
    pub fn token_for(&self, name: &str, rights: &[&str]) -> String {
        let mut arguments = [&[name], rights].concat();
        if !rights.contains(&"--role") {
            arguments.extend(["--role", "application"]);
        }
        token(&self.home, &arguments)
    }

    pub fn set_secret(&self, name: &str, value: &str) {
        let partial = self.home.path().join("secret.partial");
        std::fs::write(&partial, format!("{value}\n")).unwrap();
        std::fs::rename(partial, self.home.path().join("secrets").join(name)).unwrap();
    }

    /// Defines a channel to `other`, with a token that may transfer to all of its queues.
    pub fn connect(&self, other: &Self) {
        self.connect_with(other, &other.url, &["--transfer", "*"]);
    }

    /// Defines a channel to `other` at `url`, with a token that has the given `rights`.
    pub fn connect_with(&self, other: &Self, url: &str, rights: &[&str]) {
        self.set_secret(&other.name, &other.token_for(&self.name, rights));
        let attributes = json!({
            "url": [url], "token-secret": other.name, "ca-file": other.ca_file(),
            "retry-delay": "50ms",
        });
        let path = format!("/v1/channels/{}", other.name);
        self.send_json("PUT", &path, &attributes).expect(201);
    }

    pub fn channel(&self, name: &str) -> Value {
        self.get(&format!("/v1/channels/{name}")).expect(200).json()
    }

    pub fn wait_for_channel(&self, name: &str, state: &str) -> Value {
        let mut view = Value::Null;
        until(&format!("channel {name} to be {state}"), || {
            view = self.channel(name);
            view["state"] == state
        });
        view
    }

    /// Runs an `oncue` command as the administrator in the site's folder. `line` is split at
    /// spaces.
    pub fn oncue(&self, line: &str) -> (i32, String, String) {
        let environment = [
            ("ONCUE_URL", &*format!("https://{}", self.listen)),
            ("ONCUE_TOKEN", &self.admin),
            ("ONCUE_CA_FILE", "tls.pem"),
        ];
        run(
            &self.home,
            &line.split(' ').collect::<Vec<_>>(),
            &environment,
        )
    }

    /// Runs a command, and asserts that it exits with `code` and prints `wanted`.
    #[track_caller]
    pub fn says(&self, line: &str, code: i32, wanted: &str) {
        let (ended, out, talk) = self.oncue(line);
        let text = out + &talk;
        assert!(
            ended == code && text.contains(wanted),
            "{line}: {ended} {text}"
        );
    }
}
