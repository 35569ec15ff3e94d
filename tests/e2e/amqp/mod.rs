//! AMQP 0-9-1 against the real binary.

mod client;
mod connections;
mod consuming;
mod crossing;
mod dead_letter_keys;
mod declared;
mod exchange_rights;
mod failover;
mod frames;
mod interruptions;
mod limits;
mod no_ack;
mod operating;
mod publishing;
mod raw;
mod reports;
mod rights;
mod routing;

use crate::host::{Dirs, Host};

/// The flags that turn AMQP on, on a free port.
const LISTEN: [&str; 2] = ["--amqp-listen", "127.0.0.1:0"];

/// Starts a host with AMQP turned on, and returns it with its AMQP address.
pub fn start(dirs: &Dirs, flags: &[&str]) -> (Host, String) {
    let host = dirs.start_with(&[&LISTEN[..], flags].concat(), &[]);
    let address = address_of(&host);
    (host, address)
}

/// Returns the AMQP address, which ends the host's ready line.
pub fn address_of(host: &Host) -> String {
    let out = host.out();
    let line = out.lines().next().unwrap();
    line.rsplit_once("://").unwrap().1.to_owned()
}
