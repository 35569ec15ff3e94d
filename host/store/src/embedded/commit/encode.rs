//! Rows that are made by who submits a unit, so that the committer, of which there is one, need
//! not: the row of a body is its checksum and a copy of it.
//!
//! What is made here is a guess: the committer uses a row if the queue still has the number that
//! stands in it, and else makes it anew. Puts that a task may take before they are durable have
//! none, since most of them are never written (`host/docs/design/durability.md`).

use std::sync::atomic::Ordering;

use oncue_core::unit_of_work::{Put, Unit};

use super::uncommitted::may_be_taken;
use crate::embedded::format::body_row::{BodyRow, EncodedBody};
use crate::embedded::format::codec::share_from;
use crate::embedded::format::layout;
use crate::embedded::state::StoreState;

/// Longer bodies are left to the committer, in bytes: with all that wait for it in two copies, a
/// host under many large puts would hold twice as much.
const ENCODED_BYTES_MAX: usize = 16 * 1024;

impl StoreState {
    /// Makes the rows of a unit's bodies: one for each put, or none at all. The bodies are seen in
    /// their rows from then on, so that they are in memory once.
    pub(crate) fn encode_bodies(&self, unit: &mut Unit) -> Vec<Option<EncodedBody>> {
        if !unit.puts.iter().any(is_simple) || self.is_awaited(unit) {
            return Vec::new();
        }
        let puts = unit.puts.iter_mut();
        puts.map(|put| is_simple(put).then(|| self.encode_body(put))?)
            .collect()
    }

    fn encode_body(&self, put: &mut Put) -> Option<EncodedBody> {
        let queue = self.numbers.get(&put.queue)?;
        put.header.size = put.body.len() as u64;
        let key = layout::body(put.header.id.sequence.0);
        let row = BodyRow::seal(&key, queue, &put.header, 0, &put.body);
        let start = row.len().checked_sub(put.body.len())?;
        put.body = share_from(row.clone(), start);
        Some(EncodedBody { queue, row })
    }

    /// Whether a task waits for the unit's one put and may take it before it is durable.
    fn is_awaited(&self, unit: &Unit) -> bool {
        let [put] = &*unit.puts else {
            return false;
        };
        self.is_tracking.load(Ordering::Acquire)
            && may_be_taken(unit, put)
            && self.uncommitted.lock().is_tracked(&put.queue)
    }
}

/// Whether a put has a row, with the whole of a short body in it.
fn is_simple(put: &Put) -> bool {
    put.header.persistent && put.body.len() <= ENCODED_BYTES_MAX
}

/// Bytes of rows beside the bodies that they were made of, which their putters may still hold.
pub(crate) fn weight(encoded: &[Option<EncodedBody>]) -> u64 {
    let rows = encoded.iter().flatten();
    rows.map(|encoded| encoded.row.len() as u64).sum()
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use oncue_core::message::{Header, MessageId, Sequence};
    use oncue_core::time::Timestamp;

    use super::*;
    use crate::embedded::batch::{Batch, Progress};
    use crate::embedded::format::codec::Record;
    use crate::embedded::format::layout::Space;

    fn header(body: &Bytes) -> Header {
        Header {
            id: MessageId {
                origin: 1,
                sequence: Sequence(9),
            },
            correlation_id: None,
            reply_to: None,
            group: None,
            group_sequence: None,
            priority: 4,
            persistent: true,
            content_type: None,
            properties: Vec::new(),
            put_time: Timestamp(1),
            expires: None,
            hop_count: 0,
            put_by: None,
            size: body.len() as u64,
        }
    }

    #[test]
    fn a_row_is_used_while_its_queue_has_the_number_in_it_and_else_made_anew() {
        let body = Bytes::from_static(b"a body longer than a row that stands in place");
        let (header, key) = (header(&body), layout::body(9));
        for (encoded, planned) in [(2, 2), (2, 3)] {
            let row = BodyRow::seal(&key, encoded, &header, 0, &body);
            let made = row.as_ptr();
            let encoded = EncodedBody {
                queue: encoded,
                row,
            };
            let mut batch = Batch::new(Progress::default());
            let row = batch.plan_body(planned, &header, &body, 0, Some(encoded));
            assert_eq!(row.as_ptr() == made, planned == 2, "{planned}");
            let record = Record::open(Space::Body, &key, row).expect("its checksum is right");
            let read = BodyRow::read(&key, record).expect("it is whole");
            assert_eq!(read.queue, planned);
            assert_eq!(read.into_parts(), (header.clone(), body.clone()));
        }
    }
}
