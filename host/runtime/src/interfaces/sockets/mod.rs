//! `wasi:sockets`: TCP connections and name lookups for the hosts and ports in `grants.sockets`.
//!
//! A granted name allows only the addresses that the instance's own lookup of that name returned.
//! Everything else, including listening and UDP, is denied and recorded. Socket traffic is neither
//! part of the unit of work nor recorded, so a replay and a handler test never open a socket.

use std::collections::{HashMap, VecDeque};
use std::net::{IpAddr, SocketAddr};
use std::sync::{Arc, Weak};

use oncue_manager::contract::task_record::SOCKET_IN_TEST;
use oncue_manager::tasks::TaskSession;
use wasmtime::StoreContextMut;
use wasmtime::component::{Linker, Resource, ResourceTable};
use wasmtime_wasi::WasiCtxBuilder;
use wasmtime_wasi::p2::bindings::sockets::ip_name_lookup::{
    self, HostResolveAddressStream, ResolveAddressStream,
};
use wasmtime_wasi::p2::bindings::sockets::network::{
    ErrorCode, IpAddress, IpAddressFamily, IpSocketAddress, Network as NetworkHandle,
};
use wasmtime_wasi::p2::bindings::sockets::tcp::{HostTcpSocket, ShutdownType};
use wasmtime_wasi::p2::bindings::sockets::tcp_create_socket;
use wasmtime_wasi::p2::{
    DynInputStream, DynOutputStream, Pollable, SocketResult, TcpSocket, UdpSocket,
};
use wasmtime_wasi::sockets::{SocketAddrUse, WasiSocketsView};
use wasmtime_wasi_tls::WasiTlsCtx;

use self::ungranted::Ungranted;
use super::Guest;
use crate::network::Network;
use crate::network::quota::{MAX_HOST_SOCKETS, MAX_PROCESS_SOCKETS, Reservation};
use crate::sink::cut;
use crate::stop::Stop;

mod graceful_close;
mod linger;
mod metered;
mod tls;
mod ungranted;

/// The maximum number of open sockets of one instance.
const MAX_OPEN: usize = 16;

/// The maximum number of addresses from DNS lookups that an instance remembers. Beyond that number,
/// the oldest addresses are forgotten.
const MAX_RESOLVED: usize = 256;

/// The maximum length of the host name that is recorded for a denied operation, in bytes.
const MAX_NAME: usize = 128;

/// The socket state of one instance. It is created when the guest first uses a socket.
#[derive(Default)]
pub(super) struct Sockets {
    ungranted: Ungranted,
    /// The sockets that this instance has reserved from the host's quota. The reservation never
    /// shrinks, so it equals the peak number of open sockets.
    reserved: Option<Reservation>,
    /// The host name of each DNS lookup, keyed by the lookup's index in the resource table.
    lookups: HashMap<u32, Arc<str>>,
    /// The addresses that DNS lookups have returned, each with the host name that was looked up.
    resolved: VecDeque<(IpAddr, Arc<str>)>,
    /// The instance's TCP connections, used to count its open sockets.
    ///
    /// Each entry holds the socket's index in the resource table (`None` once the index is reused),
    /// and a reference that stays alive as long as the connection's streams do.
    connections: Vec<(Option<u32>, Weak<()>)>,
    tls: Option<WasiTlsCtx>,
}

impl Sockets {
    /// Lets the writes that are in progress complete. Call this when the instance ends.
    pub(super) fn finish(&mut self, table: &mut ResourceTable, network: &Network) {
        if let Some(reserved) = self.reserved.take() {
            linger::finish_writes(table, reserved, &network.lingering);
        }
    }

    /// Counts the instance's open sockets. This includes a socket whose handle was dropped but
    /// which a TLS session keeps open.
    fn count_open(&mut self, table: &mut ResourceTable) -> usize {
        self.connections.retain(|it| it.1.strong_count() > 0);
        let has_handle = |index: u32| table.get(&Socket::new_borrow(index)).is_ok();
        let connections = self.connections.iter();
        let without_handle = connections
            .filter(|it| !it.0.is_some_and(has_handle))
            .count();
        without_handle
            + table
                .iter_mut()
                .filter(|held| held.is::<TcpSocket>())
                .count()
    }
}

