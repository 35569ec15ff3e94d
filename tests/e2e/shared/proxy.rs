//! A fault proxy for a test's own server, which breaks connections at a chosen message or byte.

use std::collections::VecDeque;
use std::io::{self, BufReader, Read, Write as _};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::sync::atomic::{AtomicBool, Ordering::SeqCst};
use std::sync::{Arc, Condvar, Mutex, MutexGuard};

use super::database::url_of;
use crate::wait::until;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Way {
    ToServer,
    ToClient,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Damage {
    /// Both ends see the connection close.
    Cut,
    /// Neither end receives anything more, not even the other's close, until [`Proxy::heal`].
    Swallowed,
}

/// The point at which a connection breaks. Logins are never stalled, because each would take
/// seconds to time out.
#[derive(Clone, Copy, Debug)]
pub enum Place {
    AfterMessages(usize),
    AfterBytes(usize),
    /// Before the next message with this type byte.
    Before(u8),
    /// Before the next message that contains this text, even during a login.
    BeforeText(&'static str),
}

#[derive(Clone, Copy, Debug)]
pub struct Trap {
    pub way: Way,
    pub place: Place,
    pub damage: Damage,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Protocol {
    Postgres,
    /// An unknown protocol. Each read counts as one message, and no login is recognised.
    Opaque,
}

#[derive(Default)]
struct Plan {
    server: u16,
    /// The pending faults. Each starts counting when the previous one has fired.
    traps: VecDeque<Trap>,
    /// The fault that applies to every connection, if the network is partitioned.
    partition: Option<Damage>,
    /// The number of connections refused so far, or `None` if new connections are accepted.
    refused: Option<usize>,
    healings: u64,
    is_dropped: bool,
}

impl Plan {
    /// Checks whether a fault fires in this message. If so, returns how many bytes pass first, and
    /// the kind of fault.
    fn meet(&mut self, way: Way, message: &[u8], is_login: bool) -> Option<(usize, Damage)> {
        if let Some(damage) = self.partition {
            return Some((0, damage));
        }
        let counts = |trap: &&mut Trap| {
            let may_stall = !is_login || matches!(trap.place, Place::BeforeText(_));
            trap.way == way && (trap.damage == Damage::Cut || may_stall)
        };
        let passing = match &mut self.traps.front_mut().filter(counts)?.place {
            Place::AfterMessages(left) => count_down(left, 1)?,
            Place::AfterBytes(left) => count_down(left, message.len())?,
            Place::Before(kind) => (message[0] == *kind).then_some(0)?,
            Place::BeforeText(text) => {
                let mut parts = message.windows(text.len());
                parts.any(|part| part == text.as_bytes()).then_some(0)?
            }
        };
        Some((passing, self.traps.pop_front()?.damage))
    }
}

/// Subtracts `step` from `left`. Returns the old value if it was less than `step`.
fn count_down(left: &mut usize, step: usize) -> Option<usize> {
    let rest = (*left < step).then_some(*left);
    *left = left.saturating_sub(step);
    rest
}

#[derive(Default)]
struct Control {
    plan: Mutex<Plan>,
    healed: Condvar,
}

pub struct Proxy {
    pub port: u16,
    control: Arc<Control>,
}

impl Proxy {
    /// Starts a proxy for the PostgreSQL server on the port `database`.
    pub fn to(database: u16) -> Self {
        Self::new(database, Protocol::Postgres)
    }

    /// Starts a proxy for the port `server` that does not parse the protocol, so it also works with
    /// TLS.
    pub fn opaque(server: u16) -> Self {
        Self::new(server, Protocol::Opaque)
    }

    fn new(server: u16, protocol: Protocol) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let proxy = Self {
            port: listener.local_addr().unwrap().port(),
            control: Arc::default(),
        };
        proxy.point_at(server);
        let control = proxy.control.clone();
        std::thread::spawn(move || {
            for client in listener.incoming().flatten() {
                let mut plan = control.plan.lock().unwrap();
                if plan.is_dropped {
                    return;
                } else if let Some(refused) = &mut plan.refused {
                    *refused += 1;
                } else if let Ok(server) = TcpStream::connect(("127.0.0.1", plan.server)) {
                    Line::serve(client, server, protocol, &control);
                }
            }
        });
        proxy
    }

    fn plan(&self) -> MutexGuard<'_, Plan> {
        self.control.plan.lock().unwrap()
    }

    /// Returns the URL for `--store`, which already has a query string.
    pub fn url(&self) -> String {
        url_of(&[self.port]) + "?sslmode=disable"
    }

    pub fn point_at(&self, server: u16) {
        self.plan().server = server;
    }

    pub fn set(&self, trap: Trap) {
        self.plan().traps.push_back(trap);
    }

    /// Breaks six connections in sequence at random bytes, and waits until the last has broken.
    pub fn break_lines(&self, chance: &mut fastrand::Rng) {
        for damage in [Damage::Cut, Damage::Cut, Damage::Swallowed] {
            for way in [Way::ToServer, Way::ToClient] {
                let place = Place::AfterBytes(chance.usize(..4000));
                self.set(Trap { way, place, damage });
            }
        }
        until("the lines to break", || self.has_sprung());
    }

    pub fn has_sprung(&self) -> bool {
        self.plan().traps.is_empty()
    }

    pub fn partition(&self, damage: Damage) {
        self.plan().partition = Some(damage);
    }

    pub fn refuse_new_lines(&self) {
        self.plan().refused = Some(0);
    }

    pub fn has_refused(&self) -> bool {
        self.plan().refused > Some(0)
    }

    /// Clears all faults, and delivers the stalled data to the server late. Returns whether all
    /// pending faults had fired.
    pub fn heal(&self) -> bool {
        let mut plan = self.plan();
        (plan.partition, plan.refused) = (None, None);
        plan.healings += 1;
        self.control.healed.notify_all();
        std::mem::take(&mut plan.traps).is_empty()
    }
}

impl Drop for Proxy {
    fn drop(&mut self) {
        self.heal();
        let mut plan = self.plan();
        plan.is_dropped = true;
        // Wakes the listener.
        let _ = TcpStream::connect(("127.0.0.1", self.port));
    }
}

struct Line {
    client: TcpStream,
    server: TcpStream,
    control: Arc<Control>,
    /// Whether the client is still logging in, which lasts until it prepares a statement.
    is_login: AtomicBool,
    /// If the connection is stalled, the number of times that the proxy had been healed before.
    swallowed: Mutex<Option<u64>>,
}

impl Line {
    fn serve(client: TcpStream, server: TcpStream, protocol: Protocol, control: &Arc<Control>) {
        let line = Arc::new(Self {
            client,
            server,
            control: control.clone(),
            is_login: AtomicBool::new(protocol == Protocol::Postgres),
            swallowed: Mutex::default(),
        });
        for way in [Way::ToServer, Way::ToClient] {
            let line = line.clone();
            std::thread::spawn(move || {
                let _ = line.pump(way, protocol);
                line.stall();
                let _ = line.client.shutdown(Shutdown::Both);
                if way == Way::ToServer {
                    let _ = line.server.shutdown(Shutdown::Write);
                }
            });
        }
    }

    fn pump(&self, way: Way, protocol: Protocol) -> io::Result<()> {
        let (mut from, mut to) = match way {
            Way::ToServer => (BufReader::new(&self.client), &self.server),
            Way::ToClient => (BufReader::new(&self.server), &self.client),
        };
        to.set_nodelay(true)?;
        // A client's first message has no type byte.
        let mut has_type = way == Way::ToClient;
        loop {
            let message = match protocol {
                Protocol::Postgres => read_message(&mut from, has_type)?,
                Protocol::Opaque => read_some(&mut from)?,
            };
            has_type = true;
            if matches!(message[..], [b'P', _, _, _, _, 1..=255, ..]) {
                self.is_login.store(false, SeqCst);
            }
            let (passing, damage) = self.fate(way, &message);
            to.write_all(&message[..passing])?;
            match damage {
                None => {}
                Some(Damage::Swallowed) if way == Way::ToServer => {
                    self.stall();
                    to.write_all(&message[passing..])?;
                }
                Some(_) => return Ok(()),
            }
        }
    }

    fn fate(&self, way: Way, message: &[u8]) -> (usize, Option<Damage>) {
        let mut swallowed = self.swallowed.lock().unwrap();
        if swallowed.is_some() {
            return (0, Some(Damage::Swallowed));
        }
        let mut plan = self.control.plan.lock().unwrap();
        let Some((passing, damage)) = plan.meet(way, message, self.is_login.load(SeqCst)) else {
            return (message.len(), None);
        };
        *swallowed = (damage == Damage::Swallowed).then_some(plan.healings);
        (passing, Some(damage))
    }

    /// If the connection is stalled, waits until the proxy is healed.
    fn stall(&self) {
        let swallowed = *self.swallowed.lock().unwrap();
        let plan = self.control.plan.lock().unwrap();
        let is_unhealed = |plan: &mut Plan| Some(plan.healings) == swallowed;
        drop(self.control.healed.wait_while(plan, is_unhealed));
    }
}

/// Reads one PostgreSQL message: an optional type byte, a length that includes itself, and the
/// payload.
fn read_message(from: &mut impl Read, has_type: bool) -> io::Result<Vec<u8>> {
    let start = usize::from(has_type);
    let mut message = vec![0; start + 4];
    from.read_exact(&mut message)?;
    let length = u32::from_be_bytes(*message.last_chunk().unwrap());
    message.resize(start + length as usize, 0);
    from.read_exact(&mut message[start + 4..])?;
    Ok(message)
}

fn read_some(from: &mut impl Read) -> io::Result<Vec<u8>> {
    let mut bytes = [0; 16 << 10];
    match from.read(&mut bytes)? {
        0 => Err(io::ErrorKind::UnexpectedEof.into()),
        length => Ok(bytes[..length].to_vec()),
    }
}
