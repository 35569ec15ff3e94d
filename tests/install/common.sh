# shellcheck shell=bash
# What all ways of installing share. `oncue` is the installed command; files go to the working directory.

fail() {
    echo "FAILED: $*" >&2
    [ ! -f host.log ] || tail -n 20 host.log >&2
    exit 1
}

# expect WHAT WANTED GOT
expect() { [ "$2" = "$3" ] || fail "$1: wanted \"$2\", got \"$3\""; }

# start_host COMMAND...: returns when it serves.
start_host() {
    local end=$((SECONDS + 120))
    : >host.log
    "$@" >>host.log 2>&1 &
    host=$!
    trap 'kill "$host" 2>/dev/null' EXIT
    until grep -q 'oncue: ready on' host.log; do
        kill -0 "$host" 2>/dev/null || fail "the host ended"
        [ "$SECONDS" -lt "$end" ] || fail "the host does not get ready"
        sleep 0.1
    done
}

stop_host() {
    trap - EXIT
    kill "$host"
    wait "$host" || fail "the host ended with code $?"
}

# main_job PLUGINS: a message waits, a handler is dropped into PLUGINS, its answer is got.
main_job() {
    oncue -q queue define copy
    oncue -q queue define copy.out trigger=none
    oncue -q put copy "order 1" >/dev/null
    oncue -q plugin componentize "${BASH_SOURCE[0]%/*}/copy.wat" -O copy.wasm
    printf '[process]\noutput = "copy.out"\ngrants.put = ["copy.out"]\n[queue.copy]\n' >copy.toml
    install -m644 copy.toml copy.wasm "$1"
    expect "the handler's answer" "order 1" "$(oncue -q get copy.out --wait 60s)"
}

# expect_refusal WHO: with the token of the environment, or none, the host lets nobody in.
expect_refusal() {
    [[ $(oncue status 2>&1) == *'[not-authorized]'* ]] || fail "$1 is not refused"
}
