//! A blocking AMQP 0-9-1 client with one channel, which shows the tests every frame that it gets.

use std::collections::VecDeque;
use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::net::TcpStream;
use std::time::Duration;

use super::frames::{Field, Properties, Reader, Writer, table};

type MethodId = (u16, u16);

const CONNECTION_CLOSE: MethodId = (10, 50);
const BLOCKED: MethodId = (10, 60);
const UNBLOCKED: MethodId = (10, 61);
const CHANNEL_CLOSE: MethodId = (20, 40);
const CANCEL: MethodId = (60, 30);
const RETURN: MethodId = (60, 50);
const DELIVER: MethodId = (60, 60);
const GET_OK: MethodId = (60, 71);
const ACK: MethodId = (60, 80);
const NACK: MethodId = (60, 120);

const FRAME_MAX: u32 = 131_072;

/// The reason that the host gave for closing the channel or the connection.
#[derive(Clone, Debug, PartialEq)]
pub struct Closed {
    pub code: u16,
    pub text: String,
    pub method: MethodId,
    pub whole_connection: bool,
}

#[derive(Clone, Debug, Default, PartialEq)]
pub struct Message {
    pub consumer: String,
    pub tag: u64,
    pub redelivered: bool,
    pub exchange: String,
    pub routing_key: String,
    /// The number of messages left on the queue, after a get.
    pub remaining: u32,
    pub properties: Properties,
    pub body: String,
}

/// A method that the host sends without being asked.
#[derive(Clone, Debug, PartialEq)]
pub enum Event {
    Delivered(Message),
    Returned(Message),
    /// A confirm for one publish. A confirm with `multiple` becomes one event per publish.
    Confirmed(u64, bool),
    Cancelled(String),
}

/// The flags of a queue.
#[derive(Clone, Copy, PartialEq)]
pub enum Kind {
    Passive,
    Durable,
    Transient,
    Exclusive,
    AutoDelete,
    DurableAutoDelete,
}

/// The response to `queue.declare`.
#[derive(Debug, PartialEq)]
pub struct Declared {
    pub name: String,
    pub messages: u32,
    pub consumers: u32,
}

pub type Result<T = ()> = std::result::Result<T, Closed>;

pub struct Client {
    socket: BufReader<TcpStream>,
    /// Frames that are sent together when the client next waits for the host.
    unsent: Vec<u8>,
    events: VecDeque<Event>,
    confirmed: u64,
    is_blocked: bool,
}

impl Client {
    pub fn connect(address: &str) -> Self {
        Self::login(address, "guest", "guest").unwrap()
    }

    pub fn login(address: &str, user: &str, password: &str) -> Result<Self> {
        let socket = TcpStream::connect(address).unwrap();
        socket.set_nodelay(true).unwrap();
        socket
            .set_read_timeout(Some(Duration::from_secs(60)))
            .unwrap();
        let mut client = Self {
            socket: BufReader::new(socket),
            unsent: b"AMQP\0\0\x09\x01".to_vec(),
            events: VecDeque::new(),
            confirmed: 0,
            is_blocked: false,
        };
        client.response((10, 10))?;
        let capabilities = table(&[
            ("consumer_cancel_notify", Field::Bool(true)),
            ("connection.blocked", Field::Bool(true)),
            ("authentication_failure_close", Field::Bool(true)),
        ]);
        let start_ok = Writer::method((10, 11))
            .table(&table(&[("capabilities", Field::Table(capabilities))]))
            .text("PLAIN")
            .long_text(format!("\0{user}\0{password}").as_bytes())
            .text("en_US");
        client.frame(1, 0, &start_ok.0);
        client.response((10, 30))?;
        client.frame(
            1,
            0,
            &Writer::method((10, 31)).short(8).long(FRAME_MAX).short(0).0,
        );
        client.frame(
            1,
            0,
            &Writer::method((10, 40)).text("/").text("").octet(0).0,
        );
        client.response((10, 41))?;
        client.open_channel();
        Ok(client)
    }

    fn open_channel(&mut self) {
        self.confirmed = 0;
        self.call(Writer::method((20, 10)).text(""), (20, 11))
            .unwrap();
    }

    /// Closes the channel and opens a new one.
    pub fn reopen(&mut self) {
        let close = Writer::method(CHANNEL_CLOSE).short(200).text("").long(0);
        self.call(close, (20, 41)).unwrap();
        self.events.clear();
        self.open_channel();
    }

    /// Closes the connection and waits for the host's response.
    pub fn close(self) {
        self.close_with(200);
    }

