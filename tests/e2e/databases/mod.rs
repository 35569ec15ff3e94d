//! Tests of handlers that use a real PostgreSQL database.

mod containment;
mod scene;
mod values;
