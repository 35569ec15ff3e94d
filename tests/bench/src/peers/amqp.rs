//! The AMQP contenders. RabbitMQ and oncue get the same client, queues and settings.

use std::net::{Ipv4Addr, SocketAddr};
use std::path::Path;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, LazyLock};
use std::time::{Duration, Instant};

use anyhow::Context as _;
use lapin::options::{
    BasicAckOptions, BasicConsumeOptions, BasicPublishOptions, BasicQosOptions,
    ConfirmSelectOptions, QueueBindOptions, QueueDeclareOptions, QueuePurgeOptions,
};
use lapin::types::{AMQPValue, FieldTable};
use lapin::{BasicProperties, Channel, Connection, ConnectionProperties};
use tokio::task::JoinSet;

use super::rabbit::Node;
use super::server::free_port;
use super::{CONNECTIONS, Contender, IN_FLIGHT, Progress, Queue, body, next};
use crate::callers::{Called, Caller, micros};
use crate::server::{Server, processor_seconds};

/// The type of AMQP queue to measure.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum QueueType {
    Classic,
    Quorum,
}

impl QueueType {
    fn name(self) -> &'static str {
        match self {
            Self::Classic => "classic",
            Self::Quorum => "quorum",
        }
    }

    pub(super) fn queue(self, queue: &str) -> String {
        format!("{}-{queue}", self.name())
    }
}

pub(super) const KEPT: &str = "kept";
pub(super) const IN: &str = "in";
pub(super) const OUT: &str = "out";

/// The number of consumers, each of which has its own AMQP channel.
pub(super) const CONSUMERS: usize = 4;

/// The AMQP delivery mode in which a message is written to disk before it is confirmed.
pub(super) const PERSISTENT: u8 = 2;

/// The origin of the publish time with which each body starts.
static EPOCH: LazyLock<Instant> = LazyLock::new(Instant::now);

/// A running AMQP server.
#[derive(Clone)]
pub(crate) enum Broker {
    Rabbit(Arc<Node>),
    Oncue { server: Arc<Server>, port: u16 },
}

impl Broker {
    pub(crate) fn start_oncue(home: &Path) -> anyhow::Result<Self> {
        std::fs::create_dir_all(home.join("plugins"))?;
        let port = free_port()?;
        let server = Server::start(home, &["--amqp-listen", &format!("127.0.0.1:{port}")])?;
        let server = Arc::new(server);
        Ok(Self::Oncue { server, port })
    }

    pub(super) fn address(&self) -> SocketAddr {
        let port = match self {
            Self::Rabbit(node) => node.port,
            Self::Oncue { port, .. } => *port,
        };
        (Ipv4Addr::LOCALHOST, port).into()
    }

    fn version(&self) -> String {
        match self {
            Self::Rabbit(node) => node.version.clone(),
            Self::Oncue { .. } => format!("oncue {}", env!("CARGO_PKG_VERSION")),
        }
    }

    async fn connect(&self) -> anyhow::Result<Connection> {
        let url = format!("amqp://guest:guest@{}/%2f", self.address());
        let connected = Connection::connect(&url, ConnectionProperties::default()).await;
        connected.with_context(|| format!("connect to {}", self.version()))
    }
}

/// The contender that uses the client lapin on one type of queue.
pub(crate) struct Amqp {
    pub(super) server: Broker,
    pub(super) kind: QueueType,
    /// Whether a consumer puts a copy of each message before it acknowledges the message.
    pub(crate) puts_copies: bool,
    acknowledged: Arc<AtomicU64>,
    _connection: Connection,
    channel: Channel,
}

impl Amqp {
    /// Declares queues of the given type. Returns the contender with a description of its version
    /// and settings.
    pub(crate) async fn start(server: &Broker, kind: QueueType) -> anyhow::Result<(String, Self)> {
        let connection = server.connect().await?;
        let channel = connection.create_channel().await?;
        let mut arguments = FieldTable::default();
        let name = AMQPValue::LongString(kind.name().into());
        arguments.insert("x-queue-type".into(), name);
        for queue in [KEPT, IN, OUT] {
            let (queue, options) = (kind.queue(queue), QueueDeclareOptions::durable());
            channel
                .queue_declare(queue.into(), options, arguments.clone())
                .await?;
        }
        let note = format!(
            "{}; durable {} queues on one node, persistent messages, confirms; client lapin, a \
             channel a producer on {CONNECTIONS} connections at most; consumer: {CONSUMERS} of \
             them, the put confirmed, then an ack, which no answer follows",
            server.version(),
            kind.name()
        );
        let contender = Self {
            server: server.clone(),
            kind,
            puts_copies: true,
            acknowledged: Arc::default(),
            _connection: connection,
            channel,
        };
        Ok((note, contender))
    }

    /// Binds [`Queue::Kept`] to an exchange.
    pub(crate) async fn bind(&self, exchange: &str, pattern: &str) -> anyhow::Result<()> {
        let (queue, options) = (self.kind.queue(KEPT), QueueBindOptions::default());
        let bound = self.channel.queue_bind(
            queue.into(),
            exchange.into(),
            pattern.into(),
            options,
            FieldTable::default(),
        );
        Ok(bound.await?)
    }