    /// Works like [`Self::close`], with the given reply code.
    pub fn close_with(mut self, code: u16) {
        self.frame(
            1,
            0,
            &Writer::method(CONNECTION_CLOSE)
                .short(code)
                .text("")
                .long(0)
                .0,
        );
        self.response((10, 51)).unwrap();
    }

    fn frame(&mut self, kind: u8, channel: u16, payload: &[u8]) {
        let frame = Writer::default()
            .octet(kind)
            .short(channel)
            .long_text(payload);
        self.unsent.extend(frame.octet(0xce).0);
    }

    pub fn send(&mut self, method: Writer) {
        self.frame(1, 1, &method.0);
    }

    pub fn flush(&mut self) {
        let unsent = std::mem::take(&mut self.unsent);
        self.socket.get_mut().write_all(&unsent).unwrap();
    }

    /// Sends a method and returns the arguments of its response.
    pub fn call(&mut self, method: Writer, response: MethodId) -> Result<Vec<u8>> {
        self.send(method);
        self.response(response)
    }

    fn read_frame(&mut self) -> Vec<u8> {
        self.flush();
        let mut header = [0; 7];
        self.socket.read_exact(&mut header).unwrap();
        let mut payload = vec![0; Reader(&header[3..]).long() as usize + 1];
        self.socket.read_exact(&mut payload).unwrap();
        assert_eq!(payload.pop(), Some(0xce));
        assert!(payload.len() + 8 <= FRAME_MAX as usize);
        payload
    }

    fn response(&mut self, expected: MethodId) -> Result<Vec<u8>> {
        loop {
            if let Some((id, arguments)) = self.read_method()? {
                assert_eq!(id, expected);
                return Ok(arguments);
            }
        }
    }

    /// Reads one method. Returns it if it is a response, and otherwise records it as an event. If
    /// the host closes the channel, the client opens a new one and returns the reason.
    fn read_method(&mut self) -> Result<Option<(MethodId, Vec<u8>)>> {
        let payload = self.read_frame();
        let mut reader = Reader(&payload);
        let id = (reader.short(), reader.short());
        match id {
            CONNECTION_CLOSE | CHANNEL_CLOSE => {
                let closed = Closed {
                    code: reader.short(),
                    text: reader.text(),
                    method: (reader.short(), reader.short()),
                    whole_connection: id == CONNECTION_CLOSE,
                };
                if id == CHANNEL_CLOSE {
                    self.send(Writer::method((20, 41)));
                    self.open_channel();
                }
                return Err(closed);
            }
            DELIVER => {
                let consumer = reader.text();
                let message = self.read_delivery(&mut reader);
                self.events.push_back(Event::Delivered(Message {
                    consumer,
                    ..message
                }));
            }
            RETURN => {
                assert_eq!((reader.short(), reader.text().as_str()), (312, "NO_ROUTE"));
                let message = self.read_message(&mut reader);
                self.events.push_back(Event::Returned(message));
            }
            ACK | NACK => {
                let (last, multiple) = (reader.long_long(), reader.octet() & 1 == 1);
                let first = if multiple { self.confirmed + 1 } else { last };
                self.confirmed = last;
                self.events
                    .extend((first..=last).map(|it| Event::Confirmed(it, id == ACK)));
            }
            BLOCKED | UNBLOCKED => self.is_blocked = id == BLOCKED,
            CANCEL => self.events.push_back(Event::Cancelled(reader.text())),
            _ => return Ok(Some((id, reader.0.to_vec()))),
        }
        Ok(None)
    }

    fn read_delivery(&mut self, arguments: &mut Reader<'_>) -> Message {
        Message {
            tag: arguments.long_long(),
            redelivered: arguments.octet() == 1,
            ..self.read_message(arguments)
        }
    }

    fn read_message(&mut self, arguments: &mut Reader<'_>) -> Message {
        let header = self.read_frame();
        let mut header = Reader(&header[4..]);
        let size = header.long_long() as usize;
        let mut body = Vec::new();
        while body.len() < size {
            body.extend(self.read_frame());
        }
        Message {
            exchange: arguments.text(),
            routing_key: arguments.text(),
            properties: Properties::decode(&mut header),
            body: String::from_utf8(body).unwrap(),
            ..Message::default()
        }
    }

    /// Waits for the next event.
    pub fn event(&mut self) -> Result<Event> {
        loop {
            if let Some(event) = self.events.pop_front() {
                return Ok(event);
            }
            assert_eq!(self.read_method()?, None);
        }
    }

