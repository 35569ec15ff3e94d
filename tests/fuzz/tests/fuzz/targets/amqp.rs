//! The bytes that an AMQP client sends after its protocol header.

use bytes::BytesMut;
use oncue_amqp::codec::{self, Frame, FrameKind, Method};
use oncue_amqp::protocol::{HANDSHAKE_FRAME_MAX, Handshake, Machine, Progress, Step};
use oncue_amqp::{Exception, ReplyCode};
use oncue_core::amqp::{FieldTable, Properties};

use crate::harness::{Format, Fuzzer};

const MAX_MESSAGE: usize = 4_096;

/// Drives the state machines as a connection does, with channels that end at once.
struct Driver {
    handshake: Handshake,
    machine: Option<Machine>,
    frame_max: u32,
    has_logged_in: bool,
    is_closed: bool,
    out: BytesMut,
}

impl Driver {
    fn new() -> Self {
        let mut out = BytesMut::new();
        Self {
            handshake: Handshake::start(&mut out),
            machine: None,
            frame_max: HANDSHAKE_FRAME_MAX,
            has_logged_in: false,
            is_closed: false,
            out,
        }
    }

    fn run(&mut self, mut input: &[u8]) -> Result<(), Exception> {
        while !self.is_closed
            && let Some(frame) = Frame::parse(input, self.frame_max)?
        {
            let shorter = Frame::parse(&input[..frame.size() - 1], self.frame_max);
            assert!(matches!(shorter, Ok(None)), "a part of a frame was parsed");
            input = &input[frame.size()..];
            if frame.kind == FrameKind::Method {
                check_round_trip(frame.payload);
            }
            match self.machine {
                Some(_) => self.receive(frame)?,
                None => self.negotiate(frame)?,
            }
        }
        Ok(())
    }

    fn negotiate(&mut self, frame: Frame<'_>) -> Result<(), Exception> {
        match self.handshake.receive(frame)? {
            Progress::Continue => {}
            Progress::LogIn(_) => {
                self.has_logged_in = true;
                self.handshake.tune(&mut self.out);
            }
            Progress::Open(negotiated) => {
                assert!(self.has_logged_in, "a connection opened without a login");
                self.frame_max = negotiated.frame_max;
                self.machine = Some(Machine::new(negotiated.channel_max, MAX_MESSAGE));
            }
            Progress::Close => self.is_closed = true,
        }
        Ok(())
    }

    fn receive(&mut self, frame: Frame<'_>) -> Result<(), Exception> {
        let machine = self.machine.as_mut().expect("an open connection");
        let reserved = machine.assembling() + machine.cost(&frame);
        let step = machine.receive(frame, &mut self.out)?;
        assert!(machine.assembling() <= reserved);
        let result = match step {
            Step::End => Ok(()),
            Step::Publish(message) => {
                assert!(message.body.len() <= MAX_MESSAGE);
                assert!(message.properties.len() + message.body.len() <= reserved);
                match Properties::parse(&message.properties) {
                    Ok(_) => return Ok(()),
                    Err(error) => Err(Exception::new(ReplyCode::PreconditionFailed, error)),
                }
            }
            Step::Method(Method::QueueDeclare(declare)) => {
                match FieldTable::decode(&declare.arguments.0) {
                    Ok(_) => return Ok(()),
                    Err(error) => Err(Exception::new(ReplyCode::PreconditionFailed, error)),
                }
            }
            other => {
                self.is_closed = matches!(other, Step::Close { .. });
                return Ok(());
            }
        };
        machine.channel_ended(frame.channel, result, &mut self.out)
    }
}

fn check_round_trip(payload: &[u8]) {
    if let Ok(method) = Method::decode(payload) {
        let mut encoded = BytesMut::new();
        codec::write_method(&mut encoded, 1, &method);
        let frame = Frame::parse(&encoded, u32::MAX).expect("a valid frame");
        let again = Method::decode(frame.expect("a whole frame").payload);
        assert_eq!(again, Ok(method));
    }
}

#[test]
fn a_connection_allocates_only_what_it_reserved_and_sends_only_valid_frames() {
    Fuzzer::new("amqp", Format::Binary, 3000).run(|input| {
        let mut driver = Driver::new();
        let result = driver.run(input);
        let mut sent = &driver.out[..];
        while !sent.is_empty() {
            let frame = Frame::parse(sent, 4_096).expect("a valid frame");
            let frame = frame.expect("a whole frame");
            Method::decode(frame.payload).expect("a valid method");
            sent = &sent[frame.size()..];
        }
        result.map_err(|error| {
            assert!(error.code.closes_connection(), "{error}");
            error.reply_text().to_string()
        })
    });
}
