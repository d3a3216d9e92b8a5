#!/bin/sh
# The host's part of the chart's installer (src/cli/installer). systemd runs it outside the pod, so it finishes even if the pod is deleted.
#
#   host.sh check                changes nothing
#   host.sh install [--restart]  installs or upgrades lbd. Changes nothing if the host is up to date
#   host.sh remove               removes what the installer put on the host
#
# The exit status is the contract with src/cli/installer/host-outcome.ts. The wording of the output is not.
#
#   0   done
#   1   failed
#   3   this host has an lbd that the installer did not put there, so nothing was changed
#   4   lbd is removed, but files of others remain. The last line of the output names them
#   5   lbd did not start. The pod reads the cause from the journal
#
# The pod copies this script to a new directory in /var/lib/lbd-installer, which is deleted at the end. Beside it are:
#
#   00-installer.toml, gossip.keys   for install
#   kubeconfig                       for install, if the host needs a new one
#   secret.NAME                      for install: all files that /etc/lbd/from-secrets is to have
#   workarounds                      for install, if k3s and MicroK8s may get the files that they need to tolerate VIPs
#   release/                         the image's /release, if the host has another version. For remove, only install.sh
#
# These files in /var/lib/lbd-installer let a run continue where an interrupted one stopped:
#
#   method           tarball or sysext
#   files.sha256     identifies the installed version. Absent while its files are being replaced
#   lbd.toml         the default /etc/lbd.toml of that version
#   started          the installer has enabled and started lbd
#   restart          files have changed since lbd started
#   enabled-sysext   the installer has enabled systemd-sysext
set -eu
umask 022
stage=$(cd "$(dirname "$0")" && pwd)
state=${stage%/*}
release=$stage/release
drop_in=/etc/lbd.d/00-installer.toml
no_drain=/etc/lbd.d/zz-installer-no-drain.toml
secrets=/etc/lbd/from-secrets
library=/usr/lib/lbd/libatomic.so.1
library_conf=/etc/ld.so.conf.d/zz-lbd.conf
extension=/var/lib/extensions/lbd.raw
extension_conf=/etc/systemd/system/systemd-sysext.service.d/lbd.conf

finish() {
    trap - EXIT
    exit "$1"
}

die() {
    printf '%s\n' "$1" >&2
    finish "${2:-1}"
}

refuse_other_lbd() {
    if dpkg-query --show --showformat '${db:Status-Status}' lbd 2>/dev/null | grep -qx installed; then
        die 'a Debian package owns lbd on this host' 3
    elif rpm --quiet -q lbd 2>/dev/null; then
        die 'an RPM package owns lbd on this host' 3
    elif [ ! -s "$state/method" ] && { [ -e /usr/bin/lbd ] || [ -e $extension ] || systemctl --quiet is-active lbd; }; then
        die 'lbd was installed on this host by hand' 3
    fi
}

is_same() {
    [ -e "$2" ] && [ "$(sha256sum <"$1")" = "$(sha256sum <"$2")" ]
}

is_new() {
    [ -e "$stage/$1" ] && ! is_same "$stage/$1" "$2"
}

has_default_config() {
    [ ! -L /etc/lbd.toml ] && [ -e "$state/lbd.toml" ] && is_same "$state/lbd.toml" /etc/lbd.toml
}

# Replaces the file $2 with the staged file $1, with the group $3 and the mode $4. A change requires a restart.
replace() {
    touch "$state/restart"
    mkdir -p "${2%/*}"
    install -o 0 -g "$3" -m "$4" "$stage/$1" "$2.tmp"
    sync "$2.tmp"
    mv -f "$2.tmp" "$2"
    echo "wrote $2"
}

put() {
    ! is_new "$1" "$2" || replace "$@"
}

# --- the release -----------------------------------------------------------------------------------------------------

put_tarball() {
    # Small systems lack this library.
    if LD_TRACE_LOADED_OBJECTS=1 "$release/root/usr/bin/lbd" 2>&1 | grep -q 'libatomic.*not found'; then
        install -D -m 644 "$release/lib/libatomic.so.1" $library
        echo "${library%/*}" >$library_conf
        ldconfig
    fi
    # Its output is advice for a manual setup. An upgrade restarts lbd.
    "$release/install.sh" >/dev/null
    rm -f "$state/restart"
    sync --file-system /usr/bin/lbd
}

put_sysext() {
    version=$(systemctl --version | sed -n '1s/^systemd \([0-9]*\).*/\1/p')
    [ "$version" -ge 252 ] || die "/usr is read-only, and lbd's sysext image needs systemd 252, but this host has $version"
    [ "$(cat /sys/fs/selinux/enforce 2>/dev/null)" != 1 ] || die "/usr is read-only, and lbd's sysext image does not work while SELinux is enforcing"
    # Otherwise the image starts lbd at once, before the configuration is checked.
    [ -e "$state/started" ] || systemctl --quiet mask --now lbd
    replace release/lbd.raw $extension 0 644
    # Before version 257, systemd may not load the image's units at boot.
    mkdir -p "${extension_conf%/*}"
    printf '[Service]\nExecStartPost=systemctl daemon-reload\n' >$extension_conf
    if ! systemctl --quiet is-enabled systemd-sysext; then
        touch "$state/enabled-sysext"
        systemctl --quiet enable systemd-sysext
    fi
    SYSTEMD_LOG_LEVEL=warning systemd-sysext refresh
    systemd-sysusers lbd.conf
    systemd-tmpfiles --create lbd.conf
    if [ ! -e /etc/lbd.toml ] || has_default_config; then install -m 644 /usr/share/lbd/lbd.toml /etc/lbd.toml; fi
    systemctl daemon-reload
    # A socket that stayed active through a downgrade does not listen until it is restarted.
    systemctl --quiet try-restart lbd-ebpf.socket || true
}