    /// Returns whether the host sends anything within `time`, without consuming it.
    pub fn hears_within(&mut self, time: Duration) -> bool {
        self.flush();
        let usual = self.socket.get_ref().read_timeout().unwrap();
        self.socket.get_ref().set_read_timeout(Some(time)).unwrap();
        let has_input = self.socket.fill_buf().is_ok();
        self.socket.get_ref().set_read_timeout(usual).unwrap();
        has_input
    }

    /// Waits for `connection.blocked`, and returns the events so far.
    pub fn blocked(&mut self) -> Vec<Event> {
        while !self.is_blocked {
            assert_eq!(self.read_method(), Ok(None));
        }
        self.events.drain(..).collect()
    }

    /// Waits for the next event, which must be a delivery.
    pub fn delivery(&mut self) -> Message {
        match self.event() {
            Ok(Event::Delivered(message)) => message,
            other => panic!("expected a delivery, got {other:?}"),
        }
    }

    /// Waits until the host has handled all earlier methods, and returns the events so far.
    pub fn sync(&mut self) -> Result<Vec<Event>> {
        // The second round trip collects what the host sent just after its first response.
        for _ in 0..2 {
            let declare = Writer::method((40, 10))
                .short(0)
                .text("amq.direct")
                .text("");
            self.call(declare.bits(&[true]).table(&[]), (40, 11))?;
        }
        Ok(self.events.drain(..).collect())
    }

    /// Waits for the messages with these bodies, and checks that no other follows them.
    #[track_caller]
    pub fn expect_deliveries(&mut self, bodies: &[&str]) {
        let delivered = Vec::from_iter(bodies.iter().map(|_| self.delivery().body));
        assert_eq!(delivered, bodies);
        let further = self.sync().unwrap();
        assert!(further.is_empty(), "after {bodies:?}: {further:?}");
    }

    pub fn declare_exchange(&mut self, name: &str, kind: &str, with: &[(&str, Field)]) -> Result {
        let declare = Writer::method((40, 10)).short(0).text(name).text(kind);
        self.call(declare.bits(&[false, true]).table(&table(with)), (40, 11))
            .map(drop)
    }

    pub fn delete_exchange(&mut self, name: &str, if_unused: bool) -> Result {
        let delete = Writer::method((40, 20))
            .short(0)
            .text(name)
            .bits(&[if_unused]);
        self.call(delete, (40, 21)).map(drop)
    }

    pub fn bind_exchange(&mut self, destination: &str, source: &str, key: &str) -> Result {
        let bind = Writer::method((40, 30))
            .short(0)
            .text(destination)
            .text(source);
        self.call(bind.text(key).octet(0).table(&[]), (40, 31))
            .map(drop)
    }

    pub fn declare(&mut self, name: &str, kind: Kind) -> Result<Declared> {
        self.declare_with(name, kind, &[])
    }

    pub fn declare_with(
        &mut self,
        name: &str,
        kind: Kind,
        arguments: &[(&str, Field)],
    ) -> Result<Declared> {
        let flags = [
            Kind::Passive,
            Kind::Durable,
            Kind::Exclusive,
            Kind::AutoDelete,
        ];
        let declare = Writer::method((50, 10)).short(0).text(name);
        let is_set = |flag: Kind| match kind {
            Kind::DurableAutoDelete => matches!(flag, Kind::Durable | Kind::AutoDelete),
            _ => flag == kind,
        };
        let declare = declare.bits(&flags.map(is_set));
        let response = self.call(declare.table(&table(arguments)), (50, 11))?;
        let mut reader = Reader(&response);
        Ok(Declared {
            name: reader.text(),
            messages: reader.long(),
            consumers: reader.long(),
        })
    }

    /// Returns the number of messages that are ready for delivery.
    pub fn ready(&mut self, queue: &str) -> u32 {
        self.declare(queue, Kind::Passive).unwrap().messages
    }

    pub fn bind(&mut self, queue: &str, exchange: &str, key: &str) -> Result {
        self.bind_with(queue, exchange, key, &[])
    }

    pub fn bind_with(
        &mut self,
        queue: &str,
        exchange: &str,
        key: &str,
        arguments: &[(&str, Field)],
    ) -> Result {
        let bind = Writer::method((50, 20))
            .short(0)
            .text(queue)
            .text(exchange)
            .text(key);
        self.call(bind.octet(0).table(&table(arguments)), (50, 21))
            .map(drop)
    }

