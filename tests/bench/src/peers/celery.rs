//! The Celery contender: a prefork worker on RabbitMQ that does the work of the templates' greeter.
//!
//! Tasks are published with a Rust client, so Celery is not charged for a Python producer.

use std::path::Path;
use std::sync::Arc;

use lapin::options::{BasicPublishOptions, ConfirmSelectOptions, QueueDeclareOptions};
use lapin::types::{AMQPValue, FieldTable};
use lapin::{BasicProperties, Channel, Connection};
use serde_json::json;

use super::amqp::PERSISTENT;
use super::rabbit::Node;
use super::server::{Server, command, prefix, version};

const APPLICATION: &str = include_str!("../../celery_greeter.py");

/// Celery's default queue.
const IN: &str = "celery";
const OUT: &str = "greeter.out";

pub(crate) struct Celery {
    // Fields drop in order, and the clients should stop before the broker.
    worker: Server,
    channel: Channel,
    _connection: Connection,
    broker: Arc<Node>,
}

impl Celery {
    /// Starts RabbitMQ and a worker, and returns them with a description of their settings. Returns
    /// `None` if either is not installed.
    pub(crate) async fn start(
        home: &Path,
        concurrency: usize,
    ) -> anyhow::Result<Option<(String, Self)>> {
        let program = prefix().join("celery/bin/celery");
        if !program.is_file() {
            return Ok(None);
        }
        let Some(broker) = Node::start(&home.join("rabbit"))? else {
            return Ok(None);
        };
        let connection = broker.connect().await?;
        let channel = connection.create_channel().await?;
        channel
            .confirm_select(ConfirmSelectOptions::default())
            .await?;
        for queue in [IN, OUT] {
            declare(&channel, queue).await?;
        }
        std::fs::write(home.join("celery_greeter.py"), APPLICATION)?;
        let mut start = command(&program, None);
        start
            .args(["--app", "celery_greeter", "worker", "--pool", "prefork"])
            .args(["--hostname", "bench@localhost"])
            .arg(format!("--concurrency={concurrency}"))
            .env("CELERY_BROKER_URL", &broker.url)
            .current_dir(home);
        let note = format!(
            "Celery {} on {}; prefork with {concurrency} processes, late acks, durable classic \
             queues, persistent messages, confirms; CPU time includes the broker's",
            version(&program, &["--version"]),
            broker.version
        );
        let celery = Self {
            worker: Server::spawn(start, home, "-KILL")?,
            channel,
            _connection: connection,
            broker,
        };
        Ok(Some((note, celery)))
    }

    /// Publishes `count` tasks in version 2 of Celery's protocol, and waits for their confirms.
    pub(crate) async fn put(&self, name: &str, count: u64) -> anyhow::Result<()> {
        let body = json!([[name], {}, {}]).to_string();
        let mut confirms = Vec::new();
        for _ in 0..count {
            let id = format!("{:032x}", fastrand::u128(..));
            let mut headers = FieldTable::default();
            for (key, value) in [("lang", "py"), ("task", "greet"), ("id", id.as_str())] {
                headers.insert(key.into(), AMQPValue::LongString(value.into()));
            }
            let properties = BasicProperties::default()
                .with_delivery_mode(PERSISTENT)
                .with_content_type("application/json".into())
                .with_content_encoding("utf-8".into())
                .with_headers(headers);
            let (channel, options) = (&self.channel, BasicPublishOptions::default());
            let sent =
                channel.basic_publish("".into(), IN.into(), options, body.as_bytes(), properties);
            confirms.push(sent.await?);
        }
        for confirm in confirms {
            anyhow::ensure!(confirm.await?.is_ack(), "a task was refused");
        }
        Ok(())
    }

    /// Returns the number of greetings that the worker has published.
    pub(crate) async fn greeted(&self) -> anyhow::Result<u64> {
        declare(&self.channel, OUT).await
    }

    /// Returns the CPU time that the worker and the broker have used, in seconds.
    pub(crate) fn spent(&self) -> anyhow::Result<f64> {
        Ok(self.worker.spent()? + self.broker.server.spent()?)
    }
}

/// Declares a durable queue unless it exists, and returns its depth.
async fn declare(channel: &Channel, queue: &str) -> anyhow::Result<u64> {
    let options = QueueDeclareOptions::durable();
    let declared = channel.queue_declare(queue.into(), options, FieldTable::default());
    Ok(u64::from(declared.await?.message_count()))
}
