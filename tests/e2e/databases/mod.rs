//! Tests of handlers that use a real PostgreSQL database.

mod containment;
mod failures;
mod ledger;
mod scene;
mod values;