    pub fn unbind(&mut self, queue: &str, exchange: &str, key: &str) -> Result {
        let unbind = Writer::method((50, 50))
            .short(0)
            .text(queue)
            .text(exchange)
            .text(key);
        self.call(unbind.table(&[]), (50, 51)).map(drop)
    }

    pub fn purge(&mut self, queue: &str) -> Result<u32> {
        let purge = Writer::method((50, 30)).short(0).text(queue).octet(0);
        Ok(Reader(&self.call(purge, (50, 31))?).long())
    }

    pub fn delete(&mut self, queue: &str, [if_unused, if_empty]: [bool; 2]) -> Result<u32> {
        let delete = Writer::method((50, 40)).short(0).text(queue);
        Ok(Reader(&self.call(delete.bits(&[if_unused, if_empty]), (50, 41))?).long())
    }

    /// Publishes a persistent message through the default exchange.
    pub fn put(&mut self, queue: &str, body: &str) {
        self.publish("", queue, &Properties::persistent(), body);
    }

    pub fn publish(&mut self, exchange: &str, key: &str, properties: &Properties, body: &str) {
        self.publish_flagged([exchange, key], [false, false], properties, body);
    }

    pub fn publish_flagged(
        &mut self,
        [exchange, key]: [&str; 2],
        [mandatory, immediate]: [bool; 2],
        properties: &Properties,
        body: &str,
    ) {
        let publish = Writer::method((60, 40)).short(0).text(exchange).text(key);
        self.send(publish.bits(&[mandatory, immediate]));
        let header = Writer::method((60, 0)).long_long(body.len() as u64);
        self.frame(2, 1, &header.raw(&properties.encode()).0);
        for chunk in body.as_bytes().chunks(FRAME_MAX as usize - 8) {
            self.frame(3, 1, chunk);
        }
    }

    pub fn get(&mut self, queue: &str, no_ack: bool) -> Result<Option<Message>> {
        self.send(
            Writer::method((60, 70))
                .short(0)
                .text(queue)
                .bits(&[no_ack]),
        );
        loop {
            match self.read_method()? {
                None => {}
                Some((GET_OK, arguments)) => {
                    let mut reader = Reader(&arguments);
                    let message = self.read_delivery(&mut reader);
                    let remaining = reader.long();
                    return Ok(Some(Message {
                        remaining,
                        ..message
                    }));
                }
                Some((id, _)) => {
                    assert_eq!(id, (60, 72));
                    return Ok(None);
                }
            }
        }
    }

    /// Removes all ready messages from a queue and returns their bodies.
    pub fn drain(&mut self, queue: &str) -> Vec<String> {
        let messages = std::iter::from_fn(|| self.get(queue, true).unwrap());
        messages.map(|it| it.body).collect()
    }

    /// Starts a consumer and returns its tag.
    pub fn consume(
        &mut self,
        queue: &str,
        tag: &str,
        [no_ack, exclusive]: [bool; 2],
    ) -> Result<String> {
        let consume = Writer::method((60, 20)).short(0).text(queue).text(tag);
        let consume = consume.bits(&[false, no_ack, exclusive]).table(&[]);
        Ok(Reader(&self.call(consume, (60, 21))?).text())
    }

    pub fn cancel(&mut self, tag: &str) {
        self.call(Writer::method(CANCEL).text(tag).octet(0), (60, 31))
            .unwrap();
    }

    pub fn qos(&mut self, count: u16, global: bool) {
        let qos = Writer::method((60, 10))
            .long(0)
            .short(count)
            .bits(&[global]);
        self.call(qos, (60, 11)).unwrap();
    }

    pub fn ack(&mut self, tag: u64, multiple: bool) {
        self.send(Writer::method(ACK).long_long(tag).bits(&[multiple]));
    }

    pub fn nack(&mut self, tag: u64, [multiple, requeue]: [bool; 2]) {
        self.send(
            Writer::method(NACK)
                .long_long(tag)
                .bits(&[multiple, requeue]),
        );
    }

    pub fn confirm_select(&mut self) -> Result {
        self.call(Writer::method((85, 10)).octet(0), (85, 11))
            .map(drop)
    }

    pub fn tx_select(&mut self) -> Result {
        self.call(Writer::method((90, 10)), (90, 11)).map(drop)
    }

    pub fn commit(&mut self) -> Result {
        self.call(Writer::method((90, 20)), (90, 21)).map(drop)
    }

    pub fn rollback(&mut self) -> Result {
        self.call(Writer::method((90, 30)), (90, 31)).map(drop)
    }
}
