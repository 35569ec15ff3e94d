//! The fuzz targets, with one file per family of parsers. Each test's name states a property that
//! must hold for any input.

mod amqp;
pub(crate) mod backups;
mod cases;
mod components;
mod definitions;
mod exchanges;
mod files;
pub(crate) mod guest;
mod guest_http;
mod guest_script;
mod host;
pub(crate) mod http;
mod journals;
pub(crate) mod log;
mod mqsc;
mod recordings;
mod rows;
mod settings;
mod tokens;
mod transfers;
mod values;
