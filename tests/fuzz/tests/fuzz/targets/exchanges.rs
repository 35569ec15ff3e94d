//! The messages that a worker sends while it runs a task. An input is a sequence of JSON values,
//! each a stream frame or a whole request, which are sent as MessagePack. The placeholders `SEAT`,
//! `TASK` and `NEXT_ID` are replaced with real ids.

use std::sync::Arc;

use oncue_core::admission::Resources;
use oncue_core::message::MessageId;
use oncue_manager::Handle;
use oncue_manager::contract::link::{decode, encode};
use oncue_manager::contract::status::HostEvent;
use oncue_manager::contract::task::TaskId;
use oncue_manager::contract::worker::{Offer, WorkerRights};
use oncue_manager::contract::worker_protocol::frames::{Down, Order, Step, Up};
use oncue_manager::contract::worker_protocol::stream::Stream;
use oncue_manager::contract::worker_protocol::{Join, PROTOCOL, Poll, Request, Response, Segment};
use serde_json::{Deserializer, Value, json};

use super::guest::{NAME, check_bounds, furnish};
use super::host::{Host, NoTasks};
use crate::harness::{Answer, Format, Fuzzer, alone, coded, read_input, seed_path};

/// The ids that the manager has assigned to the worker.
struct Told {
    seat: u64,
    task: TaskId,
    id: MessageId,
}

impl Told {
    fn anything() -> Self {
        Self {
            seat: 1,
            task: TaskId(1),
            id: "0".repeat(24).parse().expect("an id"),
        }
    }

    /// Fills in an input's placeholders, and splits it into requests and stream frames.
    fn read(&self, input: &[u8]) -> Result<(Vec<Value>, Vec<Value>), String> {
        let text = String::from_utf8_lossy(input)
            .replace("SEAT", &self.seat.to_string())
            .replace("TASK", &self.task.0.to_string())
            .replace("NEXT_ID", &self.id.to_string());
        let values: Result<Vec<Value>, _> = Deserializer::from_str(&text).into_iter().collect();
        let is_request = |value: &Value| value.get("Join").or(value.get("Poll")).is_some();
        Ok(values
            .map_err(|_| "not JSON")?
            .into_iter()
            .partition(is_request))
    }
}

/// A worker that follows the protocol, except for sending the fuzzed input.
struct Worker<'a> {
    owner: &'a Handle,
    seat: u64,
    number: u64,
    stream: Stream,
}

impl Worker<'_> {
    async fn send(&self, request: &Value) -> Result<Response, String> {
        let request = encode(request).expect("it is encoded");
        let answer = self
            .owner
            .workers()
            .exchange(None, WorkerRights::all("farm"), request)
            .await;
        Ok(decode(&answer.map_err(coded)?).expect("the answer is readable"))
    }

    /// Opens a worker session. The worker reports the plugin as loaded only in its first term.
    async fn join(&mut self, term: u64) {
        let capacity = Resources {
            slots: 1,
            memory: 1 << 30,
            fuel: 1 << 40,
        };
        let mut offer = Offer::new("ada".parse().expect("a name"), capacity, 1);
        offer
            .components
            .extend((term == 1).then(|| (NAME.to_owned(), Ok(()))));
        let join = Request::Join(Join {
            protocol: PROTOCOL,
            incarnation: 1,
            term,
            offer,
        });
        if let Ok(Response::Joined { seat, .. }) = self.send(&json!(join)).await {
            self.seat = seat;
        }
    }

    /// Polls the manager once. Returns an error with the reason if the worker session has ended.
    async fn poll(&mut self, may_wait: bool) -> Answer {
        self.number += 1;
        let (seat, number, segment) = (self.seat, self.number, self.stream.segment());
        let poll = Request::Poll(Poll {
            seat,
            number,
            may_wait,
            max_bytes: None,
            segment,
        });
        match self.send(&json!(poll)).await? {
            Response::Segment(segment) => {
                self.stream.accept(&segment).map_err(|why| why.to_string())
            }
            other => Err(format!("{other:?}").replace('"', "")),
        }
    }

    async fn first_window(&mut self) -> Told {
        loop {
            match self.stream.read(u64::MAX).expect("a frame") {
                Some((Down::Task(task, Order::Window(window)), _)) => {
                    let id = window.ids.and_then(|mut ids| ids.pop()).expect("an id");
                    return Told {
                        seat: self.seat,
                        task,
                        id,
                    };
                }
                Some(_) => {}
                None => self.poll(true).await.expect("a seat"),
            }
        }
    }

    /// Sends the input to the manager, and then reports that the task has ended.
    async fn play(&mut self, told: &Told, input: &[u8]) -> Answer {
        let (requests, frames) = told.read(input)?;
        frames.iter().for_each(|frame| self.stream.write(frame));
        let step = Step::Finished(Box::default(), None);
        self.stream.write(&Up::Step {
            task: told.task,
            call: 0,
            step,
        });
        self.poll(false).await?;
        for request in &requests {
            self.send(request).await?;
        }
        Ok(())
    }

    async fn until_expelled(&mut self) -> Answer {
        loop {
            self.poll(true).await?;
            tokio::task::yield_now().await;
        }
    }
}

