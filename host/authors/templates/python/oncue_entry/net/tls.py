"""Replaces the `ssl` module, whose native part the interpreter lacks. The host does TLS, and always
verifies the server's certificate and name. A setting that would relax the verification therefore
has no effect. A setting that would tighten it raises `SSLError`, because it cannot be applied."""

import enum
import os
import socket
from typing import TYPE_CHECKING, Any, NoReturn

from ..imports import PROJECT
from . import sockets, waiting

if TYPE_CHECKING:
    _Socket = sockets.Socket
else:
    _Socket = socket.socket

PRIVATE_CA = "to trust a private certificate authority, the operator sets handler-ca-file"
# The names under which packages ship the public roots, which the host trusts too.
PUBLIC_BUNDLES = ("cacert.pem", "ca-certificates.crt", "cacerts.txt")

# urllib3 warns about any other name.
OPENSSL_VERSION = "OpenSSL interface to the TLS of the oncue host"
OPENSSL_VERSION_INFO = (3, 0, 0, 0, 0)
OPENSSL_VERSION_NUMBER = 0x30000000
HAS_ECDH = HAS_SNI = HAS_TLSv1_2 = HAS_TLSv1_3 = HAS_NEVER_CHECK_COMMON_NAME = True
HAS_ALPN = HAS_NPN = HAS_PHA = HAS_PSK = False
HAS_SSLv2 = HAS_SSLv3 = HAS_TLSv1 = HAS_TLSv1_1 = False
PROTOCOL_TLS = PROTOCOL_SSLv23 = 2
PROTOCOL_TLSv1_2, PROTOCOL_TLS_CLIENT, PROTOCOL_TLS_SERVER = 5, 16, 17
SSL_ERROR_SSL, SSL_ERROR_WANT_READ, SSL_ERROR_WANT_WRITE = 1, 2, 3
SSL_ERROR_SYSCALL, SSL_ERROR_ZERO_RETURN, SSL_ERROR_EOF = 5, 6, 8


class VerifyMode(enum.IntEnum):
    CERT_NONE = 0
    CERT_OPTIONAL = 1
    CERT_REQUIRED = 2


class VerifyFlags(enum.IntFlag):
    VERIFY_DEFAULT = 0
    VERIFY_CRL_CHECK_LEAF = 0x4
    VERIFY_CRL_CHECK_CHAIN = 0xC
    VERIFY_X509_STRICT = 0x20
    VERIFY_X509_TRUSTED_FIRST = 0x8000
    VERIFY_X509_PARTIAL_CHAIN = 0x80000


class Options(enum.IntFlag):
    OP_NO_SSLv2 = 0
    OP_LEGACY_SERVER_CONNECT = 0x4
    OP_IGNORE_UNEXPECTED_EOF = 0x80
    OP_NO_TICKET = 0x4000
    OP_NO_COMPRESSION = 0x20000
    OP_NO_SSLv3 = 0x2000000
    OP_NO_TLSv1 = 0x4000000
    OP_NO_TLSv1_2 = 0x8000000
    OP_NO_TLSv1_1 = 0x10000000
    OP_NO_TLSv1_3 = 0x20000000
    OP_NO_RENEGOTIATION = 0x40000000
    OP_ALL = 0x80000050


class TLSVersion(enum.IntEnum):
    MINIMUM_SUPPORTED = -2
    MAXIMUM_SUPPORTED = -1
    SSLv3 = 0x300
    TLSv1 = 0x301
    TLSv1_1 = 0x302
    TLSv1_2 = 0x303
    TLSv1_3 = 0x304


class Purpose(enum.Enum):
    SERVER_AUTH = "1.3.6.1.5.5.7.3.1"
    CLIENT_AUTH = "1.3.6.1.5.5.7.3.2"


globals().update(**VerifyMode.__members__, **VerifyFlags.__members__, **Options.__members__)


class SSLError(OSError):
    library = reason = None


class SSLCertVerificationError(SSLError, ValueError):
    pass


class SSLEOFError(SSLError):
    pass


class SSLSyscallError(SSLError):
    pass


class SSLWantReadError(SSLError):
    pass


class SSLWantWriteError(SSLError):
    pass


class SSLZeroReturnError(SSLError):
    pass


CertificateError = SSLCertVerificationError


def unsupported(feature: str) -> NoReturn:
    raise SSLError(f"the host does TLS for a handler, and does not support {feature}")


class MemoryBIO:
    def __init__(self, *_: object) -> None:
        unsupported("TLS on buffers; use SSLContext.wrap_socket or asyncio.open_connection")


class SSLObject(MemoryBIO):
    pass


class SSLSession:
    pass


