#!/bin/bash
# Prepares a Debian 12 or 13 machine for all make targets: Debian packages, node_modules, the native addon. Each step first
# checks whether it is needed, so a run with nothing to do takes a fraction of a second.
#
#   setup.sh          installs what the build and the labs need; fails when something cannot be installed
#   setup.sh build    installs only what the build needs, which is enough for `make check` and `make test-unit`
#   setup.sh chart    installs only what `make chart` needs
#   setup.sh demo     installs only what `make demo` needs, and BIRD if it can; fails at once where no lab can run
#   setup.sh tests    also installs what `make test` needs
#   setup.sh all      the same for `make test-all` and `make bench`
#   setup.sh kubernetes  also installs Kubernetes, Helm, Traefik and actionlint for tests, with micromamba
#   setup.sh ebpf     also installs the compiler of the eBPF programs
#   setup.sh release  also installs what builds packages for other distributions and processors
set -euo pipefail
cd "$(dirname "$0")/.."
# The Makefile has added the fallback for npm, which must not count as an installed npm.
PATH=${PATH//":$PWD/scripts/fallback"/}:/usr/sbin:/sbin

say() { printf 'setup: %s\n' "$*" >&2; }
die() { say "$@"; exit 1; }

# --- Debian packages -------------------------------------------------------------------------------------------

# Some packages are identified by a path, not by a command: /usr/sbin/arping is the one by Thomas Habets. The one from
# iputils is /usr/bin/arping, and lacks options that the tests need.
missing_of() {
  local package proof
  while read -r package proof; do
    case $proof in
      /*) [[ -e $proof ]] || echo "$package" ;;
      *) command -v "$proof" >/dev/null || echo "$package" ;;
    esac
  done
}

# Corepack can replace Debian's npm and its hundreds of packages (scripts/fallback/npm), but Debian 12 does not have it.
missing_npm_package() {
  if command -v npm >/dev/null || command -v corepack >/dev/null; then return 0; fi
  if grep -qsE '^(1[3-9]|[2-9][0-9])\.' /etc/debian_version; then echo node-corepack; else echo npm; fi
}

missing_build_packages() {
  missing_of <<<'nodejs node'
  missing_npm_package
  missing_of <<'LIST'
gcc gcc
libc6-dev /usr/include/stdlib.h
git git
util-linux unshare
ca-certificates /etc/ssl/certs/ca-certificates.crt
LIST
}

# The chart's image contains the sysext image.
missing_chart_packages() {
  missing_build_packages
  missing_of <<<'squashfs-tools mksquashfs'
}

missing_demo_packages() {
  missing_build_packages
  missing_of <<'LIST'
iproute2 ip
nftables nft
iputils-ping ping
openssl openssl
curl curl
mount mount
hostname hostname
kubernetes-client kubectl
LIST
}

missing_lab_packages() {
  missing_demo_packages
  missing_of <<'LIST'
tcpdump tcpdump
arping /usr/sbin/arping
procps ps
LIST
}

# Packages that build those of lbd for other distributions and processors.
missing_release_packages() {
  missing_of <<'LIST'
gnupg gpg
rpm rpmbuild
createrepo-c createrepo_c
squashfs-tools mksquashfs
gcc-aarch64-linux-gnu aarch64-linux-gnu-gcc
libc6-dev-arm64-cross /usr/aarch64-linux-gnu/include/stdlib.h
qemu-user-static qemu-aarch64-static
LIST
}

missing_ebpf_packages() {
  missing_of <<'LIST'
clang-19 clang-19
llvm-19 llvm-objcopy-19
LIST
}

missing_router_packages() {
  missing_of <<<'bird2 bird'
}

# Packages for `make test`: the demo's router, one DHCP server, the tool with which kube-proxy and CNIs write their rules, and Python
# for clients with special sockets.
missing_test_packages() {
  missing_router_packages
  missing_of <<'LIST'
dnsmasq-base dnsmasq
iptables iptables
python3 python3
LIST
}

# Packages for `make test-all` and benchmarks: emulated machines, the real cluster, Debian's checks of the package, shells for its
# completions, further routing daemons, a browser, skopeo, and programs that benchmarks compare lbd with.
missing_heavy_packages() {
  missing_test_packages
  missing_release_packages
  missing_ebpf_packages
  missing_of <<'LIST'
qemu-system-x86 qemu-system-x86_64
qemu-system-arm qemu-system-aarch64
qemu-utils qemu-img
mmdebstrap mmdebstrap
debian-archive-keyring /usr/share/keyrings/debian-archive-keyring.gpg
e2fsprogs mke2fs
busybox-static busybox
kmod modprobe
cpio cpio
zstd zstd
xz-utils xz
dnf dnf
lintian lintian
binutils objdump
dpkg-dev dpkg-shlibdeps
man-db man
prometheus promtool
systemd systemd-analyze
zsh zsh
fish fish
frr /usr/lib/frr/zebra
gobgpd gobgpd
exabgp exabgp
conntrack conntrack
keepalived keepalived
haproxy haproxy
etcd-server etcd
chromium chromium
skopeo skopeo
LIST
}

can_install() { [[ $(id -u) == 0 ]] && command -v apt-get >/dev/null; }

# For a user who has to install packages by hand: names all that are missing, with one command for them. The arguments are the required
# packages, without which it exits, and the optional ones.
check_packages() {
  local all
  all=$(xargs <<<"$1 ${2-}")
  if [[ -z $all ]] || can_install; then return 0; fi
  say "missing Debian packages: $all"
  if command -v apt-get >/dev/null; then
    say "to install them, run: sudo apt-get update && sudo apt-get install --no-install-recommends $all"
    [[ $all != *bird2* ]] || say 'bird2 starts a service that labs do not need: sudo systemctl disable --now bird'
  else
    say 'this system has no apt-get: install its own packages of these programs'
  fi
  [[ -z $1 ]] || exit 1
  say 'they are optional, so this run continues without them'
}

# The argument is the function that lists the missing packages.
install_packages() {
  local missing
  missing=$("$1" | xargs)
  [[ -n $missing ]] || return 0
  check_packages "$missing"
  say "installing Debian packages: $missing"
  # shellcheck disable=SC2086 # one word each
  apt_install $missing
}

# The argument is the function that lists the missing packages.
install_test_packages() {
  local missing each status=0
  missing=$("$1" | tr '\n' ' ')
  if [[ -z $missing ]] || ! can_install; then return 0; fi
  say "installing Debian packages for labs: $missing"
  # Labs start their own servers. SYSTEMD_OFFLINE keeps the packages from starting theirs: a second BIRD would delete Calico's routes.
  # shellcheck disable=SC2086 # one word each
  SYSTEMD_OFFLINE=1 apt_install $missing || status=$?
  # Even an apt-get that failed may have installed some packages.
  for each in $missing; do
    dpkg-query --listfiles "$each" >/dev/null 2>&1 || continue
    case $each in
      bird2) disable_service bird ;;
      etcd-server) disable_service etcd ;;
      frr | gobgpd | exabgp | prometheus | keepalived | haproxy) disable_service "$each" ;;
    esac
  done
  return $status
}

# Without systemd, as in WSL, a package starts its service by an init script.
disable_service() {
  if [[ -d /run/systemd/system ]]; then
    systemctl disable --now "$1" >&2 || true
  else
    invoke-rc.d --quiet "$1" stop >&2 || true
    update-rc.d "$1" disable >&2 || true
  fi
}

# DHCP servers, firewalls, containerd and the image registry bring services, which would act on this machine before they could be turned
# off. So their packages are only unpacked. The first argument is the directory in which tests find them.
unpack_packages() {
  local directory=$1 each
  shift
  if [[ -e $directory ]] || ! can_install; then return 0; fi
  say "unpacking for tests: $*"
  mkdir -p "$directory/packages/partial"
  apt-get -qq -o DPkg::Lock::Timeout=300 update || true
  for each in "$@"; do
    # Without --reinstall, apt skips a package that is installed already, as the CNI plugins are with skopeo.
    apt-get -qq install -y --reinstall --download-only --no-install-recommends -o Dir::Cache::archives="$PWD/$directory/packages" "$each" >&2 ||
      say "$each could not be fetched (above): tests that need it are skipped"
  done
  for each in "$directory"/packages/*.deb; do [[ ! -e $each ]] || dpkg -x "$each" "$directory"; done
  rm -r "$directory/packages"
}

# Installs packages of conda-forge, each given as NAME=VERSION, into the directory that the first argument names.
install_conda_packages() {
  local directory=$1 each complete=true
  shift
  for each in "$@"; do compgen -G "$directory/conda-meta/${each/=/-}-*" >/dev/null || complete=false; done
  if $complete || ! command -v micromamba >/dev/null; then return 0; fi
  say "installing for tests: $*"
  rm -rf "$directory"
  timeout 300 micromamba create --yes --quiet --prefix "$directory" --override-channels --channel conda-forge "$@" >&2 ||
    say 'they could not be installed (above): tests that need them are skipped'
}

# Programs that no Debian has, for the contract tests, the real cluster and the check of the workflows.
install_kubernetes() {
  install_conda_packages .cache/kubernetes kubernetes-server=1.34.3 kubernetes-client=1.34.3 etcd=3.4.16 kubernetes-helm=4.2.0 \
    traefik=3.7.1 actionlint=1.7.12 shellcheck=0.11.0
}

# Older versions of kube-apiserver and kube-proxy. test/support/kubernetes-programs.ts has the same list.
install_older_kubernetes() {
  local version
  for version in 1.21.2 1.25.3 1.30.3; do
    install_conda_packages ".cache/kubernetes-${version%.*}" "kubernetes-server=$version"
  done
}

apt_install() {
  local -x DEBIAN_FRONTEND=noninteractive
  local all
  apt-get -qq -o DPkg::Lock::Timeout=300 update || return
  mapfile -t all < <(apt-get --simulate --no-install-recommends install "$@" | sed -n 's/^Inst \([^ ]*\).*/\1/p' | sort)
  say "with their dependencies, apt installs or upgrades ${#all[@]} packages: ${all[*]}"
  apt-get -qq -o DPkg::Lock::Timeout=300 -o Dpkg::Use-Pty=0 install -y --no-install-recommends "$@" >&2
}

# --- namespaces ------------------------------------------------------------------------------------------------

# Says why no lab can run here and what to do, and then fails. The argument names what needs a lab.
check_labs() {
  local obstacle
  # Without unshare, the next step installs or names its package.
  command -v unshare >/dev/null || return 0
  obstacle=$(scripts/tests/lab-obstacle.sh) && return 0
  say "$1 ${obstacle%%$'\n'*}"
  say "${obstacle#*$'\n'}"
  return 1
}

# --- npm packages ----------------------------------------------------------------------------------------------

# The pinned Node comes from the npm package `node`, whose install script fetches it, so node_modules without it is
# unusable. This happens when install scripts are switched off, and when npm removes the files of that script.
npm_tree_is_whole() {
  local machine
  case $(uname -m) in aarch64) machine=arm64 ;; *) machine=x64 ;; esac
  [[ -x node_modules/.bin/node && -x node_modules/.bin/esbuild ]] &&
    [[ -e node_modules/node/node_modules/node-linux-$machine/include/node/node_api.h ]]
}

