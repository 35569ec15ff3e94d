# shellcheck shell=bash
# Starts hosts and PostgreSQL in a temporary directory, which becomes the working directory. Everything
# is stopped and removed when the script ends.
root=$(cd "$(dirname "${BASH_SOURCE[0]}")/../.." && pwd)
postgres=$(dirname "$(realpath "${ONCUE_POSTGRES:-$root/target/postgres/bin}/postgres")")
unset "${!ONCUE_@}"

declare -A pid url
work=$(mktemp -d)
cd "$work" || exit
touch oncue.toml

clean_up() {
    local code=$?
    set +e
    [ "$code" = 0 ] || tail -n 15 "$work"/*.log >&2
    exec 2>/dev/null
    [ -z "${database:-}" ] || kill -QUIT "$database"
    kill -KILL "${pid[@]}"
    wait
    rm -rf "$work"
}
trap clean_up EXIT

fail() { echo "FAILED: $*" >&2; exit 1; }

# wait_for WHAT COMMAND...
wait_for() {
    local end=$((SECONDS + 240))
    until "${@:2}" >waiting.log 2>&1; do
        [ "$SECONDS" -lt "$end" ] || fail "timed out waiting for $1"
        sleep 0.2
    done
}

# Sets `store` to the URL of an empty database.
start_database() {
    local as_server=(env -i -C / TZ=GMT)
    mkdir database
    if [ "$EUID" = 0 ]; then
        as_server=(setpriv --reuid 65534 --regid 65534 --clear-groups "${as_server[@]}")
        chown 65534 database
        chmod 711 .
    fi
    "${as_server[@]}" "$postgres/initdb" --username postgres --auth trust --encoding UTF8 --no-locale --no-sync \
        "$work/database" >database.log 2>&1
    "${as_server[@]}" "$postgres/postgres" -D "$work/database" -k "$work/database" -h '' >database.log 2>&1 &
    database=$!
    wait_for PostgreSQL grep -q 'ready to accept' database.log
    # shellcheck disable=SC2034 # used by the scripts that source this file
    store="postgres://postgres@/postgres?host=$work/database"
}

# start_host NAME BINARY FLAGS...: a restarted host keeps its address.
start_host() {
    local listen=${url[$1]:-127.0.0.1:0}
    mkdir -p "$1/plugins" "$1/secrets"
    : >"$1.log"
    "$2" serve --listen "${listen#http://}" --data-dir "$1/data" --plugins-dir "$1/plugins" \
        --secrets-dir "$1/secrets" --store-ballast 0 "${@:3}" >>"$1.log" 2>&1 &
    pid[$1]=$!
    wait_for "host $1" grep -q 'oncue: ready on' "$1.log"
    url[$1]=$(sed -n 's|^oncue: ready on \(http://[0-9.:]*\).*|\1|p' "$1.log")
}

# stop NAME [SIGNAL]
stop() {
    kill "-${2:-TERM}" "${pid[$1]}"
    wait "${pid[$1]}" 2>/dev/null || [ $# = 2 ] || fail "$1 did not stop cleanly"
    unset "pid[$1]"
}
