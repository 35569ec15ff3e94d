//! Parses the connection string of a store. Each parameter has the same meaning as in libpq, or is
//! refused with a reason. The client is given one server at a time, so that an unresponsive server
//! does not use up the timeout of the next.

mod environment;
mod syntax;

use std::fs::File;
use std::io;
use std::net::IpAddr;
use std::path::PathBuf;
use std::time::Duration;

use oncue_core::text::read_text;
use tokio_postgres::Config;
use tokio_postgres::config::{ChannelBinding, Host, LoadBalanceHosts};

pub(crate) use self::syntax::Parameters;
use crate::tls::{Mode, TlsSettings};

const FORM: &str = "write postgres://USER:PASSWORD@HOST:PORT/DATABASE. Special characters in a \
    password can cause this error, so percent-encode the characters @ / ? % as %40 %2F %3F %25";

/// The longest identifier that PostgreSQL does not truncate, in bytes.
const NAME_BYTES_MAX: usize = 63;

/// The maximum size of a password, certificate or key file that the URL names, in bytes.
pub(crate) const FILE_BYTES_MAX: u64 = 4 * 1024 * 1024;

/// The libpq parameters that are accepted but ignored. They tune features that are never used, or
/// set limits that are never reached. Text is always sent as UTF-8.
const WITHOUT_EFFECT: [&str; 6] = [
    "client_encoding",
    "gssdelegation",
    "gsslib",
    "krbsrvname",
    "max_protocol_version",
    "sslcompression",
];

/// The libpq parameters that are not supported, each with the reason or an alternative.
const UNSUPPORTED: [(&str, &str); 13] = [
    ("oauth_client_id", "use a password or a client certificate"),
    (
        "oauth_client_secret",
        "use a password or a client certificate",
    ),
    ("oauth_issuer", "use a password or a client certificate"),
    ("oauth_scope", "use a password or a client certificate"),
    (
        "passfile",
        "set password_file to a file that contains only the password",
    ),
    (
        "requirepeer",
        "restrict access to the socket with its directory's permissions instead",
    ),
    ("scram_client_key", "use a password instead"),
    ("scram_server_key", "use a password instead"),
    ("service", "put the service's parameters in the URL"),
    ("sslcrl", "revocation lists are not checked"),
    ("sslcrldir", "revocation lists are not checked"),
    ("sslkeylogfile", "TLS session keys are never logged"),
    ("sslpassword", "set sslkey to an unencrypted key"),
];

/// The libpq parameters that this client does not implement, each with the values that it accepts
/// anyway. These values match what the client always does.
const RESTRICTED: [(&str, &[&str]); 4] = [
    ("gssencmode", &["disable", "prefer"]),
    ("min_protocol_version", &["3.0"]),
    ("replication", &["false", "off", "no", "0"]),
    ("target_session_attrs", &["any", "read-write", "primary"]),
];

pub(crate) struct Server {
    /// The server's host and port, as shown in errors and logs.
    pub(crate) name: String,
    pub(crate) config: Config,
}

pub(crate) struct Address {
    pub(crate) servers: Vec<Server>,
    pub(crate) schema: String,
    /// Whether the connection string tries to select a schema with `search_path` instead of the
    /// `schema` parameter.
    pub(crate) relies_on_search_path: bool,
    /// A security parameter or `schema` that the connection string repeats with a different value.
    /// Released versions use the last value, so this is a warning and not an error.
    pub(crate) overridden: Option<&'static str>,
    pub(crate) tls: TlsSettings,
    pub(crate) password_file: Option<PathBuf>,
    pub(crate) shown: String,
}

/// A problem with a connection string. The text is a phrase without a subject, which the caller
/// prefixes with the connection string's name.
#[derive(Debug, thiserror::Error)]
#[error("the store's URL {0}")]
pub(crate) struct InvalidUrl(pub(crate) String);

pub(crate) fn invalid(what: impl std::fmt::Display) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidInput, InvalidUrl(what.to_string()))
}

impl Address {
    pub(crate) fn parse(text: &str) -> io::Result<Self> {
        Self::parse_in(text, |name| std::env::var(name).ok())
    }

    /// Parses a connection string without taking defaults from environment variables or the home
    /// directory.
    ///
    /// Use this for the application databases that handlers query. Credentials in the environment
    /// are meant only for the database that stores the queues.
    pub(crate) fn parse_isolated(text: &str) -> io::Result<Self> {
        let text = text.trim();
        let mut parameters = Parameters::parse(text)?;
        if let Some(key) = parameters.overridden {
            return Err(invalid(format!(
                "sets {key} more than once, with different values; keep only one"
            )));
        }
        parameters.apply_tls_aliases();
        for (key, fix) in [
            ("password_file", "put the password in a secret"),
            ("passfile", "put the password in a secret"),
            ("schema", "set the user's search_path"),
        ] {
            if parameters.take(key).is_some() {
                return Err(invalid(format!(
                    "has the parameter {key}, which is not supported; {fix}"
                )));
            }
        }
        Self::of_parameters(text, parameters, None)
    }

