//! How a handler is called for one message: the trait that each style implements, and the data that
//! a style attaches to an instance.

use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;

use oncue_core::outcome::Failure;
use oncue_manager::contract::task::Delivered;
use wasmtime::component::Instance;
use wasmtime::{Store, StoreContextMut};
use wasmtime_wasi::WasiCtxBuilder;

use super::{Guest, wasi};
use crate::sink::Log;

/// What a call answers: the handler's own failure is no error of the sandbox.
pub(crate) type CallResult = wasmtime::Result<Result<(), Failure>>;

/// A call that is under way.
pub(crate) type Calling<'a> = Pin<Box<dyn Future<Output = CallResult> + Send + 'a>>;

/// A component that is called once for each message. Implemented by every style but the trigger
/// style.
pub(crate) trait Caller: Send + Sync {
    /// Checks the types of what an instance exports.
    ///
    /// # Errors
    /// How they differ.
    fn check(&self, store: StoreContextMut<'_, Guest>, instance: &Instance)
    -> wasmtime::Result<()>;

    /// What the instance for a message is given of WASI beside the usual: arguments, environment,
    /// standard input and output. Called before it is made.
    fn prepare(&self, _guest: &mut GuestSetup<'_>) {}

    /// Calls the handler for one message. The store belongs to this instance.
    fn call<'a>(
        &'a self,
        store: &'a mut Store<Guest>,
        instance: &'a Instance,
        message: &'a Arc<Delivered>,
    ) -> Calling<'a>;
}

/// What a style may look at when it prepares WASI for an instance.
pub(crate) struct GuestSetup<'a> {
    /// The task that the instance works for.
    pub(crate) session: &'a Arc<oncue_manager::tasks::TaskSession>,
    /// The message that it is made for.
    pub(crate) message: &'a Arc<Delivered>,
    /// Where the style keeps what it needs when the call has returned.
    pub(crate) kept: &'a mut StyleData,
    /// What the task writes.
    pub(crate) log: &'a Log,
    /// WASI, once the style has asked for it.
    pub(crate) wasi: Option<WasiCtxBuilder>,
}

impl GuestSetup<'_> {
    /// What the instance is given of WASI: the usual, to be added to.
    pub(crate) fn wasi(&mut self) -> &mut WasiCtxBuilder {
        let usual = || wasi::context(Some(self.session), self.log);
        self.wasi.get_or_insert_with(usual)
    }
}

/// What a style keeps beside an instance from [`Caller::prepare`] to the end of the call: pipes,
/// for example. One value, of the style's own type.
#[derive(Default)]
pub(crate) struct StyleData(Option<Box<dyn std::any::Any + Send>>);

impl StyleData {
    /// Keeps a value in place of the last one.
    pub(crate) fn set<T: Send + 'static>(&mut self, value: T) {
        self.0 = Some(Box::new(value));
    }

    /// Takes the value, if it is of that type.
    pub(crate) fn take<T: Send + 'static>(&mut self) -> Option<T> {
        self.0
            .take()
            .and_then(|value| value.downcast().ok())
            .map(|value| *value)
    }
}
