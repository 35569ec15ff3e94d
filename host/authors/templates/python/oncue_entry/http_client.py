"""Sends the requests of `urllib.request` through wasi:http, since a handler has no sockets. The
manifest names the origins that may be asked: `http` under [process.grants]."""

import http.client
import io
import urllib.request
from urllib.error import URLError
from urllib.response import addinfourl

from componentize_py_types import Err
from wit_world.imports import http_types as wasi
from wit_world.imports import outgoing_handler
from wit_world.imports.streams import StreamError_Closed

# The most bytes of one blocking write, as WASI has it, and of one read.
WRITE = 4096
READ = 65536
# Headers that are the host's business.
HOST_HEADERS = {"host", "connection", "transfer-encoding"}
# As urllib spells it.
LENGTH = "Content-length"


def _options(timeout: object) -> wasi.RequestOptions:
    options = wasi.RequestOptions()
    if isinstance(timeout, (int, float)):
        nanoseconds = int(timeout * 1e9)
        options.set_connect_timeout(nanoseconds)
        options.set_first_byte_timeout(nanoseconds)
        options.set_between_bytes_timeout(nanoseconds)
    return options


def _send(request: urllib.request.Request) -> wasi.FutureIncomingResponse:
    data = request.data or b""
    if not isinstance(data, (bytes, bytearray)):
        raise TypeError("the data of a request must be bytes here")
    headers = [
        (name, value if isinstance(value, bytes) else str(value).encode("latin-1"))
        for name, value in request.header_items()
        if name.lower() not in HOST_HEADERS
    ]
    if request.get_method() in ("POST", "PUT", "PATCH") and not request.has_header(LENGTH):
        headers.append((LENGTH, b"%d" % len(data)))
    outgoing = wasi.OutgoingRequest(wasi.Fields.from_list(headers))
    outgoing.set_method(wasi.Method_Other(request.get_method()))
    outgoing.set_scheme(wasi.Scheme_Https() if request.type == "https" else wasi.Scheme_Http())
    outgoing.set_authority(request.host)
    outgoing.set_path_with_query("/" + request.selector.removeprefix("/"))
    body = outgoing.body()
    future = outgoing_handler.handle(outgoing, _options(request.timeout))
    try:
        with body.write() as stream:
            for at in range(0, len(data), WRITE):
                stream.blocking_write_and_flush(bytes(data[at : at + WRITE]))
        wasi.OutgoingBody.finish(body, None)
    except Err as error:
        # The other side has stopped reading: the response, or its error, says why.
        if not isinstance(error.value, StreamError_Closed):
            raise
    return future


def _receive(future: wasi.FutureIncomingResponse, url: str) -> addinfourl:
    while (ready := future.get()) is None:
        with future.subscribe() as pollable:
            pollable.block()
    if isinstance(ready, Err):
        raise ready
    if isinstance(ready.value, Err):
        raise ready.value
    headers, chunks = http.client.HTTPMessage(), []
    with ready.value.value as response:
        status = response.status()
        with response.headers() as fields:
            for name, value in fields.entries():
                headers[name] = value.decode("latin-1")
        with response.consume() as body, body.stream() as stream:
            try:
                while True:
                    chunks.append(stream.blocking_read(READ))
            except Err as error:
                if not isinstance(error.value, StreamError_Closed):
                    raise
    answer = addinfourl(io.BytesIO(b"".join(chunks)), headers, url, status)
    reason = http.client.responses.get(status, "")
    vars(answer).update(msg=reason, reason=reason, getheader=headers.get, getheaders=headers.items)
    return answer


class _Handler(urllib.request.AbstractHTTPHandler):
    def http_open(self, request: urllib.request.Request) -> addinfourl:
        try:
            with _send(request) as future:
                return _receive(future, request.full_url)
        except Err as error:
            is_denied = isinstance(error.value, wasi.ErrorCode_HttpRequestDenied)
            why = "denied; add its origin to grants.http" if is_denied else repr(error.value)
            raise URLError(f"{request.type}://{request.host}: {why}") from None

    https_open = http_open
    http_request = https_request = urllib.request.AbstractHTTPHandler.do_request_


def install() -> None:
    """Makes every opener use it."""
    vars(urllib.request).update(HTTPHandler=_Handler)
