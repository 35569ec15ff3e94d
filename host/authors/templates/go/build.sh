#!/bin/sh
# Builds {{name}}.wasm: a component if the code imports the kit, else a plain program, which has
# each message on standard input (wit/styles/command.md).
set -eu
cd "$(dirname "$0")"
export GOOS=wasip1 GOARCH=wasm
packages=$(go list -deps .)
if echo "$packages" | grep -q '^oncue/'; then
    go build -buildmode=c-shared -trimpath -ldflags="-s -w" -o out/core.wasm .
    oncue plugin componentize out/core.wasm --wit wit --world project -O {{name}}.wasm
else
    go build -trimpath -ldflags="-s -w" -o {{name}}.wasm .
fi
