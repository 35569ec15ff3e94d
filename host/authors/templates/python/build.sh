#!/bin/sh
# Builds {{name}}.wasm. Installs the packages of requirements.txt into .venv, and componentize-py
# too unless it is on PATH. `sh build.sh bindings DIR` writes the host's modules for an editor.
set -eu
cd "$(dirname "$0")"
PATH="$PWD/.venv/bin:$PATH"

install() {
    [ -x .venv/bin/pip ] || python3 -m venv .venv
    .venv/bin/pip install --quiet --no-compile --disable-pip-version-check --requirement "$1"
}
command -v componentize-py >/dev/null || install build-requirements.txt
if grep -q '^[[:space:]]*[^#[:space:]]' requirements.txt; then
    install requirements.txt
    python3 oncue_entry/build_pydantic.py
fi
if [ -d .venv ]; then
    export VIRTUAL_ENV="$PWD/.venv"
fi

python3 oncue_entry/time_zones.py
world=$(python3 oncue_entry/world.py)

componentize() {
    RUST_BACKTRACE=0 componentize-py -d wit -w "$world" \
        --import-interface-name oncue:handler/types@0.1.0=types \
        --import-interface-name wasi:http/types@0.2.12=http_types \
        --import-interface-name wasi:tls/types@0.2.0-draft=tls_types "$@" 2>out/build.log
}
# A project that each instance must import takes several passes; see oncue_entry/preload.py.
snapshot() {
    rm -f out/plan out/next-plan out/deferred
    until componentize componentize oncue_entry -o out/snapshot.wasm; do
        [ -f out/next-plan ] && mv out/next-plan out/plan || return 1
    done
}
trap 'rm -f out/plan' EXIT
if [ $# -gt 0 ]; then
    world=project-with-network
    componentize "$@" && exit
elif snapshot; then
    cat out/warnings >&2
    python3 oncue_entry/immortal.py out/snapshot.wasm
    mv out/snapshot.wasm {{name}}.wasm
    exit
fi
if grep -E '^(error|help): ' out/build.log >&2; then
    echo "the whole traceback is in out/build.log" >&2
else
    cat out/build.log >&2
fi
exit 1
