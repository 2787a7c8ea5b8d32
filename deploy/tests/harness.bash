# shellcheck shell=bash
# Shared by the tests of the release files. Each takes the output directory of `cargo xtask dist` as
# its argument; tools/xtask/tests/dist.rs runs them.
set -euo pipefail
shopt -s inherit_errexit
trap 'echo "FAILED: ${BASH_SOURCE[0]}:$LINENO: $BASH_COMMAND" >&2' ERR
set -o errtrace

checkout=$(realpath "$(dirname "${BASH_SOURCE[0]}")/../..")
script=$(realpath "$0")
dist=$(realpath "${1:?usage: $0 DIST_DIRECTORY}")
version=$(sed -n 's/^version = "\(.*\)"/\1/p' "$checkout/Cargo.toml")
arch=$(dpkg --print-architecture)
# shellcheck disable=SC2034 # The tests use it.
release=$dist/revd-$version-linux-$arch

if [[ -z ${TEST_DIRECTORY:-} ]]; then
  TEST_DIRECTORY=$(mktemp --directory)
  trap 'rm -rf --one-file-system "$TEST_DIRECTORY"' EXIT
fi
cd "$TEST_DIRECTORY"

# Runs the script again in its own network, mount and PID namespaces. It can then use etcd's ports,
# and all of its processes and mounts end with it.
isolate() {
  if [[ -z ${IS_ISOLATED:-} ]]; then
    IS_ISOLATED=1 TEST_DIRECTORY=$TEST_DIRECTORY \
      unshare --net --mount --pid --fork --kill-child --mount-proc "$script" "$dist"
    exit
  fi
  ip link set lo up
}

# wait_until COMMAND...: repeats a command until it succeeds, for at most a minute.
wait_until() {
  local deadline=$((SECONDS + 60)) output
  until output=$("$@" 2>&1); do
    if ((SECONDS > deadline)); then
      echo "timed out: $*: $output" >&2
      tail -n 20 ./*.log >&2
      return 1
    fi
    sleep 0.1
  done
}

# prints TEXT COMMAND...: the command succeeds, and its output contains the text.
prints() {
  local output
  if ! output=$("${@:2}" 2>&1) || [[ $output != *"$1"* ]]; then
    printf 'expected success and "%s" from: %s\n%s\n' "$1" "${*:2}" "$output" >&2
    return 1
  fi
}

# fails COMMAND...: unlike `! COMMAND`, this ends the script if the command succeeds.
fails() {
  if "$@"; then
    echo "expected a failure of: $*" >&2
    return 1
  fi
}

# unpack TARBALL DIRECTORY
unpack() {
  mkdir -p "$2"
  tar -xf "$1" --strip-components=1 -C "$2"
}
