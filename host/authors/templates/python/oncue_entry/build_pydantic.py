"""Compiles pydantic-core to WebAssembly if the project has installed it, because PyPI has no WASI
wheel. `build.sh` runs this file. componentize-py then finds the library in `.venv` and links it.

Compiling takes minutes, so all of a user's projects share one copy of each version."""

import hashlib
import os
import shutil
import subprocess
import sys
import tempfile
from pathlib import Path
from typing import NoReturn

TARGET = "wasm32-wasip2"
LIBRARY = "pydantic_core/_pydantic_core.cpython-314-wasm32-wasi.so"
# The first version that supports the component's Python. It belongs to pydantic 2.12.
OLDEST = (2, 41)
# Describes the component's Python to PyO3, which cannot run that interpreter to ask it.
PYO3_CONFIG = """implementation=CPython
version=3.14
shared=true
abi3=false
pointer_width=32
suppress_build_script_link_lines=true
"""
ENVIRONMENT = {
    "PYO3_BUILD_EXTENSION_MODULE": "1",
    # The crate's own release profile takes several times as long to compile.
    "CARGO_PROFILE_RELEASE_CODEGEN_UNITS": "16",
    "CARGO_PROFILE_RELEASE_LTO": "off",
    "CARGO_PROFILE_RELEASE_OPT_LEVEL": "1",
    # Stripping everything would remove the sections that describe the library's WASI imports.
    "CARGO_PROFILE_RELEASE_STRIP": "debuginfo",
}
RUSTC_FLAGS = (
    # The component has the real C library, so the linker gets an empty one.
    "-Clink-self-contained=n",
    "-Lstub",
    "-Clink-arg=--unresolved-symbols=import-dynamic",
    # Build a shared library instead of a component.
    "-Clink-arg=--skip-wit-component",
    "-Clink-arg=--experimental-pic",
    "-Clink-arg=-shared",
    # Otherwise the library keeps all of Rust's standard library, and imports all of WASI.
    "-Clink-arg=--no-export-dynamic",
    "-Clink-arg=-Bsymbolic",
)


def _fail(problem: str, fix: str) -> NoReturn:
    sys.exit(f"error: {problem}\nhelp: {fix}")


def _check_tools() -> None:
    if shutil.which("cargo") and shutil.which("rustc"):
        ask = ["rustc", "--print", "target-libdir", "--target", TARGET]
        # A project's folder may select another toolchain than the one that compiles the library.
        found = subprocess.run(ask, capture_output=True, text=True, cwd=tempfile.gettempdir())
        if os.path.isdir(found.stdout.strip()):
            return
    _fail(
        f"pydantic 2 must be compiled, which needs Rust with the target {TARGET}",
        f"install Rust from https://rustup.rs, and run: rustup target add {TARGET}",
    )


def _compile(version: str, folder: Path) -> Path:
    """Downloads and compiles a version in an empty folder, and returns the library."""
    download = [".venv/bin/pip", "download", "--quiet", "--disable-pip-version-check", "--no-deps"]
    download += ["--no-binary", "pydantic-core", "--dest", str(folder), f"pydantic-core=={version}"]
    subprocess.run(download, check=True)
    archive = next(folder.glob("*.tar.gz"))
    subprocess.run(["tar", "xf", archive.name, "--strip-components=1"], cwd=folder, check=True)
    (folder / "pyo3.txt").write_text(PYO3_CONFIG)
    (folder / "stub").mkdir()
    (folder / "stub/libc.a").write_bytes(b"!<arch>\n")
    output = Path(os.environ.get("CARGO_TARGET_DIR", folder / "target")).resolve()
    cargo = ["cargo", "rustc", "--locked", "--release", "--lib", "--crate-type", "cdylib"]
    cargo += ["--target", TARGET, "--target-dir", str(output), "--", *RUSTC_FLAGS]
    environment = {**os.environ, **ENVIRONMENT, "PYO3_CONFIG_FILE": str(folder / "pyo3.txt")}
    subprocess.run(cargo, cwd=folder, env=environment, check=True)
    return output / TARGET / "release/_pydantic_core.wasm"


def _library(version: str) -> Path:
    """Returns the cached library of a version, and compiles it first if necessary."""
    cache = Path(os.environ.get("XDG_CACHE_HOME") or Path.home() / ".cache", "oncue/pydantic-core")
    recipe = hashlib.sha256(repr((PYO3_CONFIG, ENVIRONMENT, RUSTC_FLAGS)).encode()).hexdigest()
    cached = cache / f"{version}-{recipe[:8]}.so"
    if cached.exists():
        return cached
    _check_tools()
    print(f"compiling pydantic-core {version}; this takes a few minutes, once", file=sys.stderr)
    cache.mkdir(parents=True, exist_ok=True)
    with tempfile.TemporaryDirectory() as folder:
        try:
            library = _compile(version, Path(folder))
        except subprocess.CalledProcessError as error:
            _fail(
                f"pydantic-core {version} cannot be compiled, because {error.cmd[0]} failed",
                "see the output above; the build needs PyPI, crates.io and a recent Rust",
            )
        # An interrupted or a concurrent build must not leave half a library in the cache.
        partial = cached.with_suffix(f".{os.getpid()}")
        shutil.copyfile(library, partial)
        partial.replace(cached)
    return cached


def main() -> None:
    for installed in Path(".venv/lib").glob("*/site-packages/pydantic_core-*.dist-info"):
        version = installed.stem.partition("-")[2]
        if tuple(map(int, version.split(".")[:2])) < OLDEST:
            problem = f"pydantic-core {version} does not support the component's Python 3.14"
            _fail(problem, 'require "pydantic>=2.12"')
        shutil.copyfile(_library(version), installed.parent / LIBRARY)


if __name__ == "__main__":
    main()
