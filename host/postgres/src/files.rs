//! The files that hosts share through the database: small documents that are replaced atomically,
//! and large contents that are addressed by digest.
//!
//! No statement here locks the lease, so none can delay a commit or a failover.

use std::io;

use crate::{Postgres, Session};

/// The size of the chunks in which a file is stored and transferred, in bytes. A shorter chunk
/// marks the end of the file, so a file whose size is an exact multiple ends with an empty chunk.
const PART: usize = 1 << 20;

/// The maximum size of a [`Document`] body, in bytes.
const MAX_DOCUMENT: usize = 16 << 20;

/// The average number of bytes that the database hashes for each poll of an unchanged document. A
/// larger document is not hashed at every poll.
const HASHED_PER_POLL: usize = 64 << 10;

/// A conditional write of a document: a small file that hosts share through the database and
/// replace atomically.
#[derive(Debug, Default)]
pub struct Document<'a> {
    pub name: &'a str,
    pub body: &'a [u8],
    /// The digests of the uploaded files that this document refers to. These files are protected
    /// from garbage collection.
    pub needs: &'a [&'a str],
    /// The expected current revision. The write fails if the document in the database has a
    /// different revision.
    pub replaces: &'a str,
    /// The digests of the files that the caller has just uploaded for this document.
    ///
    /// The write fails unless each file exists and was uploaded in the last 30 minutes. An older
    /// file could be garbage-collected before the write completes.
    pub uploaded: &'a [&'a str],
    /// The id of the host process that must currently own the store for the document to be written.
    /// `None` lets any host write it.
    pub owner: Option<u64>,
}

/// File storage inside the PostgreSQL database, through which hosts share files such as plugins. It
/// uses a dedicated connection.
pub struct Files {
    session: Session,
    repairable: Option<Repairable>,
}

/// The last read or written revision of the document that [`Files::read`] repairs.
struct Repairable {
    name: &'static str,
    revision: String,
    body: Vec<u8>,
    /// The SHA-256 digest of `body`, as computed by the database.
    digest: Vec<u8>,
    /// The number of polls since the digest last matched.
    unverified_polls: usize,
}

impl Repairable {
    /// Counts a poll, and returns whether that poll should compare the digest.
    fn count_poll(&mut self) -> bool {
        self.unverified_polls = self.unverified_polls.saturating_add(1);
        self.unverified_polls >= self.body.len().div_ceil(HASHED_PER_POLL)
    }
}

impl Files {
    #[must_use]
    pub fn new(database: &Postgres) -> Self {
        Self {
            session: database.session(),
            repairable: None,
        }
    }

    /// Creates a client whose [`Self::read`] writes the document `name` again if its body has
    /// changed without a new revision. No host makes such a change, so the body is damaged.
    ///
    /// The caller must pass a revision as `known` only if the body of that revision was valid.
    #[must_use]
    pub fn repairing(database: &Postgres, name: &'static str) -> Self {
        Self {
            session: database.session(),
            repairable: Some(Repairable {
                name,
                revision: String::new(),
                body: Vec::new(),
                digest: Vec::new(),
                unverified_polls: 0,
            }),
        }
    }

    /// Returns the revision and body of the document `name`, or `None` if it has not changed since
    /// the revision passed as `known`.
    ///
    /// A document that was never written has an empty body.
    pub fn read(&mut self, name: &str, known: &str) -> io::Result<Option<(String, Vec<u8>)>> {
        let copy = self.repairable.as_mut().filter(|it| it.name == name);
        let wants_digest = copy.is_some_and(Repairable::count_poll);
        let sql = "SELECT length(body), revision::text, CASE WHEN $2 THEN sha256(body) END
            FROM documents WHERE name = $1";
        let row = self.session.one(sql, &[&name, &wants_digest])?;
        let mut length = row.get::<_, i32>(0).unsigned_abs() as usize;
        if row.get::<_, &str>(1) == known {
            let digest: Option<&[u8]> = row.get(2);
            let Some(repaired) = self.repair(name, known, length, digest)? else {
                return Ok(None);
            };
            length = repaired;
        }
        let length = within_bound(name, length)?;
        let sql = "SELECT revision::text, body, sha256(body) FROM documents WHERE name = $1";
        let Some(row) = self.session.bulk(length, sql, &[&name])?.pop() else {
            return Ok(None);
        };
        let (revision, body): (String, Vec<u8>) = (row.get(0), row.get(1));
        self.remember(name, &revision, &body, row.get(2));
        Ok(Some((revision, body)))
    }

    /// Writes the remembered body of `revision` again if it does not have the `stored` length or
    /// the stored `digest`. Returns the length of that body, or `None` if no repair is needed or
    /// possible.
    fn repair(
        &mut self,
        name: &str,
        revision: &str,
        stored: usize,
        digest: Option<&[u8]>,
    ) -> io::Result<Option<usize>> {
        let copy = self.repairable.as_mut();
        let copy = copy.filter(|it| it.name == name && it.revision == revision);
        // An empty copy may have been read after the damage.
        let Some(copy) = copy.filter(|it| !it.body.is_empty()) else {
            return Ok(None);
        };
        let length = copy.body.len();
        let damage = match digest {
            _ if stored != length => format!("{stored} bytes instead of {length}"),
            Some(digest) if digest != copy.digest.as_slice() => "its contents changed".to_owned(),
            Some(_) => {
                copy.unverified_polls = 0;
                return Ok(None);
            }
            None => return Ok(None),
        };
        // The new revision makes hosts that have read the damaged body read the document again.
        let sql = "UPDATE documents SET revision = DEFAULT, body = $2
            WHERE name = $1 AND revision::text = $3";
        self.session
            .bulk(length, sql, &[&name, &copy.body, &revision])?;
        tracing::warn!(
            "the list of {name} in the database was damaged ({damage}), and has been written again"
        );
        Ok(Some(length))
    }