/// Sets the socket permissions in a WASI context.
///
/// Outgoing TCP connections and DNS lookups are allowed only if the handler has `grants.sockets`.
/// Listening and UDP are always denied.
pub(super) fn add_to_context(wasi: &mut WasiCtxBuilder, session: &Arc<TaskSession>) {
    let has_grant = !session.spec().attributes.grants.sockets.is_empty();
    let session = Arc::clone(session);
    // Any guest may create a socket, so that the host learns which address it wanted.
    wasi.allow_tcp(true).allow_ip_name_lookup(has_grant);
    wasi.socket_addr_check(move |address, wanted| {
        let is_wildcard = address.ip().is_unspecified() && address.port() == 0;
        let refuse = |verb: &str| {
            session.refused(&format!("{verb} {address}"));
            false
        };
        let is_allowed = match wanted {
            // The implicit bind before a connect is harmless.
            SocketAddrUse::TcpBind if is_wildcard => true,
            // `start_connect` has compared the address with the grants.
            SocketAddrUse::TcpConnect => has_grant || refuse("connect"),
            SocketAddrUse::TcpListen => refuse("listen"),
            SocketAddrUse::TcpBind | SocketAddrUse::UdpBind => refuse("bind"),
            SocketAddrUse::UdpSend => refuse("send"),
            // The listen or bind before these was already denied and recorded.
            SocketAddrUse::TcpAccept | SocketAddrUse::UdpReceive => false,
        };
        Box::pin(std::future::ready(is_allowed))
    });
}

type GuestStore<'a> = StoreContextMut<'a, Guest>;
type Returned<T> = wasmtime::Result<(Result<T, ErrorCode>,)>;
type Socket = Resource<TcpSocket>;
type Lookup = Resource<ResolveAddressStream>;
type Streams = (Resource<DynInputStream>, Resource<DynOutputStream>);

/// Replaces the WASI library's functions that access the network with versions that first check the
/// handler's permissions.
pub(super) fn add_to_linker(linker: &mut Linker<Guest>) -> wasmtime::Result<()> {
    tls::add_to_linker(linker)?;
    linker.allow_shadowing(true);
    let mut create = linker.instance("wasi:sockets/tcp-create-socket@0.2.12")?;
    create.func_wrap(
        "create-tcp-socket",
        |mut store: GuestStore<'_>, (family,): (IpAddressFamily,)| {
            create_tcp(store.data_mut(), family)
        },
    )?;
    let mut create = linker.instance("wasi:sockets/udp-create-socket@0.2.12")?;
    create.func_wrap(
        "create-udp-socket",
        |store: GuestStore<'_>, (_,): (IpAddressFamily,)| {
            denied::<Resource<UdpSocket>>(store.data(), "make a UDP socket")
        },
    )?;
    let mut tcp = linker.instance("wasi:sockets/tcp@0.2.12")?;
    tcp.func_wrap(
        "[method]tcp-socket.start-connect",
        |mut store: GuestStore<'_>,
         (socket, network, to): (Socket, Resource<NetworkHandle>, IpSocketAddress)| {
            start_connect(store.data_mut(), socket, network, to)
        },
    )?;
    tcp.func_wrap(
        "[method]tcp-socket.finish-connect",
        |mut store: GuestStore<'_>, (socket,): (Socket,)| finish_connect(store.data_mut(), socket),
    )?;
    tcp.func_wrap(
        "[method]tcp-socket.shutdown",
        |mut store: GuestStore<'_>, (socket, how): (Socket, ShutdownType)| match how {
            // The input stays open, so that a close can still wait for the server.
            ShutdownType::Receive => Ok((Ok(()),)),
            ShutdownType::Send | ShutdownType::Both => returned(HostTcpSocket::shutdown(
                &mut store.data_mut().sockets(),
                socket,
                ShutdownType::Send,
            )),
        },
    )?;
    let mut lookup = linker.instance("wasi:sockets/ip-name-lookup@0.2.12")?;
    lookup.func_wrap_async(
        "resolve-addresses",
        |mut store: GuestStore<'_>, (network, name): (Resource<NetworkHandle>, String)| {
            Box::new(async move { resolve(store.data_mut(), network, name).await })
        },
    )?;
    lookup.func_wrap(
        "[method]resolve-address-stream.resolve-next-address",
        |mut store: GuestStore<'_>, (lookup,): (Lookup,)| next_address(store.data_mut(), lookup),
    )?;
    linker.allow_shadowing(false);
    Ok(())
}

