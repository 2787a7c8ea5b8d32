# shellcheck shell=bash
# Shared by the scripts that `cargo xtask dist` runs. Each starts in an empty directory, with:
#
#   SOURCE             the checkout
#   STAGE              the files that all formats share, as bin/ and share/; `stage` creates it
#   OUT                the directory for the finished files
#   VERSION            the version of the release
#   ARCH, MACHINE      the architecture: amd64 and x86_64, or arm64 and aarch64
#   COMPRESSION        the compression level, from 1 to 9
#   SOURCE_DATE_EPOCH  the time stamp of all files
set -euo pipefail
umask 022
export LC_ALL=C TZ=UTC

deploy=$SOURCE/deploy

# Writes a tar archive of the arguments to standard output. Its bytes depend only on their names,
# contents and modes.
archive() {
  tar --create --format=gnu --sort=name --owner=0 --group=0 --numeric-owner \
    --mtime="@$SOURCE_DATE_EPOCH" "$@"
}

compress() {
  gzip --no-name "-$COMPRESSION"
}

# copy_documents SOURCE... DIRECTORY: copies files and directories without the checkout's modes.
copy_documents() {
  cp --recursive --no-preserve=mode "$@"
}

# remove_missing_links DIRECTORY: keeps only the text of each link to a file that is not packaged.
remove_missing_links() {
  local page target
  find "$1" -name '*.md' | while read -r page; do
    { grep -oP '\]\(\K[^)#:]+(?=[)#])' "$page" || true; } | sort -u | while read -r target; do
      [[ -e ${page%/*}/$target ]] ||
        sed -i -zE "s|\[([^][]*)\]\(${target//./\\.}(#[^)]*)?\)|\1|g" "$page"
    done
  done
}

# install_revd ROOT UNIT_DIRECTORY: the files of the package revd, in Debian and RPM alike.
install_revd() {
  mkdir -p "$1/usr"
  cp --archive "$STAGE"/{bin,share} "$1/usr"
  install -D -m 644 "$deploy/systemd/revd.service" "$1/$2/revd.service"
  install -D -m 644 "$deploy/systemd/revd.yaml" "$1/etc/revd/revd.yaml"
}

# link_etcd_names DIRECTORY: revd and revctl behave like the etcd program whose name they have.
link_etcd_names() {
  mkdir -p "$1"
  ln -s revd "$1/etcd"
  ln -s revctl "$1/etcdctl"
  ln -s revctl "$1/etcdutl"
}

# install_revd_etcd ROOT UNIT_DIRECTORY: the files of the package revd-etcd.
install_revd_etcd() {
  local manuals=$1/usr/share/man/man1
  link_etcd_names "$1/usr/bin"
  install -D -m 644 "$deploy/systemd/etcd.service" "$1/$2/etcd.service"
  mkdir -p "$manuals"
  ln -s revd.1.gz "$manuals/etcd.1.gz"
  ln -s revctl.1.gz "$manuals/etcdctl.1.gz"
  ln -s revctl.1.gz "$manuals/etcdutl.1.gz"
}
