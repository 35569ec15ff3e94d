//! Tests of handlers in languages other than Rust, on a real host. The samples in
//! `sample-plugins/languages` all implement `route-orders`, and must pass the same golden cases.
//! Their failures must leave a readable task record. The templates of `oncue new` are tested from
//! project creation to a committed message.

mod cases;
mod failures;
mod javascript;
mod kit_calls;
mod kits;
mod matrix;
mod native;
pub mod project;
mod python_errors;
mod python_imports;
mod python_locales;
mod python_preload;
mod python_tls;
mod redirects;
mod replay;
mod script;
mod templates;
mod tutorial;