put_release() {
    [ -d "$release" ] || return 0
    rm -f "$state/files.sha256"
    "put_$(cat "$state/method")"
    cp /usr/share/lbd/lbd.toml "$release/files.sha256" "$state"
    rm -rf "$release"
    echo "installed $(lbd version)"
}

# --- the configuration -----------------------------------------------------------------------------------------------

# Calls $1 with the arguments of replace() for each file of the configuration. $2 is a prefix for the paths.
each_file() {
    "$1" "${drop_in##*/}" "${2-}$drop_in" 0 644
    "$1" kubeconfig "${2-}/etc/lbd/kubeconfig" lbd 640
    "$1" gossip.keys "${2-}/etc/lbd/gossip.keys" lbd 640
    for staged in "$stage"/secret.*; do
        [ ! -e "$staged" ] || "$1" "${staged##*/}" "${2-}$secrets/${staged##*/secret.}" lbd 640
    done
}

unused_secrets() {
    for copy in "$secrets"/*; do
        [ ! -e "$copy" ] || [ -e "$stage/secret.${copy##*/}" ] || echo "$copy"
    done
}

print_if_new() {
    ! is_new "$1" "$2" || echo "$2"
}

copy_staged() {
    [ ! -e "$stage/$1" ] || install -D -o 0 -g "$3" -m "$4" "$stage/$1" "$2"
}

# Runs the new version's check with the new files, which only a private mount namespace sees. The last line of a failure repeats the
# first error, because the readiness probe shows only that line.
check_configuration() {
    program=/usr/bin/lbd
    [ ! -d "$release" ] || program=$release/root/usr/bin/lbd
    mkdir -p /etc/lbd.d "$stage/etc"
    cp -aH /etc/lbd /etc/lbd.d "$stage/etc"
    each_file copy_staged "$stage"
    # shellcheck disable=SC2016 # the inner shell expands them
    script='for each in /etc/lbd /etc/lbd.d; do mount --bind "$1$each" $each || exit; done; exec "$2" check --as-start'
    report=$(LD_LIBRARY_PATH=$release/lib unshare --mount sh -c "$script" sh "$stage" "$program" 2>&1) ||
        die "$report
\"lbd check\" found errors, so lbd was not started or upgraded$(printf '%s\n' "$report" | sed -n 's/^  ERROR:/:/p' | head -n 1)"
}

put_workarounds() {
    [ ! -e "$stage/workarounds" ] || lbd installer workarounds
}

install_lbd() {
    # Recorded once, because any /usr is read-only while an extension is merged.
    [ -s "$state/method" ] || { [ -w /usr/bin ] && echo tarball || echo sysext; } >"$state/method"
    [ "${1-}" != --restart ] || touch "$state/restart"
    [ -e /usr/bin/lbd ] || rm -f "$state/started"
    if [ ! -e "$state/started" ]; then
        # The check needs lbd's user and /etc/lbd.toml.
        put_release
    elif [ ! -e "$state/restart" ] && [ ! -d "$release" ] && [ -z "$(each_file print_if_new; unused_secrets)" ]; then
        put_workarounds
        return 0
    fi
    check_configuration
    each_file put
    unused_secrets | while read -r copy; do rm -v "$copy"; done
    put_release
    put_workarounds
    if [ ! -e "$state/started" ]; then
        systemctl --quiet unmask --no-reload lbd
        systemctl --quiet enable lbd
        # An interrupted run may have started lbd with other files.
        systemctl --quiet restart lbd || finish 5
        touch "$state/started"
    elif [ -e "$state/restart" ]; then
        # An lbd that an administrator has stopped stays stopped.
        systemctl --quiet try-restart lbd || finish 5
    fi
    rm -f "$state/restart"
}