fn returned<T>(result: SocketResult<T>) -> Returned<T> {
    match result {
        Ok(value) => Ok((Ok(value),)),
        Err(error) => Ok((Err(error.downcast()?),)),
    }
}

fn denied<T>(guest: &Guest, what: &str) -> Returned<T> {
    if let Some(session) = &guest.session {
        session.refused(what);
    }
    Ok((Err(ErrorCode::AccessDenied),))
}

/// Returns the task's session and the host's network, or `None` if the handler has no permission to
/// use sockets.
fn with_grant(guest: &Guest) -> Option<(&Arc<TaskSession>, &Network)> {
    let (session, network) = (guest.session.as_ref()?, guest.http.network()?);
    let has_grant = !session.spec().attributes.grants.sockets.is_empty();
    has_grant.then_some((session, network))
}

/// Returns whether the handler may use network sockets. This requires `grants.sockets`.
///
/// Replays and handler tests deny access even with the grant. In that case, this function also
/// aborts the replay or records the denial for the test.
fn is_online(guest: &Guest) -> bool {
    let Some((session, network)) = with_grant(guest) else {
        return false;
    };
    if session.is_replay() {
        session.diverge(
            "the handler's socket traffic, because such traffic is never recorded and a replay \
             cannot open sockets",
        );
    } else if network.forbids_sockets {
        session.refused(SOCKET_IN_TEST);
    }
    !session.is_replay() && !network.forbids_sockets
}

fn create_tcp(guest: &mut Guest, family: IpAddressFamily) -> Returned<Socket> {
    if let Some((session, network)) = with_grant(guest) {
        let (quota, process) = (Arc::clone(&network.sockets), session.spec().process.clone());
        let open = guest
            .sockets
            .get_or_insert_default()
            .count_open(&mut guest.table);
        if open >= MAX_OPEN {
            guest.session()?.refused(&format!(
                "open more than {MAX_OPEN} sockets at the same time"
            ));
            return Ok((Err(ErrorCode::NewSocketLimit),));
        }
        let reserved = &mut guest.sockets.get_or_insert_default().reserved;
        let reserved = reserved.get_or_insert_with(|| Reservation::new(quota, process));
        if !reserved.cover(open + 1) {
            // Other tasks hold the sockets, so this is no fault of the message.
            return Err(Stop::Host(format!(
                "no socket is free, because running tasks have reached a socket limit \
                 ({MAX_PROCESS_SOCKETS} per process definition, {MAX_HOST_SOCKETS} per host). To \
                 run fewer tasks at once, lower the \"max-tasks\" attribute"
            ))
            .into());
        }
    } else if !guest.sockets.get_or_insert_default().ungranted.may_create() {
        return denied(guest, "make more TCP sockets");
    }
    let socket = tcp_create_socket::Host::create_tcp_socket(&mut guest.sockets(), family);
    let reused = socket.as_ref().ok().map(Resource::rep);
    for (index, _) in &mut guest.sockets.get_or_insert_default().connections {
        index.take_if(|index| Some(*index) == reused);
    }
    returned(socket)
}

