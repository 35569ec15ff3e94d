//! WASI 0.2. All interfaces are linked because language runtimes import them. A guest gets clocks,
//! random numbers and the environment from its definition, but no arguments, files or network.
//!
//! Network access is denied and recorded. A guest may create a few sockets, so that the host learns
//! which address it wanted. The number is small because each socket uses a file descriptor.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use oncue_manager::tasks::TaskSession;
use wasmtime::StoreContextMut;
use wasmtime::component::{Linker, Resource};
use wasmtime_wasi::p2::bindings::sockets::network::{ErrorCode, IpAddressFamily, Network};
use wasmtime_wasi::p2::bindings::sockets::{ip_name_lookup, tcp, tcp_create_socket, udp};
use wasmtime_wasi::sockets::{SocketAddrUse, WasiSocketsView};
use wasmtime_wasi::{WasiCtxBuilder, WasiCtxView, WasiView};

use super::Guest;
use crate::secrets;
use crate::sink::{Log, cut};

/// The maximum number of sockets that one instance may create. A guest can create sockets, but the
/// host denies all network access through them.
const MAX_SOCKETS: usize = 4;

/// The maximum number of sockets of all guests together, so that guests cannot exhaust the host's
/// file descriptors.
const MAX_ALL_SOCKETS: usize = 128;

/// The maximum length of the host name that is recorded for a denied lookup, in bytes.
const MAX_NAME: usize = 128;

/// The current number of sockets of all guests.
static ALL_SOCKETS: AtomicUsize = AtomicUsize::new(0);

/// Counts the sockets that one instance has created. They count against the global limit until the
/// instance is dropped, even if the guest closes them.
#[derive(Debug, Default)]
pub(super) struct Sockets(usize);

impl Sockets {
    fn may_make(&mut self) -> bool {
        let free = ALL_SOCKETS.fetch_update(Ordering::Relaxed, Ordering::Relaxed, |all| {
            (all < MAX_ALL_SOCKETS).then_some(all + 1)
        });
        if self.0 >= MAX_SOCKETS || free.is_err() {
            if free.is_ok() {
                ALL_SOCKETS.fetch_sub(1, Ordering::Relaxed);
            }
            return false;
        }
        self.0 += 1;
        true
    }
}

impl Drop for Sockets {
    fn drop(&mut self) {
        ALL_SOCKETS.fetch_sub(self.0, Ordering::Relaxed);
    }
}

impl WasiView for Guest {
    fn ctx(&mut self) -> WasiCtxView<'_> {
        let made = || context(self.session.as_ref(), &self.log).build();
        WasiCtxView {
            ctx: self.wasi.get_or_insert_with(|| Box::new(made())),
            table: &mut self.table,
        }
    }
}

/// Returns the WASI configuration that every instance gets. A style may add to it.
pub(crate) fn context(session: Option<&Arc<TaskSession>>, log: &Log) -> WasiCtxBuilder {
    let mut wasi = WasiCtxBuilder::new();
    wasi.stdout(log.output()).stderr(log.error());
    if let Some(session) = session {
        for (name, value) in &session.spec().attributes.grants.environment {
            wasi.env(name, value);
        }
        // A variable that the operator set explicitly takes precedence over a secret.
        for (name, value) in log.secrets().all() {
            let name = secrets::variable(name);
            if !session
                .spec()
                .attributes
                .grants
                .environment
                .contains_key(&name)
            {
                wasi.env(name, value);
            }
        }
        super::clocks::add_to_context(&mut wasi, session);
        let session = Arc::clone(session);
        // Creating a socket is allowed so that the check below sees the address and denies it.
        wasi.allow_tcp(true);
        wasi.socket_addr_check(move |address, wanted| {
            let first = is_first_step(address, wanted);
            if let (false, Some(verb)) = (first, verb(wanted)) {
                session.refused(&format!("{verb} {address}"));
            }
            Box::pin(std::future::ready(first))
        });
    }
    wasi
}

/// Returns whether a socket operation is the implicit bind to the wildcard address that happens
/// before a TCP connect. That bind is harmless and is allowed. The connect that follows is checked
/// separately.
fn is_first_step(address: SocketAddr, wanted: SocketAddrUse) -> bool {
    let nowhere = address.ip().is_unspecified() && address.port() == 0;
    nowhere && matches!(wanted, SocketAddrUse::TcpBind)
}

/// Returns the word, such as "connect", that names a denied socket operation in a report. Returns
/// `None` for accept and receive, because the listen or bind before them was already denied and
/// reported.
fn verb(wanted: SocketAddrUse) -> Option<&'static str> {
    match wanted {
        SocketAddrUse::TcpConnect => Some("connect"),
        SocketAddrUse::TcpListen => Some("listen"),
        SocketAddrUse::TcpBind | SocketAddrUse::UdpBind => Some("bind"),
        SocketAddrUse::UdpSend => Some("send"),
        SocketAddrUse::TcpAccept | SocketAddrUse::UdpReceive => None,
    }
}

type GuestStore<'a> = StoreContextMut<'a, Guest>;
type SocketResult<T> = wasmtime::Result<(Result<Resource<T>, ErrorCode>,)>;

pub(super) fn add_to_linker(linker: &mut Linker<Guest>) -> wasmtime::Result<()> {
    wasmtime_wasi::p2::add_to_linker_async(linker)?;
    // Replace the three entry points to the network with versions that record the attempt.
    linker.allow_shadowing(true);
    linker
        .instance("wasi:sockets/tcp-create-socket@0.2.12")?
        .func_wrap(
            "create-tcp-socket",
            |mut store: GuestStore<'_>, (family,): (IpAddressFamily,)| {
                create_tcp(store.data_mut(), family)
            },
        )?;
    linker
        .instance("wasi:sockets/udp-create-socket@0.2.12")?
        .func_wrap(
            "create-udp-socket",
            |store: GuestStore<'_>, (_,): (IpAddressFamily,)| {
                denied::<udp::UdpSocket>(store.data(), "make a UDP socket")
            },
        )?;
    linker
        .instance("wasi:sockets/ip-name-lookup@0.2.12")?
        .func_wrap(
            "resolve-addresses",
            |store: GuestStore<'_>, (_, name): (Resource<Network>, String)| {
                let what = format!("resolve {}", cut(&name, MAX_NAME));
                denied::<ip_name_lookup::ResolveAddressStream>(store.data(), &what)
            },
        )?;
    linker.allow_shadowing(false);
    Ok(())
}

fn denied<T: 'static>(guest: &Guest, what: &str) -> SocketResult<T> {
    if let Some(session) = &guest.session {
        session.refused(what);
    }
    Ok((Err(ErrorCode::AccessDenied),))
}

fn create_tcp(guest: &mut Guest, family: IpAddressFamily) -> SocketResult<tcp::TcpSocket> {
    if !guest.sockets.may_make() {
        return denied(guest, "make more TCP sockets");
    }
    match tcp_create_socket::Host::create_tcp_socket(&mut guest.sockets(), family) {
        Ok(socket) => Ok((Ok(socket),)),
        Err(error) => Ok((Err(error.downcast()?),)),
    }
}