install_npm_packages() {
  local stamp=node_modules/.lbd-setup want
  want=$(sha256sum <package-lock.json)
  if [[ -e $stamp && $(<"$stamp") == "$want" ]] && npm_tree_is_whole; then return 0; fi
  rm -f "$stamp"
  # The user's own `npm install` leaves no stamp, but may have installed all that is needed.
  if ! { npm_tree_is_whole && node_modules/.bin/node scripts/matches-lockfile.mjs && (tools_start) 2>/dev/null; }; then
    say 'installing npm packages: npm ci'
    npm_ci
  fi
  npm_tree_is_whole || die 'npm ci ran, but node_modules/.bin/node or its headers are not there: did npm refuse to run install scripts?'
  tools_start
  echo "$want" >"$stamp"
}

npm_ci() {
  if (($(node -p 'process.versions.node.split(".")[0]') < 26)); then
    local -x NODE_OPTIONS="${NODE_OPTIONS:-} --require \"$PWD/scripts/claim-pinned-node.cjs\""
  fi
  PATH=$PATH:$PWD/scripts/fallback npm ci --no-audit --no-fund --include=dev --engine-strict=false --ignore-scripts=false --no-update-notifier --loglevel=error >&2
}

# Each tool has a native package per platform. npm treats these as optional and may silently skip them.
tools_start() {
  local tool
  for tool in tsc biome knip esbuild; do
    PATH=$PWD/node_modules/.bin:$PATH "$tool" --version >/dev/null || die "npm ci ran, but node_modules/.bin/$tool does not start (above)"
  done
}

