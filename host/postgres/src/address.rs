//! The URL of a store. The client reads it, but for the parameters that it does not know, and gets
//! one server at a time, so that a silent one does not use up the time of the next.

use std::error::Error as _;
use std::fs::File;
use std::io;
use std::path::PathBuf;

use oncue_core::text::read_text;
use percent_encoding::percent_decode_str;
use tokio_postgres::Config;
use tokio_postgres::config::Host;

use crate::tls::Trust;

const FORM: &str = "write postgres://USER:PASSWORD@HOST:PORT/DATABASE, with @ / ? % in a password \
                    as %40 %2F %3F %25";

/// The longest name that PostgreSQL keeps whole, in bytes.
const NAME_BYTES_MAX: usize = 63;

/// Of a file that the URL names.
pub(crate) const FILE_BYTES_MAX: u64 = 4 * 1024 * 1024;

pub(crate) struct Server {
    /// Host and port.
    pub(crate) name: String,
    pub(crate) config: Config,
}

pub(crate) struct Address {
    pub(crate) servers: Vec<Server>,
    pub(crate) schema: String,
    pub(crate) trust: Trust,
    password_file: Option<PathBuf>,
    pub(crate) shown: String,
}

pub(crate) fn invalid(what: impl std::fmt::Display) -> io::Error {
    io::Error::new(
        io::ErrorKind::InvalidInput,
        format!("the store's URL {what}"),
    )
}

impl Address {
    pub(crate) fn parse(url: &str) -> io::Result<Self> {
        let url = url.trim();
        let rest = url
            .strip_prefix("postgres://")
            .or_else(|| url.strip_prefix("postgresql://"));
        let rest = rest.ok_or_else(|| invalid(format!("is not one of PostgreSQL; {FORM}")))?;
        let (authority, rest) = rest.split_at(rest.find(['/', '?']).unwrap_or(rest.len()));
        if rest.contains('@') {
            // What stands before it may be a password, so none of it is quoted.
            return Err(invalid(format!("has an @ behind its host; {FORM}")));
        }
        let (login, hosts) = match authority.rsplit_once('@') {
            Some((login, hosts)) => (login.replace('@', "%40") + "@", hosts),
            None => (String::new(), authority),
        };
        let (path, query) = rest.split_once('?').unwrap_or((rest, ""));
        let mut address = Self {
            servers: Vec::new(),
            schema: "oncue".to_owned(),
            trust: Trust::default(),
            password_file: None,
            shown: String::new(),
        };
        let query = address.take_parameters(query)?;
        for host in hosts.split(',') {
            address
                .servers
                .push(server(&format!("postgres://{login}{host}{path}?{query}"))?);
        }
        address.shown = address.show();
        Ok(address)
    }

    /// Answers those that are the client's.
    fn take_parameters(&mut self, query: &str) -> io::Result<String> {
        let mut others = Vec::new();
        for pair in query.split('&').filter(|pair| !pair.is_empty()) {
            let (key, value) = pair.split_once('=').unwrap_or((pair, ""));
            let value = percent_decode_str(value).decode_utf8_lossy().into_owned();
            match key {
                "schema" => self.schema = schema_name(value)?,
                "password_file" => self.password_file = Some(value.into()),
                "sslmode" => self.trust.mode = value.parse()?,
                "sslrootcert" => self.trust.roots = Some(value.into()),
                "sslcert" => self.trust.certificate = Some(value.into()),
                "sslkey" => self.trust.key = Some(value.into()),
                // Only a primary is ever taken.
                "target_session_attrs" => {}
                _ => others.push(pair),
            }
        }
        Ok(others.join("&"))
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

    /// How to connect now. The password's file is read each time, so that it can be changed.
    pub(crate) fn config(&self, server: &Server) -> io::Result<Config> {
        let mut config = server.config.clone();
        config.ssl_mode(self.trust.mode.of_client());
        if config.get_application_name().is_none() {
            config.application_name("oncue");
        }
        if let Some(path) = &self.password_file {
            let text = File::open(path)
                .and_then(|file| read_text(file, FILE_BYTES_MAX))
                .map_err(|error| {
                    invalid(format!(
                        "names password_file \"{}\": {error}",
                        path.display()
                    ))
                })?;
            config.password(text.trim());
        } else if let (None, Ok(password)) = (config.get_password(), std::env::var("PGPASSWORD")) {
            config.password(password);
        }
        Ok(config)
    }
}

fn server(url: &str) -> io::Result<Server> {
    let config: Config = url.parse().map_err(|error: tokio_postgres::Error| {
        let cause = error.source().map(ToString::to_string).unwrap_or_default();
        invalid(format!("is not understood ({cause}); {FORM}"))
    })?;
    let host = match config.get_hosts() {
        [Host::Tcp(host)] if host.contains(':') => format!("[{host}]"),
        [Host::Tcp(host)] if !host.is_empty() => host.clone(),
        [Host::Unix(path)] => path.display().to_string(),
        _ => return Err(invalid(format!("must name each host once; {FORM}"))),
    };
    let port = match config.get_ports() {
        [] => 5432,
        [port] => *port,
        _ => return Err(invalid(format!("must name a port behind its host; {FORM}"))),
    };
    Ok(Server {
        name: format!("{host}:{port}"),
        config,
    })
}

fn schema_name(name: String) -> io::Result<String> {
    let is_plain = |byte: u8| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'_');
    match (1..=NAME_BYTES_MAX).contains(&name.len())
        && name.bytes().all(is_plain)
        && !name.starts_with("pg_")
    {
        true => Ok(name),
        false => Err(invalid(format!(
            "has schema {name:?}; use up to {NAME_BYTES_MAX} of a-z, 0-9 and _, without pg_ first"
        ))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn urls_as_people_write_them_are_read_and_shown_without_their_password() {
        for (url, shown, password) in [
            ("postgres://u:s3cr@db/q", "u@db:5432/q", "s3cr"),
            (" postgresql://u:s3@cr@db:1/q\r\n", "u@db:1/q", "s3@cr"),
            (
                "postgres://u:s3%2Fcr@a,[::1]:2/q?",
                "u@a:5432,[::1]:2/q",
                "s3/cr",
            ),
            (
                "postgres://db/q?user=u&password=s3cr&schema=b",
                "u@db:5432/q?schema=b",
                "s3cr",
            ),
            (
                "postgres://u:s3cr@/q?host=/run/pg&port=7",
                "u@%2Frun%2Fpg:7/q",
                "s3cr",
            ),
        ] {
            let address = Address::parse(url).expect(url);
            assert_eq!(address.shown, format!("postgres://{shown}"));
            for server in &address.servers {
                assert_eq!(server.config.get_password(), Some(password.as_bytes()));
            }
        }
    }

    #[test]
    fn a_wrong_url_is_refused_with_its_cause_and_without_its_password() {
        for (url, cause) in [
            ("mysql://u:s3cr@db/q", "not one of PostgreSQL"),
            ("postgres://u:s3cr/s3cr@db/q", "%2F"),
            ("postgres://u:a?s3cr=1@db/q", "%3F"),
            ("postgres://u:s3cr/q", "port"),
            ("postgres://u:s3cr@/q", "each host once"),
            ("postgres://u:s3cr@db/q?shema=a", "shema"),
            ("postgres://u:s3cr@db/q?schema=a%22b", "a-z"),
            ("postgres://u:s3cr@db/q?sslmode=on", "verify-full"),
        ] {
            let error = Address::parse(url).err().expect(url).to_string();
            assert!(error.contains(cause) && !error.contains("s3cr"), "{error}");
        }
    }
}
