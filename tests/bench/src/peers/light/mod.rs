//! An AMQP contender whose client is as light as Redis's, and has the same shape: producers share a
//! few connections, each with one task that writes all waiting requests at once.
//!
//! lapin takes more CPU time per message than oncue does, so on shared cores it hides the server.

mod frames;

use std::collections::BTreeMap;
use std::sync::Arc;

use anyhow::Context as _;
use bytes::Buf as _;
use tokio::sync::{mpsc, oneshot};
use tokio::task::JoinSet;

use self::frames::{
    ACK, COMMIT, COMMIT_OK, CONFIRM_SELECT, CONSUME, Connection, DELIVER, Frame, QOS, TX_SELECT,
};
use super::amqp::{CONSUMERS, IN, KEPT, OUT};
use super::{
    Amqp, Broker, CONNECTIONS, Contender, IN_FLIGHT, LENGTH, Progress, Queue, QueueType, body,
};
use crate::callers::{Called, Caller};

/// A request for one publish, which is answered when the server confirms it.
type Request = oneshot::Sender<()>;

pub(crate) struct Light {
    /// Declares, binds and purges the queues, which is not measured.
    pub(crate) setup: Amqp,
    /// The exchange and routing key with which producers reach [`Queue::Kept`].
    pub(crate) route: (String, String),
}

impl Light {
    /// Declares classic queues. Returns the contender with a description of its settings.
    pub(crate) async fn start(server: &Broker) -> anyhow::Result<(String, Self)> {
        let (_, setup) = Amqp::start(server, QueueType::Classic).await?;
        let route = (String::new(), setup.kind.queue(KEPT));
        let note = format!(
            "durable classic queues, persistent messages, confirms; a minimal client, \
             {CONNECTIONS} pipelined connections at most; consumer: {CONSUMERS} of them, each with \
             one transaction of copies and an ack at a time"
        );
        Ok((note, Self { setup, route }))
    }
}

pub(crate) struct Put(mpsc::Sender<Request>);

impl Caller for Put {
    async fn call(&mut self) -> anyhow::Result<Called> {
        let (request, confirm) = oneshot::channel();
        self.0
            .send(request)
            .await
            .ok()
            .context("the connection has failed")?;
        confirm.await.context("the connection has failed")?;
        Ok(Called::Done)
    }
}

impl Contender for Light {
    type Put = Put;

    async fn putters(&self, queue: Queue, count: usize) -> anyhow::Result<Vec<Put>> {
        let mut message = match queue {
            Queue::Kept => frames::publish(&self.route.0, &self.route.1, LENGTH)?,
            Queue::Handled => frames::publish("", &self.setup.kind.queue(IN), LENGTH)?,
        };
        frames::body(&mut message, &body());
        let mut senders = Vec::new();
        for _ in 0..count.min(CONNECTIONS) {
            let mut connection = Connection::open(self.setup.server.address()).await?;
            connection.call(CONFIRM_SELECT, &[&[0]]).await?;
            let (sender, requests) = mpsc::channel(count);
            let publishing = publish(connection, message.clone(), requests);
            tokio::spawn(async {
                if let Err(error) = publishing.await {
                    eprintln!("a publishing connection failed: {error:#}");
                }
            });
            senders.push(sender);
        }
        Ok(senders.into_iter().cycle().take(count).map(Put).collect())
    }

    async fn kept(&mut self) -> anyhow::Result<u64> {
        self.setup.kept().await
    }

    async fn consume(
        &self,
        progress: &Arc<Progress>,
    ) -> anyhow::Result<JoinSet<anyhow::Result<()>>> {
        let mut consumers = JoinSet::new();
        let prefetch = u16::try_from(IN_FLIGHT / CONSUMERS)?.to_be_bytes();
        let queue = frames::text(&self.setup.kind.queue(IN))?;
        for _ in 0..CONSUMERS {
            let mut connection = Connection::open(self.setup.server.address()).await?;
            connection.call(TX_SELECT, &[]).await?;
            connection.call(QOS, &[&[0; 4], &prefetch, &[0]]).await?;
            // The zeros are an empty consumer tag, no flags and no arguments.
            connection
                .call(CONSUME, &[&[0; 2], &queue, &[0; 6]])
                .await?;
            let copy = frames::publish("", &self.setup.kind.queue(OUT), LENGTH)?;
            consumers.spawn(handle(connection, copy, Arc::clone(progress)));
        }
        Ok(consumers)
    }

    async fn handled(&mut self) -> anyhow::Result<u64> {
        self.setup.handled().await
    }

    fn spent(&self) -> Option<f64> {
        self.setup.spent()
    }
}

/// Publishes `message` once for each request, until all producers are gone.
async fn publish(
    mut connection: Connection,
    message: Vec<u8>,
    mut requests: mpsc::Receiver<Request>,
) -> anyhow::Result<()> {
    let (mut published, mut unconfirmed, mut batch) = (0_u64, BTreeMap::new(), Vec::new());
    loop {
        tokio::select! {
            count = requests.recv_many(&mut batch, IN_FLIGHT) => if count == 0 {
                return Ok(());
            },
            read = connection.read() => read?,
        }
        for request in batch.drain(..) {
            published += 1;
            unconfirmed.insert(published, request);
            connection.output.extend_from_slice(&message);
        }
        connection.flush().await?;
        while let Some(frame) = connection.next()? {
            let Frame::Method(ACK, mut fields) = frame else {
                anyhow::bail!("a put was refused");
            };
            let (last, is_multiple) = (fields.get_u64(), fields.get_u8() & 1 == 1);
            let oldest = unconfirmed.keys().next().filter(|_| is_multiple);
            for number in oldest.copied().unwrap_or(last)..=last {
                if let Some(request) = unconfirmed.remove(&number) {
                    // A producer is gone only if the measurement has failed.
                    let _ = request.send(());
                }
            }
        }
    }
}

/// Copies and acknowledges the deliveries that have arrived in one transaction. RabbitMQ accepts
/// nothing during a commit, so the next transaction is sent only after the response.
async fn handle(
    mut connection: Connection,
    copy: Vec<u8>,
    progress: Arc<Progress>,
) -> anyhow::Result<()> {
    let (mut announced, mut last) = (0_u64, 0_u64);
    let (mut waiting, mut committing) = (0, 0);
    loop {
        while let Some(frame) = connection.next()? {
            match frame {
                Frame::Method(DELIVER, mut fields) => {
                    let consumer_tag = usize::from(fields.get_u8());
                    fields.advance(consumer_tag);
                    announced = fields.get_u64();
                }
                Frame::Body(content) => {
                    connection.output.extend_from_slice(&copy);
                    frames::body(&mut connection.output, &content);
                    (waiting, last) = (waiting + 1, announced);
                }
                Frame::Method(COMMIT_OK, _) => progress.add(std::mem::take(&mut committing)),
                Frame::Method(id, _) => anyhow::bail!("unexpected method {id:?}"),
            }
        }
        if waiting > 0 && committing == 0 {
            frames::method(&mut connection.output, ACK, &[&last.to_be_bytes(), &[1]]);
            frames::method(&mut connection.output, COMMIT, &[]);
            committing = std::mem::take(&mut waiting);
            connection.flush().await?;
        }
        connection.read().await?;
    }
}
