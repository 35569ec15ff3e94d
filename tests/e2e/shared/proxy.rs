//! A proxy in front of a test's PostgreSQL that breaks the line at a chosen message or byte.

use std::collections::VecDeque;
use std::io::{self, BufReader, Read, Write as _};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::sync::atomic::{AtomicBool, Ordering::SeqCst};
use std::sync::{Arc, Condvar, Mutex, MutexGuard};

use super::database::url_of;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Way {
    ToDatabase,
    ToHost,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Damage {
    /// Both ends see the line close.
    Cut,
    /// Neither end hears anything more, not even of the other's close, until [`Proxy::heal`].
    Swallowed,
}

/// Where a line breaks. A login is never swallowed, as each would take seconds.
#[derive(Clone, Copy, Debug)]
pub enum Place {
    AfterMessages(usize),
    AfterBytes(usize),
    /// Before the next message with this type byte.
    Before(u8),
}

#[derive(Clone, Copy, Debug)]
pub struct Trap {
    pub way: Way,
    pub place: Place,
    pub damage: Damage,
}

#[derive(Default)]
struct Plan {
    database: u16,
    /// Each begins to count when the one before it has sprung.
    traps: VecDeque<Trap>,
    /// What happens to every line.
    partition: Option<Damage>,
    /// While new lines are refused: how many were.
    refused: Option<usize>,
    healings: u64,
    is_dropped: bool,
}

impl Plan {
    /// If the line breaks in this message: how many of its bytes pass, and what happens then.
    fn meet(&mut self, way: Way, message: &[u8], is_login: bool) -> Option<(usize, Damage)> {
        if let Some(damage) = self.partition {
            return Some((0, damage));
        }
        let counts =
            |trap: &&mut Trap| trap.way == way && (trap.damage == Damage::Cut || !is_login);
        let passing = match &mut self.traps.front_mut().filter(counts)?.place {
            Place::AfterMessages(left) => count_down(left, 1)?,
            Place::AfterBytes(left) => count_down(left, message.len())?,
            Place::Before(kind) => (message[0] == *kind).then_some(0)?,
        };
        Some((passing, self.traps.pop_front()?.damage))
    }
}

/// Answers the rest when that is less than `step`.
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
    port: u16,
    control: Arc<Control>,
}

impl Proxy {
    pub fn to(database: u16) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let proxy = Self {
            port: listener.local_addr().unwrap().port(),
            control: Arc::default(),
        };
        proxy.point_at(database);
        let control = proxy.control.clone();
        std::thread::spawn(move || {
            for host in listener.incoming().flatten() {
                let mut plan = control.plan.lock().unwrap();
                if plan.is_dropped {
                    return;
                } else if let Some(refused) = &mut plan.refused {
                    *refused += 1;
                } else if let Ok(database) = TcpStream::connect(("127.0.0.1", plan.database)) {
                    Line::serve(host, database, &control);
                }
            }
        });
        proxy
    }

    fn plan(&self) -> MutexGuard<'_, Plan> {
        self.control.plan.lock().unwrap()
    }

    /// It has a query.
    pub fn url(&self) -> String {
        url_of(&[self.port]) + "?sslmode=disable"
    }

    pub fn point_at(&self, database: u16) {
        self.plan().database = database;
    }

    pub fn set(&self, trap: Trap) {
        self.plan().traps.push_back(trap);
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

    /// Ends all faults. What was swallowed on its way to the database arrives there now, late.
    /// True when all traps had sprung.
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
    host: TcpStream,
    database: TcpStream,
    control: Arc<Control>,
    /// The host has prepared no statement yet.
    is_login: AtomicBool,
    /// The healings there had been when it was swallowed.
    swallowed: Mutex<Option<u64>>,
}

impl Line {
    fn serve(host: TcpStream, database: TcpStream, control: &Arc<Control>) {
        let line = Arc::new(Self {
            host,
            database,
            control: control.clone(),
            is_login: AtomicBool::new(true),
            swallowed: Mutex::default(),
        });
        for way in [Way::ToDatabase, Way::ToHost] {
            let line = line.clone();
            std::thread::spawn(move || {
                let _ = line.pump(way);
                line.stall();
                let _ = line.host.shutdown(Shutdown::Both);
                if way == Way::ToDatabase {
                    let _ = line.database.shutdown(Shutdown::Write);
                }
            });
        }
    }

    fn pump(&self, way: Way) -> io::Result<()> {
        let (mut from, mut to) = match way {
            Way::ToDatabase => (BufReader::new(&self.host), &self.database),
            Way::ToHost => (BufReader::new(&self.database), &self.host),
        };
        to.set_nodelay(true)?;
        // A client's first message has no type.
        let mut has_type = way == Way::ToHost;
        loop {
            let message = read_message(&mut from, std::mem::replace(&mut has_type, true))?;
            if matches!(message[..], [b'P', _, _, _, _, 1..=255, ..]) {
                self.is_login.store(false, SeqCst);
            }
            let (passing, damage) = self.fate(way, &message);
            to.write_all(&message[..passing])?;
            match damage {
                None => {}
                Some(Damage::Swallowed) if way == Way::ToDatabase => {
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

    /// If the line is swallowed, waits until the proxy is healed.
    fn stall(&self) {
        let swallowed = *self.swallowed.lock().unwrap();
        let plan = self.control.plan.lock().unwrap();
        let is_unhealed = |plan: &mut Plan| Some(plan.healings) == swallowed;
        drop(self.control.healed.wait_while(plan, is_unhealed));
    }
}

/// A type byte, a length that counts itself, and the rest.
fn read_message(from: &mut impl Read, has_type: bool) -> io::Result<Vec<u8>> {
    let start = usize::from(has_type);
    let mut message = vec![0; start + 4];
    from.read_exact(&mut message)?;
    let length = u32::from_be_bytes(*message.last_chunk().unwrap());
    message.resize(start + length as usize, 0);
    from.read_exact(&mut message[start + 4..])?;
    Ok(message)
}