class SSLContext:
    sslobject_class = SSLObject
    maximum_version = TLSVersion.MAXIMUM_SUPPORTED
    minimum_version = TLSVersion.TLSv1_2
    options = Options.OP_ALL
    verify_flags = VerifyFlags.VERIFY_DEFAULT
    verify_mode = VerifyMode.CERT_REQUIRED
    check_hostname = True
    hostname_checks_common_name = False
    keylog_filename = post_handshake_auth = None

    def __init__(self, protocol: int = PROTOCOL_TLS) -> None:
        self.protocol = protocol

    def _ignore(self, *_: object, **__: object) -> None:
        """Does nothing, because the host chooses the roots, ciphers and protocols."""

    load_default_certs = set_default_verify_paths = _ignore
    set_alpn_protocols = set_ciphers = set_ecdh_curve = _ignore

    def load_verify_locations(
        self, cafile: Any = None, capath: Any = None, cadata: Any = None
    ) -> None:
        path = os.path.abspath(os.fsdecode(cafile or ""))
        is_packaged = not path.startswith((PROJECT, "/tmp/")) and os.path.isfile(path)
        if capath or cadata or not (is_packaged and os.path.basename(path) in PUBLIC_BUNDLES):
            unsupported(f"a handler's own CA certificates; {PRIVATE_CA}")

    def load_cert_chain(self, *_: object, **__: object) -> None:
        unsupported("a handler's own key; the operator sets handler-client-certs")

    def check_supported(self) -> None:
        """Raises `SSLError` if the context demands more than the host guarantees."""
        if self.minimum_version in (TLSVersion.TLSv1_3, TLSVersion.MAXIMUM_SUPPORTED) or (
            self.options & Options.OP_NO_TLSv1_2
        ):
            unsupported("a minimum version above TLS 1.2")
        if self.verify_flags & VerifyFlags.VERIFY_CRL_CHECK_LEAF:
            unsupported("certificate revocation lists")

    def wrap_socket(
        self,
        sock: sockets.Socket,
        server_side: bool = False,
        do_handshake_on_connect: bool = True,
        suppress_ragged_eofs: bool = True,
        server_hostname: str | bytes | None = None,
        session: object = None,
    ) -> "SSLSocket":
        if server_side or not isinstance(sock, sockets.Socket):
            unsupported("anything but the client's side of a TCP connection")
        self.check_supported()
        name = server_hostname.decode() if isinstance(server_hostname, bytes) else server_hostname
        secured = SSLSocket(sock, self, name)
        secured.suppress_ragged_eofs = suppress_ragged_eofs
        return secured

    def wrap_bio(self, *_: object, **__: object) -> SSLObject:
        return SSLObject()


class SSLSocket(_Socket):
    """A socket that is encrypted or not connected. The handshake is never postponed, and a failed
    handshake closes the socket, so no data can be sent in plaintext."""

    suppress_ragged_eofs = True

    def __init__(self, plain: sockets.Socket, context: SSLContext, name: str | None) -> None:
        super().__init__(plain.family, socket.SOCK_STREAM, 0, None)
        self.context, self.server_hostname = context, name
        self.take_over(plain)
        if self._connection:
            self._start_tls(self.getpeername()[0])

    def _start_tls(self, default_name: str) -> None:
        name = (self.server_hostname or default_name).encode("idna").decode()
        try:
            waiting.run(self.connection.start_tls(name), self.gettimeout() or None)
        except BaseException as error:
            self.close()
            if not isinstance(error, waiting.HandshakeError):
                raise
            if "certificate" in str(error).lower():
                raise SSLCertVerificationError(f"{name}: {error}; {PRIVATE_CA}") from None
            raise SSLError(f"{name}: {error}") from None

    def connect(self, address: Any) -> None:
        super().connect(address)
        self._start_tls(address[0])

    def do_handshake(self, block: bool = False) -> None:
        """Does nothing, because the handshake is part of wrapping or connecting."""

    def recv(self, size: int, flags: int = 0) -> bytes:
        try:
            return super().recv(size, flags)
        except OSError as error:
            if "close_notify" not in str(error):
                raise
            if self.suppress_ragged_eofs:
                return b""
            raise SSLEOFError(SSL_ERROR_EOF, "EOF occurred in violation of protocol") from None

    def read(self, size: int = 1024, buffer: Any = None) -> bytes | int:
        return self.recv(size) if buffer is None else self.recv_into(buffer, size)

    def write(self, data: bytes) -> int:
        return self.send(data)

    def pending(self) -> int:
        """Returns 0, because `select` also reports data that is already decrypted."""
        return 0

    def selected_alpn_protocol(self) -> None:
        return None

    def getpeercert(self, binary_form: bool = False) -> NoReturn:
        unsupported("reading the server's certificate")

    def unwrap(self) -> NoReturn:
        unsupported("returning to plaintext")


def create_default_context(
    purpose: Purpose = Purpose.SERVER_AUTH,
    *,
    cafile: Any = None,
    capath: Any = None,
    cadata: Any = None,
) -> SSLContext:
    context = SSLContext(PROTOCOL_TLS_CLIENT)
    if cafile or capath or cadata:
        context.load_verify_locations(cafile, capath, cadata)
    return context


_create_default_https_context = create_default_context
_create_stdlib_context = _create_unverified_context = create_default_context
