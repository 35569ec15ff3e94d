#!/usr/bin/env bash
# container.sh PROGRAM: builds the last stage of the Dockerfile with buildah, and runs it in a chroot
# as the file's first comment says. No registry is asked: PROGRAM stands in for the first stage, and
# this machine's C library for the base image. `run` calls this in namespaces.
set -euo pipefail
here=$(dirname "$0")
# shellcheck source=tests/install/common.sh
. "$here/common.sh"
[ $$ = 1 ] || fail "this is a part of tests/install/run"
program=$1
dockerfile=$here/../../host/packaging/Dockerfile
PATH=$(dirname "$program"):$PATH

buildah() { command buildah --root "$PWD/images" --runroot "$PWD/state" --storage-driver vfs "$@"; }
of_image() { buildah inspect --type image oncue | jq -r ".Docker.config | $1"; }

base=$(buildah from scratch)
tree=$(buildah mount "$base")
mkdir -p "$tree"/{dev,etc,proc,tmp,usr/bin,var/lib}
ldd "$program" | grep -o '/[^ ]*' | xargs cp --parents --dereference -t "$tree"
buildah commit --quiet "$base" "$(sed -n 's/^FROM //p' "$dockerfile" | tail -n 1)" >/dev/null

mkdir build context
# The directories that the first stage makes, below build/.
sed -n '/^RUN mkdir /{s/^RUN //; s| /| build/|gp}' "$dockerfile" | sh -e
cp "$program" build/oncue
tac "$dockerfile" | sed -n '1,/^FROM /p' | tac >context/Dockerfile
buildah build --quiet --pull-never --isolation chroot --format docker --build-context "build=$PWD/build" \
    --tag oncue context >/dev/null
tree=$(buildah mount "$(buildah from --pull-never oncue)")
expect "what is not root's" var/lib/oncue "$(find "$tree" ! -user root -printf '%P\n')"
expect "the data directory's mode" 750 "$(stat -c %a "$tree/var/lib/oncue")"

# --read-only --tmpfs /tmp, a new volume, the plugins read-only.
mkdir plugins
cp -a "$tree/var/lib/oncue" volume
mount --bind -o ro "$tree" "$tree"
mount --bind volume "$tree/var/lib/oncue"
mount --bind -o ro plugins "$tree/etc/oncue/plugins"
mount -t tmpfs tmp "$tree/tmp"
mount -t proc proc "$tree/proc"
mount --rbind /dev "$tree/dev"
mapfile -t variables < <(of_image '.Env[]'; grep '^#' "$dockerfile" | grep -oP ' -e \K\S+')
mapfile -t serve < <(of_image '.Entrypoint[], .Cmd[]')
mapfile -t health < <(of_image '.Healthcheck.Test[1:][]')
inside=(env -i "${variables[@]}" "$(command -v chroot)" --userspec "$(of_image .User)" "$tree")

token=$("${inside[@]}" "${serve[0]}" -q token create ops --role admin)
start_host "${inside[@]}" "${serve[@]}"
"${inside[@]}" "${health[@]}"
# As a published port does, this address misses a host that listens on 127.0.0.1.
export ONCUE_URL=http://127.0.0.2:7373
expect_refusal "a request without a token"
ONCUE_TOKEN=$token main_job plugins
stop_host
