#!/usr/bin/env bash
# deb.sh PACKAGE: installs, serves, upgrades and purges it in an overlay of this machine. No systemd
# runs there: the host is started with the unit's user and command. `run` calls this in namespaces.
set -euo pipefail
here=$(dirname "$0")
# shellcheck source=tests/install/common.sh
. "$here/common.sh"
[ $$ = 1 ] || fail "this is a part of tests/install/run"

if [ "$1" != --inside ]; then
    mkdir layers system
    mount -t tmpfs layers layers
    mkdir layers/{upper,work}
    mount -t overlay system -o "lowerdir=/,upperdir=$PWD/layers/upper,workdir=$PWD/layers/work" system
    mount -t proc proc system/proc
    mount --rbind /dev system/dev
    mount -t tmpfs run system/run
    mount -t tmpfs tmp system/tmp
    cp -R "$here" system/tmp/install
    cp "$1" system/tmp/oncue.deb
    exec chroot system env -i PATH=/usr/sbin:/usr/bin:/sbin:/bin /tmp/install/deb.sh --inside
fi

unit=/lib/systemd/system/oncue.service
of_unit() { sed -n "s/^$1=//p" "$unit"; }

start_service() {
    # shellcheck disable=SC2046 # lists of words
    start_host setpriv --reuid "$(of_unit User)" --regid "$(of_unit Group)" --clear-groups \
        env --chdir=/ $(of_unit Environment) $(of_unit ExecStart)
}

cd "$(mktemp -d)"
dpkg --no-triggers --install /tmp/oncue.deb >/dev/null
expect "systemd's remarks on the unit" "" "$(systemd-analyze verify --man=no "$unit" 2>&1 | grep oncue)"
expect "the data directory" "oncue 700" "$(stat -c '%U %a' /var/lib/oncue)"

# Root's tokens reach the service without a flag, before its first start and while it runs.
first=$(oncue -q token create first --role admin)
start_service
expect_refusal "a request without a token"
ONCUE_TOKEN=$first main_job /etc/oncue/plugins
ONCUE_TOKEN=$(oncue -q token create second --role admin)
export ONCUE_TOKEN
oncue -q token revoke first
ONCUE_TOKEN=$first expect_refusal "a revoked token"
oncue -q put copy.out kept >/dev/null
[[ $(oncue doctor 2>&1 >/dev/null) != *directory* ]] || fail "doctor finds fault with a directory"
stop_host
expect "lines of the log that are no JSON" "" "$(grep -v '^{.*}$' host.log)"
expect "files of other users" "" "$(find /var/lib/oncue ! -user oncue)"

# An upgrade that keeps a settings file without directories: the queues are found, the file holds.
printf 'log-format = "text"' >/etc/oncue/oncue.toml
dpkg --no-triggers --force-confold --install /tmp/oncue.deb >/dev/null
start_service
grep -q '^oncue: ready' host.log || fail "the unit overrides the settings file"
expect "the message of before the upgrade" kept "$(oncue -q get copy.out)"
stop_host

echo 'slots = "many"' >>/etc/oncue/oncue.toml
expect "the exit code of wrong settings" "$(of_unit RestartPreventExitStatus)" "$(oncue serve 2>/dev/null; echo $?)"

dpkg --no-triggers --purge oncue >/dev/null 2>&1
[ -d /var/lib/oncue/store ] || fail "the purge took the queues"
