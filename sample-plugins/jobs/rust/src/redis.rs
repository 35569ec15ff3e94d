//! Increments a counter in Redis. The increment is outside the unit of work, so a retry repeats it.

use std::io::{BufRead as _, BufReader, Write as _};

use oncue_kit::{Result, Value, json, net, retry};
use serde::Deserialize;

use crate::setting;

#[derive(Deserialize)]
pub struct Counter {
    key: String,
}

pub fn increment(Counter { key }: Counter) -> Result<Value> {
    let (host, port) = (setting("redis-host")?, setting("redis-port")?.parse()?);
    let mut server = net::Stream::connect(&host, port)?;
    let command = format!("*2\r\n$4\r\nINCR\r\n${}\r\n{key}\r\n", key.len());
    server.write_all(command.as_bytes())?;
    server.flush()?;
    let mut reply = String::new();
    BufReader::new(server).read_line(&mut reply)?;
    match reply.trim_end().strip_prefix(':') {
        Some(count) => Ok(json!({"count": count.parse::<i64>()?})),
        None => Err(retry(format!("Redis replied {reply:?}"))),
    }
}