# --- removal ---------------------------------------------------------------------------------------------------------

# With compat, the previous load balancer may answer for this host's VIPs again. All hosts stop at once, so a drain would point clients
# to a host that stops next, and that load balancer would not announce the VIPs again.
disable_drain() {
    grep -qs '^compat = \["' $drop_in && systemctl --quiet is-active lbd || return 0
    { printf '[gossip]\ndrain_on_stop = false\n' >$no_drain && lbctl reload >/dev/null 2>&1; } ||
        echo 'lbd did not reload its configuration, so it may hand its VIPs over before it stops'
    rm -f $no_drain
}

remove_tarball() {
    [ ! -e /usr/share/lbd/installer/files.sha256 ] || "$release/install.sh" --uninstall >/dev/null
    [ -e $library_conf ] || return 0
    rm -rf "${library%/*}" $library_conf
    ldconfig
}

remove_sysext() {
    if [ -e /usr/bin/lbd ]; then
        # The image restarts an lbd that is only stopped.
        systemctl --quiet mask --now lbd
        lbd cleanup --sysctls >/dev/null
        systemctl stop lbd.slice
        /usr/share/lbd/keep-firewalld-service.sh
        # After a failed upgrade, the host may have a version without it.
        [ ! -e /usr/share/lbd/remove-workarounds.sh ] || /usr/share/lbd/remove-workarounds.sh
    fi
    rm -f $extension $extension_conf /etc/systemd/system/multi-user.target.wants/lbd.service
    rmdir "${extension%/*}" "${extension_conf%/*}" 2>/dev/null || true
    [ ! -e /usr/bin/lbd ] || SYSTEMD_LOG_LEVEL=warning systemd-sysext refresh
    # Extensions that were added since then need it, too.
    if [ -e "$state/enabled-sysext" ] && [ -z "$(systemd-sysext --no-legend list 2>/dev/null)" ]; then
        systemctl --quiet disable systemd-sysext
    fi
    systemctl --quiet unmask lbd
}

delete() {
    rm -f "$2" "$2.tmp"
}

remove_lbd() {
    [ -s "$state/method" ] || return 0
    disable_drain
    "remove_$(cat "$state/method")"
    each_file delete
    rm -rf $secrets /var/lib/lbd /run/lbd /etc/lbd.toml.new
    ! has_default_config || rm /etc/lbd.toml
    others=$(find /etc/lbd.toml /etc/lbd/ /etc/lbd.d/ ! -type d 2>/dev/null) || true
    if [ -z "$others" ]; then
        "$release/install.sh" --purge
    else
        printf 'kept the user lbd, and these files that the installer did not write: %s\n' "$(printf %s "$others" | tr '\n' ' ')"
        finish 4
    fi
}

# --- main ------------------------------------------------------------------------------------------------------------

if [ "${1-}" = --locked ]; then
    shift
    # "set -e" passes on the status of a failed command, and systemctl has its own meanings for 3 to 5.
    trap 'exit 1' EXIT
    for other in "$state"/stage.*; do [ "$other" = "$stage" ] || rm -rf "$other"; done
    # A power cut during a removal may have left it.
    [ ! -e $no_drain ] || rm $no_drain
    refuse_other_lbd
    case "${1-}" in
        check) ;;
        install) install_lbd "${2-}" ;;
        remove) remove_lbd ;;
        *) die "expected check, install or remove, got ${1-nothing}" ;;
    esac
    finish 0
fi

# on-host sends SIGHUP when the pod is deleted.
trap '' HUP
# The output is printed at the end, so that the work does not fail on the closed pipe of a deleted pod.
status=0
output=$(flock --close "$state" sh "$0" --locked "$@" 2>&1 </dev/null) || status=$?
rm -rf "$stage"
case "${1-} $status" in 'remove '[034]) rm -rf "$state" ;; esac
[ -z "$output" ] || printf '%s\n' "$output"
exit $status
