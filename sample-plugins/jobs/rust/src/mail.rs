//! Sends mail over SMTP with STARTTLS. Sending is outside the unit of work, so a retry repeats it.

use std::io::{BufRead as _, BufReader, Read, Write};

use base64::prelude::{BASE64_STANDARD, Engine as _};
use oncue_kit::{Result, Value, json, net, reject, retry};
use serde::Deserialize;

use crate::setting;

/// The number of bytes whose Base64 form fills one line of a mail.
const LINE_BYTES: usize = 57;

#[derive(Deserialize)]
pub struct Mail {
    to: String,
    subject: String,
    text: String,
}

pub fn send(mail: Mail) -> Result<Value> {
    let Mail { to, subject, text } = &mail;
    let is_plain = |c: char| c.is_ascii_graphic() && !"<>,".contains(c);
    if !to.contains('@') || !to.chars().all(is_plain) {
        return Err(reject(format!("{to:?} is not a mail address")));
    }
    let (host, from) = (setting("smtp-host")?, setting("smtp-from")?);
    let mut plain = net::Stream::connect(&host, setting("smtp-port")?.parse()?)?;
    expect(&mut plain, "220")?;
    exchange(&mut plain, "EHLO oncue", "250")?;
    exchange(&mut plain, "STARTTLS", "220")?;
    // The host verifies the server's certificate.
    let mut server = plain.start_tls()?;
    exchange(&mut server, "EHLO oncue", "250")?;
    exchange(&mut server, &format!("MAIL FROM:<{from}>"), "250")?;
    exchange(&mut server, &format!("RCPT TO:<{to}>"), "250")?;
    exchange(&mut server, "DATA", "354")?;
    let mut data = format!(
        "From: {from}\r\nTo: {to}\r\nSubject: =?utf-8?B?{}?=\r\nMIME-Version: 1.0\r\n\
         Content-Type: text/plain; charset=utf-8\r\nContent-Transfer-Encoding: base64\r\n\r\n",
        BASE64_STANDARD.encode(subject)
    );
    for line in text.as_bytes().chunks(LINE_BYTES) {
        data += &(BASE64_STANDARD.encode(line) + "\r\n");
    }
    exchange(&mut server, &(data + "."), "250")?;
    // The server has accepted the mail, so an error now must not cause a second one.
    let _ = exchange(&mut server, "QUIT", "221");
    Ok(json!({"to": to}))
}

fn exchange(server: &mut (impl Read + Write), command: &str, code: &str) -> Result {
    server.write_all(format!("{command}\r\n").as_bytes())?;
    server.flush()?;
    expect(server, code)
}

/// Reads one reply, which may have several lines, and checks its code.
fn expect(server: &mut impl Read, code: &str) -> Result {
    for line in BufReader::new(server).lines() {
        let line = line?;
        match line.strip_prefix(code) {
            Some(rest) if rest.starts_with('-') => {}
            Some(_) => return Ok(()),
            None => return Err(retry(format!("the mail server replied {line:?}"))),
        }
    }
    Err(retry("the mail server closed the connection"))
}