/// Runs one task with `input`. Returns whether the manager accepted the input, and how many
/// messages the task committed.
async fn run_task(owner: &Handle, input: &[u8]) -> (Answer, u64) {
    let (server, mut events) = (owner.clone(), owner.events());
    tokio::spawn(async move { server.workers().serve().await });
    let mut worker = Worker {
        owner,
        seat: 0,
        number: 0,
        stream: Stream::default(),
    };
    worker.join(1).await;
    furnish(owner, "runs-on = ['worker']", Vec::new()).await;
    let told = worker.first_window().await;
    let is_end = |event| matches!(event, HostEvent::TaskEnded { task, .. } if task == told.task);
    let mut ended = async || while !is_end(events.recv().await.expect("an event")) {};
    let mut answer = worker.play(&told, input).await;
    if answer.is_ok() {
        tokio::select! {
            () = ended() => {}
            why = worker.until_expelled() => answer = why,
        }
    }
    // The clock is frozen, so only joining again releases the old session's tasks.
    worker.join(u64::MAX).await;
    if answer.is_err() {
        ended().await;
    }
    (
        answer,
        owner
            .tasks()
            .get(told.task)
            .await
            .expect("a record")
            .committed,
    )
}

#[test]
fn the_steps_of_an_input_reach_the_task() {
    let _turn = alone();
    let host = Host::start(Arc::new(NoTasks));
    let input = read_input(&seed_path("exchanges/guesses"));
    assert_eq!(host.wait(run_task(&host.handle, &input)), (Ok(()), 1));
    assert_eq!(host.headers("out")[0].group.as_deref(), Some("customer"));
}

#[test]
fn whatever_a_worker_sends_stays_within_grants_and_loses_no_message() {
    Fuzzer::new("exchanges", Format::Text, 400).run(|input| {
        let (_, frames) = Told::anything().read(input)?;
        let host = Host::start(Arc::new(NoTasks));
        let (answer, committed) = host.wait(run_task(&host.handle, input));
        assert_eq!(host.headers("closed").len(), 1, "no grant names this queue");
        let put = host.headers("out");
        put.iter().for_each(check_bounds);
        if committed == 0 {
            let kept = [NAME, "side", "oncue.dead-letter"].map(|name| host.headers(name).len());
            assert_eq!(kept.iter().sum::<usize>(), 2, "{kept:?}");
            // A request is committed before its unit of work.
            assert!(put.is_empty() || json!(frames).to_string().contains("Request"));
        }
        answer
    });
}

#[test]
fn a_stream_of_any_bytes_has_the_same_frames_however_it_is_cut() {
    let as_stream = |seed: &[u8]| {
        let (mut stream, (_, frames)) = (
            Stream::default(),
            Told::anything().read(seed).expect("JSON"),
        );
        frames.iter().for_each(|frame| stream.write(frame));
        stream.segment().bytes.to_vec()
    };
    let fuzzer = Fuzzer::new("exchanges", Format::Binary, 1000);
    fuzzer.with_seeds_as(as_stream).run(|bytes| {
        let whole = frame_lengths(bytes, usize::MAX);
        assert_eq!(frame_lengths(bytes, 61), whole);
        whole.map(drop)
    });
}

/// Feeds `bytes` to a stream, `step` bytes at a time, and returns the lengths of the decoded
/// frames. Each segment repeats all earlier bytes, as happens when responses are lost.
fn frame_lengths(bytes: &[u8], step: usize) -> Result<Vec<u64>, String> {
    let (mut stream, mut lengths) = (Stream::default(), Vec::new());
    for end in (0..bytes.len()).step_by(step).chain([bytes.len()]) {
        let segment = Segment {
            bytes: bytes[..end].to_vec().into(),
            ..Segment::default()
        };
        stream.accept(&segment).expect("it is in sequence");
        while let Some((_, length)) = stream.read::<Up>(1 << 20).map_err(|why| why.to_string())? {
            lengths.push(length);
        }
    }
    Ok(lengths)
}