fn start_connect(
    guest: &mut Guest,
    socket: Socket,
    network: Resource<NetworkHandle>,
    to: IpSocketAddress,
) -> Returned<()> {
    // Without any grant, the library's address check denies the connection.
    if let Some((session, _)) = with_grant(guest) {
        let (grants, address) = (&session.spec().attributes.grants, SocketAddr::from(to));
        let resolved = guest.sockets.iter().flat_map(|it| &it.resolved);
        let mut names = resolved.filter(|it| it.0 == address.ip()).map(|it| &*it.1);
        let is_granted = |host: &str| grants.may_connect(host, address.port());
        if !is_granted(&address.ip().to_string()) && !names.clone().any(is_granted) {
            let what = match names.next_back() {
                Some(name) => format!("connect {}:{}", cut(name, MAX_NAME), address.port()),
                None => format!("connect {address}"),
            };
            return denied(guest, &what);
        }
        if !is_online(guest) {
            return Ok((Err(ErrorCode::AccessDenied),));
        }
    }
    returned(HostTcpSocket::start_connect(
        &mut guest.sockets(),
        socket,
        network,
        to,
    ))
}

fn finish_connect(guest: &mut Guest, socket: Socket) -> Returned<Streams> {
    let index = socket.rep();
    let streams = HostTcpSocket::finish_connect(&mut guest.sockets(), socket);
    if let Ok((input, output)) = &streams {
        let token = Arc::new(());
        let connections = &mut guest.sockets.get_or_insert_default().connections;
        connections.push((Some(index), Arc::downgrade(&token)));
        if let (Some(network), Some(session)) = (guest.http.network(), &guest.session) {
            let process = &session.spec().process;
            graceful_close::wrap(guest.table.get_mut(input)?, network, process);
        }
        metered::limit_input(guest.table.get_mut(input)?, Arc::clone(&token));
        metered::limit_output(guest.table.get_mut(output)?, token);
    }
    returned(streams)
}

async fn resolve(
    guest: &mut Guest,
    network: Resource<NetworkHandle>,
    name: String,
) -> Returned<Lookup> {
    // An address resolves to itself without any traffic, and is checked when the guest connects.
    let is_address = name.parse::<IpAddr>().is_ok();
    let grants = with_grant(guest).map(|(session, _)| &session.spec().attributes.grants);
    if !grants.is_some_and(|grants| is_address || grants.may_resolve(&name)) {
        return denied(guest, &format!("resolve {}", cut(&name, MAX_NAME)));
    }
    if !is_address && !is_online(guest) {
        return Ok((Err(ErrorCode::AccessDenied),));
    }
    let shared = Arc::from(name.as_str());
    let lookup = ip_name_lookup::Host::resolve_addresses(&mut guest.sockets(), network, name);
    if let Ok(lookup) = &lookup {
        let lookups = &mut guest.sockets.get_or_insert_default().lookups;
        lookups.insert(lookup.rep(), shared);
        // A lookup occupies a thread and cannot be cancelled, so an instance runs one at a time.
        guest.table.get_mut(lookup)?.ready().await;
    }
    returned(lookup)
}

fn next_address(guest: &mut Guest, lookup: Lookup) -> Returned<Option<IpAddress>> {
    let index = lookup.rep();
    let next = HostResolveAddressStream::resolve_next_address(&mut guest.sockets(), lookup);
    let sockets = guest.sockets.get_or_insert_default();
    if let (Ok(Some(address)), Some(name)) = (&next, sockets.lookups.get(&index)) {
        let address = match *address {
            IpAddress::Ipv4(parts) => IpAddr::from(<[u8; 4]>::from(parts)),
            IpAddress::Ipv6(parts) => IpAddr::from(<[u16; 8]>::from(parts)),
        };
        let found = (address, Arc::clone(name));
        sockets.resolved.retain(|known| *known != found);
        if sockets.resolved.len() >= MAX_RESOLVED {
            sockets.resolved.pop_front();
        }
        sockets.resolved.push_back(found);
    }
    returned(next)
}
