//! Runs a RabbitMQ server. [`super::amqp`] has the client that measures it.

use std::path::Path;
use std::sync::Arc;

use anyhow::Context as _;
use lapin::{Connection, ConnectionProperties};

use super::server::{Server, command, find, free_port, prefix};

/// A running RabbitMQ server, shared by the contenders for both queue types.
pub(crate) struct Node {
    // Fields drop in order, and the server must stop before the epmd daemon that it uses.
    pub(super) server: Server,
    _names: Server,
    pub(super) port: u16,
    pub(super) url: String,
    pub(super) version: String,
}

impl Node {
    /// Starts the server. Returns `None` if RabbitMQ is not installed.
    pub(crate) fn start(home: &Path) -> anyhow::Result<Option<Arc<Self>>> {
        let (Some(program), Some(epmd)) = (find("rabbitmq-server"), find("epmd")) else {
            return Ok(None);
        };
        // The first directory searched has the plain script, which does not switch users.
        std::fs::create_dir_all(home.join("names"))?;
        let (port, names, nodes) = (free_port()?, free_port()?.to_string(), free_port()?);
        let mut start = command(&epmd, None);
        start.args(["-address", "127.0.0.1", "-port", &names]);
        let names_server = Server::start(start, &home.join("names"), names.parse()?, "-KILL")?;
        let plugins = home.join("enabled_plugins");
        std::fs::write(&plugins, "[].\n")?;
        let mut start = command(&program, None);
        start
            .env("HOME", home)
            .env("ERL_EPMD_PORT", &names)
            .env("RABBITMQ_NODENAME", format!("bench-{port}@localhost"))
            .env("RABBITMQ_NODE_IP_ADDRESS", "127.0.0.1")
            .env("RABBITMQ_NODE_PORT", port.to_string())
            .env("RABBITMQ_DIST_PORT", nodes.to_string())
            .env("RABBITMQ_MNESIA_BASE", home.join("data"))
            .env("RABBITMQ_LOG_BASE", home.join("log"))
            .env("RABBITMQ_ENABLED_PLUGINS_FILE", plugins)
            .current_dir(home);
        let server = Server::start(start, home, port, "-KILL")?;
        let parts = std::fs::read_dir(prefix().join("lib/rabbitmq/plugins"))
            .into_iter()
            .flatten();
        let mut names = parts.filter_map(|part| part.ok()?.file_name().into_string().ok());
        let version = names.find(|name| name.starts_with("rabbit-"));
        Ok(Some(Arc::new(Self {
            server,
            _names: names_server,
            port,
            url: format!("amqp://guest:guest@127.0.0.1:{port}/%2f"),
            version: version.unwrap_or_else(|| "of unknown version".to_owned()),
        })))
    }

    pub(super) async fn connect(&self) -> anyhow::Result<Connection> {
        let connected = Connection::connect(&self.url, ConnectionProperties::default()).await;
        connected.context("connect to RabbitMQ")
    }
}
