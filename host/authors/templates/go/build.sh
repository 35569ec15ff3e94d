#!/bin/sh
# Builds {{name}}.wasm: a component if the code imports the kit, else a plain program, which has
# each message on standard input (wit/styles/command.md).
set -eu
cd "$(dirname "$0")"
export GOOS=wasip1 GOARCH=wasm

# Under WASI, package net simulates a network. Writing to a dialled connection fails there, but the
# packets of a listening UDP socket, and those of WriteMsgUDP, are discarded without an error.
discards_packets() {
    grep -aqE 'net[.][(][*]sysListener[)][.]listen(Multicast)?UDP' "$1" && return
    # The linker keeps every method if a program uses reflection, so check the sources too.
    grep -aq 'net[.][(][*]UDPConn[)][.]writeMsg' "$1" &&
        go list -deps -f '{{if not .Standard}}{{range .GoFiles}}{{$.Dir}}/{{println .}}{{end}}{{end}}' . |
        grep . | tr '\n' '\0' | xargs -0 grep -l WriteMsgUDP | grep -q .
}

refuse_udp() {
    [ -z "${ONCUE_ALLOW_UDP:-}" ] || return 0
    if discards_packets "$1"; then
        echo "error: the program opens a UDP socket, but a Go handler has no sockets, and Go" \
            "would discard the packets without an error. Put a message on a queue, or use HTTP" \
            '(import _ "oncue/transport"). If that code never runs, set ONCUE_ALLOW_UDP=1.' >&2
        exit 1
    fi
}

packages=$(go list -deps .)
if echo "$packages" | grep -q '^oncue/'; then
    go build -buildmode=c-shared -trimpath -ldflags="-s -w" -o out/core.wasm .
    refuse_udp out/core.wasm
    oncue plugin componentize out/core.wasm --wit wit --world project -O {{name}}.wasm
else
    go build -trimpath -ldflags="-s -w" -o out/program.wasm .
    refuse_udp out/program.wasm
    mv out/program.wasm {{name}}.wasm
fi