    /// Purges a queue, and returns the number of messages that it held.
    async fn take(&self, queue: &str) -> anyhow::Result<u64> {
        let queue = self.kind.queue(queue);
        let purged = self
            .channel
            .queue_purge(queue.into(), QueuePurgeOptions::default());
        Ok(u64::from(purged.await?))
    }
}

pub(crate) struct Put {
    channel: Channel,
    /// Keeps the shared connection open while this producer exists.
    _connection: Arc<Connection>,
    queue: String,
    body: Vec<u8>,
}

impl Caller for Put {
    async fn call(&mut self) -> anyhow::Result<Called> {
        let now = micros(EPOCH.elapsed()).to_le_bytes();
        self.body[..now.len()].copy_from_slice(&now);
        publish(&self.channel, &self.queue, &self.body).await?;
        Ok(Called::Done)
    }
}

/// Returns the time since a message was published, in microseconds.
fn age(body: &[u8]) -> anyhow::Result<u32> {
    let published = body.first_chunk().context("a body without a time")?;
    let published = Duration::from_micros(u32::from_le_bytes(*published).into());
    Ok(micros(EPOCH.elapsed().saturating_sub(published)))
}

async fn publish(channel: &Channel, queue: &str, body: &[u8]) -> anyhow::Result<()> {
    let options = BasicPublishOptions::default();
    let properties = BasicProperties::default().with_delivery_mode(PERSISTENT);
    let sent = channel.basic_publish("".into(), queue.into(), options, body, properties);
    let confirm = sent.await?.await?;
    anyhow::ensure!(confirm.is_ack(), "a put was refused");
    Ok(())
}

impl Contender for Amqp {
    type Put = Put;

    async fn putters(&self, queue: Queue, count: usize) -> anyhow::Result<Vec<Put>> {
        let queue = self.kind.queue(match queue {
            Queue::Kept => KEPT,
            Queue::Handled => IN,
        });
        let mut connections = Vec::new();
        for _ in 0..count.min(CONNECTIONS) {
            connections.push(Arc::new(self.server.connect().await?));
        }
        let mut putters = Vec::new();
        for number in 0..count {
            let connection = Arc::clone(&connections[number % connections.len()]);
            let channel = connection.create_channel().await?;
            channel
                .confirm_select(ConfirmSelectOptions::default())
                .await?;
            putters.push(Put {
                channel,
                _connection: connection,
                queue: queue.clone(),
                body: body(),
            });
        }
        Ok(putters)
    }

    async fn kept(&mut self) -> anyhow::Result<u64> {
        self.take(KEPT).await
    }

    async fn consume(
        &self,
        progress: &Arc<Progress>,
    ) -> anyhow::Result<JoinSet<anyhow::Result<()>>> {
        let mut consumers = JoinSet::new();
        for number in 0..CONSUMERS {
            let connection = self.server.connect().await?;
            let out = self.puts_copies.then(|| self.kind.queue(OUT));
            let channel = connection.create_channel().await?;
            channel
                .confirm_select(ConfirmSelectOptions::default())
                .await?;
            let prefetch = u16::try_from(IN_FLIGHT / CONSUMERS)?;
            channel
                .basic_qos(prefetch, BasicQosOptions::default())
                .await?;
            let mut messages = channel
                .basic_consume(
                    self.kind.queue(IN).into(),
                    format!("handler-{number}").into(),
                    BasicConsumeOptions::default(),
                    FieldTable::default(),
                )
                .await?;
            let (progress, acknowledged) = (Arc::clone(progress), Arc::clone(&self.acknowledged));
            consumers.spawn(async move {
                // Dropping the connection at the end stops the consumer.
                let _connection = connection;
                let mut running = JoinSet::new();
                loop {
                    let delivery = next(&mut messages).await.context("the messages ended")??;
                    let (channel, out) = (channel.clone(), out.clone());
                    let (progress, acknowledged) =
                        (Arc::clone(&progress), Arc::clone(&acknowledged));
                    // The prefetch limit bounds the number of these tasks.
                    running.spawn(async move {
                        if let Some(out) = out {
                            publish(&channel, &out, &delivery.data).await?;
                        }
                        delivery.ack(BasicAckOptions::default()).await?;
                        acknowledged.fetch_add(1, Ordering::SeqCst);
                        progress.record(age(&delivery.data)?);
                        progress.add(1);
                        anyhow::Ok(())
                    });
                    while let Some(ended) = running.try_join_next() {
                        ended??;
                    }
                }
            });
        }
        Ok(consumers)
    }

    async fn handled(&mut self) -> anyhow::Result<u64> {
        let left = self.take(IN).await?;
        anyhow::ensure!(left == 0, "{left} messages are left");
        let acknowledged = self.acknowledged.swap(0, Ordering::SeqCst);
        if self.puts_copies {
            self.take(OUT).await
        } else {
            Ok(acknowledged)
        }
    }

    fn spent(&self) -> Option<f64> {
        match &self.server {
            Broker::Rabbit(node) => node.server.spent().ok(),
            Broker::Oncue { server, .. } => Some(processor_seconds(server.id())),
        }
    }
}