# --- the native addon ------------------------------------------------------------------------------------------

build_native() {
  local addon=build/native/lbd_sys.node
  [[ -e scripts/build-native.mjs ]] || return 0
  if [[ -e $addon && -z $(find native scripts/build-native.mjs node_modules/.lbd-setup -newer "$addon" -print -quit) ]]; then return 0; fi
  node_modules/.bin/node scripts/build-native.mjs >&2
  touch "$addon"
}

# Find out what is possible here before anything is installed or built.
case ${1-} in
  demo)
    check_labs 'the demo' || exit 1
    check_packages "$(missing_demo_packages)" "$(missing_router_packages)"
    ;;
  tests)
    check_labs 'each lab' || say 'the labs will be skipped'
    check_packages "$(missing_lab_packages && missing_test_packages)"
    ;;
esac

# Two runs of make at the same time (a test run and a build) must not install the same at once. While one of them installs
# packages for tests, the other may go on.
mkdir -p .cache
(
  flock 8
  case ${1-} in
    build) install_packages missing_build_packages 8>&- ;;
    chart) install_packages missing_chart_packages 8>&- ;;
    demo) install_packages missing_demo_packages 8>&- ;;
    *) install_packages missing_lab_packages 8>&- ;;
  esac
) 8>.cache/packages.lock
case ${1-} in
  demo) install_test_packages missing_router_packages || say 'BIRD could not be installed (above): the demo skips its BGP step' ;;
  tests) install_test_packages missing_test_packages ;;
  ebpf) install_test_packages missing_ebpf_packages ;;
  all)
    install_test_packages missing_heavy_packages
    (
      flock 8
      unpack_packages .cache/dhcp isc-dhcp-server kea-dhcp4-server 8>&-
      unpack_packages .cache/firewalls firewalld ufw 8>&-
      unpack_packages .cache/cni containernetworking-plugins 8>&-
      unpack_packages .cache/containers containerd docker-registry 8>&-
      for suite in bookworm trixie; do
        scripts/unpack-nft.sh $suite >&2 8>&- || say "nft of $suite could not be fetched (above): tests that need it are skipped"
      done
    ) 8>.cache/packages.lock
    ;;
  kubernetes)
    (
      flock 8
      install_kubernetes 8>&-
      install_older_kubernetes 8>&-
    ) 8>.cache/kubernetes.lock
    ;;
  release) install_packages missing_release_packages ;;
esac
exec 9>.cache/setup.lock
flock 9
install_npm_packages
build_native
