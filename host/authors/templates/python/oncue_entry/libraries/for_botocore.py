"""Fits botocore, the base of boto3, into a component. Its models of all AWS services are too large
to include, so only the services whose names appear as strings in the project are kept. Their models
are parsed at build time, because each instance would otherwise parse megabytes of JSON."""

import os
from typing import Any

from botocore import awsrequest, exceptions, loaders

from .. import archive, imports

MODELS = loaders.Loader.BUILTIN_DATA_PATH
# The credential providers call these services.
ALWAYS = {"sts"}
# Data that a client reads when it is created.
COMMON = ("_retry", "endpoints", "partitions", "sdk-default-configuration")
FOR_EACH_SERVICE = ("service-2", "endpoint-rule-set-1")

_parsed: dict[str, Any] = {}
_load_file = loaders.JSONFileLoader.load_file
_request = awsrequest.AWSConnection.request


def _load_parsed(loader: Any, path: str) -> Any:
    return _parsed[path] if path in _parsed else _load_file(loader, path)


def _select_models() -> None:
    services = {name for name in os.listdir(MODELS) if os.path.isdir(f"{MODELS}/{name}")}
    named = services & imports.own_strings()
    archive.excluded.update(f"{MODELS}/{name}" for name in services - named - ALWAYS)
    paths = [f"{MODELS}/{name}" for name in COMMON]
    for service in named:
        version = max(os.listdir(f"{MODELS}/{service}"))
        paths += (f"{MODELS}/{service}/{version}/{name}" for name in FOR_EACH_SERVICE)
    for path in paths:
        _parsed[path] = _load_file(loaders.JSONFileLoader(), path)


def _request_without_expect(
    connection: Any, method: str, url: str, body: Any = None, headers: Any = None, **options: Any
) -> Any:
    """Sends a request without waiting for `100 Continue`, which wasi:http does not report."""
    kept = {name: value for name, value in (headers or {}).items() if name != "Expect"}
    return _request(connection, method, url, body, kept, **options)


def install() -> None:
    loaders.JSONFileLoader.load_file = _load_parsed
    awsrequest.AWSConnection.request = _request_without_expect
    exceptions.UnknownServiceError.fmt += (
        ". A component includes only the services whose names are strings in the project's code"
    )
    archive.before_packing.append(_select_models)