    /// Parses a connection string, using `variable` to read environment variables.
    fn parse_in(text: &str, variable: impl Fn(&str) -> Option<String>) -> io::Result<Self> {
        let text = text.trim();
        let mut parameters = Parameters::parse(text)?;
        let applied = environment::apply(&mut parameters, &variable);
        // Like libpq, fall back to the user's passwd entry, because a service often has no HOME.
        let home = variable("HOME").filter(|home| !home.is_empty());
        let home = home.map(PathBuf::from).or_else(std::env::home_dir);
        let address = Self::of_parameters(text, parameters, home)
            .map_err(|error| environment::name_in(error, &applied))?;
        environment::refuse_unsupported(&address, &variable)?;
        Ok(address)
    }

    fn of_parameters(
        text: &str,
        mut parameters: Parameters,
        home: Option<PathBuf>,
    ) -> io::Result<Self> {
        take_unused(&mut parameters)?;
        let tls = TlsSettings::take(&mut parameters, home)?;
        let common = take_config(&mut parameters)?;
        let schema = parameters.take_even_if_empty("schema");
        let mut address = Self {
            servers: take_servers(&mut parameters, &common, &tls)?,
            relies_on_search_path: schema.is_none()
                && common.get_options().is_some_and(sets_other_search_path),
            schema: schema.map_or_else(|| Ok("oncue".to_owned()), schema_name)?,
            overridden: parameters.overridden,
            tls,
            password_file: parameters.take("password_file").map(PathBuf::from),
            shown: String::new(),
        };
        match parameters.first_left() {
            // Do not quote the parameter's name, because it may be part of a password.
            Some(_) if syntax::has_at_sign_in_query(text) => Err(syntax::misplaced_at_sign()),
            Some(key) => Err(invalid(format!(
                "has the unknown parameter {key:?}; remove it or correct its name"
            ))),
            None => {
                address.shown = address.show();
                Ok(address)
            }
        }
    }

    fn show(&self) -> String {
        let names: Vec<_> = self
            .servers
            .iter()
            .map(|it| it.name.replace('/', "%2F"))
            .collect();
        let config = &self.servers[0].config;
        let user = config
            .get_user()
            .map(|user| format!("{user}@"))
            .unwrap_or_default();
        let database = config.get_dbname().unwrap_or_default();
        let schema = match self.schema.as_str() {
            "oncue" => String::new(),
            other => format!("?schema={other}"),
        };
        format!("postgres://{user}{}/{database}{schema}", names.join(","))
    }

    /// Returns the configuration for a new connection to `server`. The password file is read each
    /// time, so that the password can be rotated.
    pub(crate) fn config(&self, server: &Server) -> io::Result<Config> {
        let mut config = server.config.clone();
        if let Some(path) = &self.password_file {
            let text = File::open(path)
                .and_then(|file| read_text(file, FILE_BYTES_MAX))
                .map_err(|error| {
                    invalid(format!(
                        "names password_file \"{path}\", which cannot be read: {error}",
                        path = path.display()
                    ))
                })?;
            config.password(text.trim());
        } else if let (None, Ok(password)) = (config.get_password(), std::env::var("PGPASSWORD")) {
            config.password(password);
        }
        Ok(config)
    }
}

/// Removes the connection string parameters that have no effect in this client. Fails if a
/// parameter requests an unsupported feature.
fn take_unused(parameters: &mut Parameters) -> io::Result<()> {
    for key in WITHOUT_EFFECT {
        parameters.take(key);
    }
    for (key, fix) in UNSUPPORTED {
        if parameters.take(key).is_some() {
            return Err(invalid(format!(
                "has the parameter {key}, which is not supported; {fix}"
            )));
        }
    }
    for (key, values) in RESTRICTED {
        let choices: Vec<_> = values.iter().map(|value| (*value, ())).collect();
        parameters.choose(key, &choices)?;
    }
    Ok(())
}

/// Builds a `Config` from the connection string's general parameters, such as `user` and `dbname`,
/// and removes them from `parameters`. The result has no host or port yet.
fn take_config(parameters: &mut Parameters) -> io::Result<Config> {
    let mut config = Config::new();
    if let Some(user) = parameters.take("user") {
        config.user(user);
    }
    if let Some(password) = parameters.take_bytes("password") {
        config.password(password);
    }
    if let Some(database) = parameters.take("dbname") {
        config.dbname(database);
    }
    if let Some(options) = parameters.take("options") {
        config.options(options);
    }
    let fallback = parameters.take("fallback_application_name");
    let name = parameters.take("application_name").or(fallback);
    config.application_name(name.as_deref().unwrap_or("oncue"));
    let bindings = [
        ("disable", ChannelBinding::Disable),
        ("prefer", ChannelBinding::Prefer),
        ("require", ChannelBinding::Require),
    ];
    if let Some(binding) = parameters.choose("channel_binding", &bindings)? {
        config.channel_binding(binding);
    }
    let orders = [
        ("disable", LoadBalanceHosts::Disable),
        ("random", LoadBalanceHosts::Random),
    ];
    if let Some(order) = parameters.choose("load_balance_hosts", &orders)? {
        config.load_balance_hosts(order);
    }
    take_timeouts(parameters, &mut config)?;
    Ok(config)
}

