#!/bin/bash
# Downloads nft of a Debian suite with its libraries, and installs nothing: unpack-nft.sh SUITE
#
# .cache/nft/SUITE/nft is then the program. Tests of saved firewalls use it, because each version prints and parses rules differently.
set -euo pipefail
suite=$1
directory=$(cd "$(dirname "$0")/.." && pwd)/.cache/nft/$suite
[[ ! -x $directory/nft ]] || exit 0

work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
chmod 755 "$work"
mkdir -p "$work/lists/partial" "$work/archives/partial" "$directory"
# shellcheck disable=SC2016 # a field of apt
mirror=$(apt-get indextargets --format '$(REPO_URI)' 'Label: Debian' | sed -n 1p)
[[ -n $mirror ]] || { echo 'unpack-nft: apt has no Debian mirror; run apt-get update' >&2; exit 1; }
echo "deb [signed-by=/usr/share/keyrings/debian-archive-keyring.gpg] $mirror $suite main" >"$work/sources.list"
apt() {
  apt-get -qq -o Dir::Etc::sourcelist="$work/sources.list" -o Dir::Etc::sourceparts=- -o Dir::State::lists="$work/lists" \
    -o Dir::State::status=/dev/null -o Dir::Cache="$work" "$@"
}
apt update
apt install -y --download-only --no-install-recommends nftables
for each in "$work"/archives/*.deb; do dpkg -x "$each" "$directory"; done

# The suite's own loader runs the program, because it may need a newer C library than this machine has.
cat >"$work/nft" <<'PROGRAM'
#!/bin/sh
root=${0%/*}
libraries=$(printf '%s:' "$root"/lib/*-linux-gnu "$root"/usr/lib/*-linux-gnu)
for loader in "$root"/lib/*-linux-gnu/ld-linux-* "$root"/usr/lib/*-linux-gnu/ld-linux-*; do
  [ ! -x "$loader" ] || exec "$loader" --library-path "${libraries%:}" "$root/usr/sbin/nft" "$@"
done
exit 127
PROGRAM
install "$work/nft" "$directory/nft"