    fn remember(&mut self, name: &str, revision: &str, body: &[u8], digest: &[u8]) {
        if let Some(copy) = self.repairable.as_mut().filter(|it| it.name == name) {
            revision.clone_into(&mut copy.revision);
            body.clone_into(&mut copy.body);
            digest.clone_into(&mut copy.digest);
        }
    }

    /// Replaces a stored document and returns its new revision. Returns `None` without writing if a
    /// precondition in `new` fails, such as the expected revision.
    pub fn write(&mut self, new: &Document<'_>) -> io::Result<Option<String>> {
        let sql = "UPDATE documents SET revision = DEFAULT, body = $2, needs = $3
            WHERE name = $1 AND revision::text = $4
            AND cardinality($5::text[]) = (SELECT count(*) FROM contents
                WHERE digest = ANY($5) AND part = 0 AND uploaded > now() - interval '30 minutes')
            AND ($6::bigint IS NULL OR $6 = (SELECT nonce FROM lease))
            RETURNING revision::text, sha256(body)";
        let owner = new.owner.map(u64::cast_signed);
        let rows = self.session.bulk(
            within_bound(new.name, new.body.len())?,
            sql,
            &[
                &new.name,
                &new.body,
                &new.needs,
                &new.replaces,
                &new.uploaded,
                &owner,
            ],
        )?;
        let Some(row) = rows.first() else {
            return Ok(None);
        };
        let revision: String = row.get(0);
        self.remember(new.name, &revision, new.body, row.get(1));
        Ok(Some(revision))
    }

    /// Returns the store metadata saved under `name` by [`Self::record_fact`], if any.
    pub fn fact(&mut self, name: &str) -> io::Result<Option<String>> {
        let sql = "SELECT convert_from(body, 'UTF8') FROM documents WHERE name = $1";
        let rows = self.session.query(sql, &[&name])?;
        Ok(rows.first().map(|row| row.get(0)))
    }

    /// Returns the same as [`Self::fact`], but as bytes, so that a damaged value is not an error.
    pub fn raw_fact(&mut self, name: &str) -> io::Result<Option<Vec<u8>>> {
        let sql = "SELECT body FROM documents WHERE name = $1";
        let rows = self.session.query(sql, &[&name])?;
        Ok(rows.first().map(|row| row.get(0)))
    }

    /// Records a named piece of metadata about the store. An existing value is only replaced if
    /// `overwrites` is set.
    pub fn record_fact(&mut self, name: &str, text: &str, overwrites: bool) -> io::Result<()> {
        let sql = "INSERT INTO documents (name, body) VALUES ($1, $2)
            ON CONFLICT (name) DO UPDATE SET body = $2 WHERE $3 AND documents.body <> $2";
        let body = text.as_bytes();
        let recorded = self.session.query(sql, &[&name, &body, &overwrites]);
        recorded.map(drop)
    }

    pub fn upload(&mut self, digest: &str, bytes: &[u8]) -> io::Result<()> {
        let sql = "INSERT INTO contents (digest, part, bytes) VALUES ($1, $2, $3)
            ON CONFLICT (digest, part) DO UPDATE SET bytes = $3, uploaded = now()";
        let full = bytes.chunks_exact(PART);
        let last = full.remainder();
        for (part, bytes) in (0_i32..).zip(full.chain([last])) {
            self.session
                .bulk(bytes.len(), sql, &[&digest, &part, &bytes])?;
        }
        Ok(())
    }

    /// Downloads the file with the given digest, chunk by chunk. Stops early once more than `max`
    /// bytes have been read.
    ///
    /// The result may be incomplete, so the caller must verify it against the digest.
    pub fn download(&mut self, digest: &str, max: u64) -> io::Result<Vec<u8>> {
        let sql = "SELECT bytes FROM contents WHERE digest = $1 AND part = $2";
        let mut all = Vec::new();
        for part in 0_i32.. {
            let rows = self.session.bulk(PART, sql, &[&digest, &part])?;
            let bytes: &[u8] = rows.first().map(|row| row.get(0)).unwrap_or_default();
            all.extend_from_slice(bytes);
            if bytes.len() < PART || all.len() as u64 > max {
                break;
            }
        }
        Ok(all)
    }

    /// Deletes uploaded files that are over an hour old and that no [`Document`] refers to. Files
    /// are stored in chunks, and one call deletes at most 32 chunks.
    pub fn prune(&mut self) -> io::Result<()> {
        // PostgreSQL rechecks the outer condition for a part that is uploaded concurrently.
        let sql = "DELETE FROM contents WHERE uploaded < now() - interval '1 hour'
            AND (digest, part) IN (SELECT digest, part FROM contents
                WHERE uploaded < now() - interval '1 hour'
                AND digest NOT IN (SELECT unnest(needs) FROM documents) LIMIT 32)";
        self.session.query(sql, &[]).map(drop)
    }
}

fn within_bound(name: &str, length: usize) -> io::Result<usize> {
    if length > MAX_DOCUMENT {
        let text = format!(
            "the list of {name} that the hosts share in the database is too large ({length} bytes, \
             but the limit is {MAX_DOCUMENT}); remove the {name} that you no longer need"
        );
        return Err(io::Error::other(text));
    }
    Ok(length)
}