fn take_timeouts(parameters: &mut Parameters, config: &mut Config) -> io::Result<()> {
    let seconds = |number: u32| Duration::from_secs(number.into());
    if let Some(timeout) = parameters.positive("connect_timeout")? {
        config.connect_timeout(seconds(timeout));
    }
    if let Some(milliseconds) = parameters.positive("tcp_user_timeout")? {
        config.tcp_user_timeout(Duration::from_millis(milliseconds.into()));
    }
    parameters.default_to("keepalives", "1".to_owned());
    config.keepalives(parameters.positive("keepalives")?.is_some());
    if let Some(idle) = parameters.positive("keepalives_idle")? {
        config.keepalives_idle(seconds(idle));
    }
    if let Some(interval) = parameters.positive("keepalives_interval")? {
        config.keepalives_interval(seconds(interval));
    }
    // libpq does not know the second name, but existing connection strings may use it.
    let count = parameters.positive("keepalives_count")?;
    if let Some(count) = count.or(parameters.positive("keepalives_retries")?) {
        config.keepalives_retries(count);
    }
    Ok(())
}

/// Removes the `host`, `hostaddr` and `port` parameters, and returns the servers that they list.
/// Each is a comma-separated list, and entries at the same index describe the same server.
fn take_servers(
    parameters: &mut Parameters,
    common: &Config,
    tls: &TlsSettings,
) -> io::Result<Vec<Server>> {
    let lists = ["host", "hostaddr", "port"].map(|key| parameters.take(key));
    let [hosts, addresses, ports] = lists
        .each_ref()
        .map(|list| Vec::from_iter(list.iter().flat_map(|list| list.split(','))));
    let count = hosts.len().max(addresses.len()).max(1);
    let fits = |list: &[&str]| list.is_empty() || list.len() == count;
    let all_fit = fits(&hosts) && fits(&addresses) && (fits(&ports) || ports.len() == 1);
    if !all_fit {
        return Err(invalid(
            "has host, hostaddr and port lists of different lengths; give host and hostaddr the \
             same number of entries, and give one port, or one for each host",
        ));
    }
    let servers = (0..count).map(|index| {
        let [host, address] = [&hosts, &addresses].map(|list| list.get(index).unwrap_or(&""));
        let port = ports.get(index).or(ports.first()).unwrap_or(&"");
        server([*host, *address, *port], common.clone(), tls)
    });
    servers.collect()
}

fn server(
    [host, address, port]: [&str; 3],
    mut config: Config,
    tls: &TlsSettings,
) -> io::Result<Server> {
    let port = match port.trim() {
        "" => Some(5432),
        port => port.parse::<u16>().ok().filter(|port| *port > 0),
    };
    let port =
        port.ok_or_else(|| invalid(format!("has a port outside the range 1 to 65535; {FORM}")))?;
    let mut host = host;
    if !address.is_empty() {
        let parsed = address.parse::<IpAddr>();
        config.hostaddr(parsed.map_err(|_| invalid("has a hostaddr that is not an IP address"))?);
        if host.is_empty() || host.starts_with('/') {
            if tls.mode == Mode::VerifyFull {
                return Err(invalid(
                    "sets hostaddr without a host name, but sslmode=verify-full needs a host name \
                     to check the certificate; set host as well",
                ));
            }
            host = address;
        }
    }
    if host.is_empty() {
        return Err(invalid(format!(
            "has a missing or empty host; name a host, or give the directory of a Unix socket as \
             host=/PATH; {FORM}"
        )));
    }
    if host.starts_with('@') {
        return Err(invalid(
            "names an abstract socket (a host that starts with @), which is not \
             supported; use a host name or the directory of a Unix socket",
        ));
    }
    config.host(host).port(port);
    let is_socket = matches!(config.get_hosts(), [Host::Unix(_)]);
    tls.configure(&mut config, is_socket)?;
    let name = match host.contains(':') && !is_socket {
        true => format!("[{host}]:{port}"),
        false => format!("{host}:{port}"),
    };
    Ok(Server { name, config })
}

/// Returns whether the server `options` set `search_path` to anything but the default schema.
fn sets_other_search_path(options: &str) -> bool {
    // The server ignores case in a setting's name, and reads a hyphen as an underscore.
    let options = options.to_ascii_lowercase().replace('-', "_");
    options
        .split_whitespace()
        .filter_map(|option| option.split_once("search_path="))
        .any(|(_, path)| path != "oncue")
}

fn schema_name(name: String) -> io::Result<String> {
    let is_plain = |byte: u8| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'_');
    match (1..=NAME_BYTES_MAX).contains(&name.len())
        && name.bytes().all(is_plain)
        && !name.starts_with("pg_")
    {
        true => Ok(name),
        false => Err(invalid(format!(
            "has the invalid schema {name:?}; use up to {NAME_BYTES_MAX} characters (a-z, 0-9 \
             and _), and do not start the name with pg_"
        ))),
    }
}

#[cfg(test)]
mod tests;
