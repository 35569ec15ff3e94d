#!/bin/sh
# Builds {{name}}.wasm. CC is a clang that has WebAssembly; in Debian: clang-19 lld-19
# libclang-rt-19-dev-wasm32 wasi-libc.
set -eu
cd "$(dirname "$0")"
# Debug data goes; names stay, so that a backtrace can be read. The stack comes first in memory: one
# that overflows then traps instead of overwriting the program's data. The sanitizer makes a NULL
# dereference trap, which WebAssembly would allow. Every C file beside this script is compiled, and
# those of libraries that are copied to vendor/.
set -- ./*.c oncue/*.c bindings/*.c bindings/*.o
for file in vendor/*.c vendor/*/*.c; do
    [ ! -f "$file" ] || set -- "$@" "$file"
done
mkdir -p out
"${CC:-clang-19}" --target=wasm32-wasi -mexec-model=reactor -std=c11 -Os -Wall -Wextra \
    -Werror=return-type -fsanitize=null -fsanitize-trap=null \
    -Wl,--wrap=iconv,--wrap=iconv_open \
    -Wl,--wrap=setlocale,--wrap=newlocale,--wrap=setenv,--wrap=putenv \
    -Wl,--strip-debug -Wl,--stack-first -Wl,-z,stack-size=1048576 -Ivendor "$@" -o out/core.wasm
oncue plugin componentize out/core.wasm --wit wit --world project -O {{name}}.wasm
