//! The kit for handlers. A handler's puts and state changes take effect together when it returns
//! `Ok`, and a [`Failure`] rolls them back. `println!` and `eprintln!` write to the task's log.

#![warn(missing_docs)]

mod failure;
mod finite;
pub mod http;
mod message;
pub mod net;
mod queues;
mod receive;
pub mod sql;
pub mod state;

pub use failure::{Failure, Refusal, Result, defer, reject, retry, retry_after};
pub use message::Message;
pub use queues::{Body, Json, PutOptions, publish, put, put_restarting_hops, put_with};
pub use receive::{Filter, GetOptions, Received, browse, get, get_with, request, request_with};
pub use serde_json::{Value, json};
pub use wit::oncue::handler::types::Metadata;

/// The low-level interfaces in `wit/`, for calls that the kit does not wrap.
#[allow(missing_docs)]
pub mod wit {
    wit_bindgen::generate!({
        path: "../wit",
        inline: "package oncue:kit;
            world kit {
                include oncue:handler/message-handler@0.1.0;
                include oncue:handler/extensions@0.1.0;
                import wasi:http/outgoing-handler@0.2.12;
                import wasi:sockets/instance-network@0.2.12;
                import wasi:sockets/ip-name-lookup@0.2.12;
                import wasi:sockets/tcp-create-socket@0.2.12;
                import wasi:tls/types@0.2.0-draft;
            }",
        generate_all,
        pub_export_macro: true,
        default_bindings_module: "::oncue_kit::wit",
    });
}

/// Names the function that handles each message: a `fn(&Message) -> Result`.
#[macro_export]
macro_rules! handler {
    ($handle:expr) => {
        const ONCUE_HANDLER: fn(&$crate::Message) -> $crate::Result = $handle;
        const _: () = {
            use $crate::wit::oncue::handler::types as plain;
            struct Export;
            impl $crate::wit::exports::oncue::handler::on_message::Guest for Export {
                fn handle(message: &plain::Message) -> ::std::result::Result<(), plain::Failure> {
                    let result = ONCUE_HANDLER(&$crate::Message(message));
                    // Standard output is line-buffered, and no process exit flushes it.
                    let _ = ::std::io::Write::flush(&mut ::std::io::stdout());
                    result.map_err($crate::Failure::report)
                }
            }
            $crate::wit::export!(Export);
        };
    };
}

/// Returns a value from the manifest's `[process.config]`, or a granted secret.
pub fn config(name: &str) -> Result<Option<String>, Refusal> {
    use wit::wasi::config::store::{Error, get};
    get(name).map_err(|(Error::Upstream(reason) | Error::Io(reason))| Refusal::other(reason))
}
