#!/bin/sh
# Installs lbd where neither apt nor dnf does it:
#
#   ./install.sh               installs lbd, or upgrades it; keeps an edited /etc/lbd.toml
#   ./install.sh --uninstall   takes the addresses off and removes lbd; configuration, credentials and state stay
#   ./install.sh --purge       removes these, too, with the user and the groups
#
# The host keeps a copy: /usr/share/lbd/installer/install.sh --uninstall
set -eu
umask 022
cd "$(dirname "$0")"
kept=/usr/share/lbd/installer

die() {
    printf 'install.sh: %s\n' "$*" >&2
    exit 1
}

# --- what the host needs ---------------------------------------------------------------------------------------------

# Prints how to install the package with the library $1.
how_to_install() {
    # shellcheck source=/dev/null
    like=$(. /etc/os-release 2>/dev/null && echo " ${ID-} ${ID_LIKE-} ")
    name=${1%%.so*}
    case "$like" in
        *' debian '* | *' ubuntu '*)
            case $name in libatomic) name=libatomic1 ;; libstdc++) name=libstdc++6 ;; libgcc_s) name=libgcc-s1 ;; esac
            echo "apt install $name" ;;
        *' fedora '* | *' rhel '*)
            echo "dnf install ${name%_s}" ;;
        *' suse '* | *' opensuse '*)
            case $name in libatomic) name=libatomic1 ;; libstdc++) name=libstdc++6 ;; libgcc_s) name=libgcc_s1 ;; esac
            echo "zypper install $name" ;;
        *' arch '*)
            echo 'pacman -S gcc-libs' ;;
        *)
            echo "install the package of GCC's $name" ;;
    esac
}

require_host() {
    [ "$(uname -m)" = '@MACHINE@' ] || die "this is lbd for @MACHINE@, and this host is $(uname -m)"
    [ -e '@LOADER@' ] || die 'lbd needs glibc @GLIBC@ or later, and this host has a different C library'
    linked=$(LD_TRACE_LOADED_OBJECTS=1 root/usr/bin/lbd 2>&1) || true
    missing=$(printf '%s\n' "$linked" | sed -n 's/^[[:space:]]*\([^ ]*\) => not found.*/\1/p')
    for library in $missing; do
        printf 'install.sh: this host has no %s: %s\n' "$library" "$(how_to_install "$library")" >&2
    done
    [ -z "$missing" ] || exit 1
    libc=$(printf '%s\n' "$linked" | sed -n 's/^[[:space:]]*libc\.so\.6 => \([^ ]*\).*/\1/p')
    grep -qF 'GLIBC_@GLIBC@' "$libc" || die 'lbd needs glibc @GLIBC@ or later, and this host has an older one'
    version=$(systemctl --version 2>/dev/null | sed -n '1s/^systemd \([0-9]*\).*/\1/p')
    [ "${version:-0}" -ge '@SYSTEMD@' ] || die "lbd needs systemd @SYSTEMD@ or later, and this host has ${version:-none}"
    [ -w /usr/bin ] || die '/usr is read-only here: use the image for systemd-sysext'
}

refuse_package() {
    if dpkg-query --show --showformat '${db:Status-Status}' lbd 2>/dev/null | grep -qx installed; then
        die 'lbd is installed as a Debian package: use apt to upgrade or remove it'
    elif rpm --quiet -q lbd 2>/dev/null; then
        die 'lbd is installed as an RPM package: use dnf or zypper to upgrade or remove it'
    fi
}

# --- files -----------------------------------------------------------------------------------------------------------

# Prints the paths in a list of sha256sum, but for what the administrator edits.
paths() {
    sed 's/^[0-9a-f]* [ *]//' "$1" | grep -vx etc/lbd.toml
}

# Prints the directories that are missing for the paths on standard input.
missing_directories() {
    while read -r path; do
        directory=/$path
        while directory=${directory%/*} && [ ! -d "$directory/" ]; do echo "$directory"; done
    done
}

# Copies the file $1 to $2 with the mode $3.
put() {
    [ -d "${2%/*}" ] || mkdir -p "${2%/*}"
    install -o 0 -g 0 -m "$3" "$1" "$2"
}

# Replaces /etc/lbd.toml only if it is the previous version's default, and not a symlink.
put_config() {
    sum=$(sha256sum root/etc/lbd.toml | cut -d' ' -f1)
    here=$(sha256sum /etc/lbd.toml 2>/dev/null | cut -d' ' -f1)
    before=$(sed -n 's/^\([0-9a-f]*\) [ *]etc\/lbd\.toml$/\1/p' $kept/files.sha256 2>/dev/null || true)
    if [ ! -L /etc/lbd.toml ] && { [ -z "$here" ] || [ "$here" = "$before" ]; }; then
        put root/etc/lbd.toml /etc/lbd.toml 644
    elif [ "$here" != "$sum" ] && [ "$before" != "$sum" ]; then
        put root/etc/lbd.toml /etc/lbd.toml.new 644
        echo 'install.sh: /etc/lbd.toml was edited and is kept; the new default is in /etc/lbd.toml.new'
    fi
}

install_lbd() {
    [ -d root ] || die 'this copy only removes lbd: to install it, run install.sh from the unpacked archive'
    require_host
    refuse_package
    (cd root && sha256sum -c ../files.sha256 >/dev/null 2>&1) || die 'files in this directory are damaged: unpack the archive again'
    versions=1
    [ ! -e $kept/files.sha256 ] || versions=2
    put_config
    # An uninstall removes only the directories that an install has created.
    mkdir -p $kept
    paths files.sha256 | missing_directories >>$kept/directories
    paths files.sha256 | while read -r path; do
        case $path in
            usr/bin/lbctl | usr/bin/kubectl-lbd) ln -sfn lbd "/$path" ;;
            usr/bin/*)
                # Under its name it is always whole, and a running lbd keeps the old one.
                put "root/$path" "/$path.new" 755
                mv -f "/$path.new" "/$path" ;;
            *) put "root/$path" "/$path" 644 ;;
        esac
    done
    if [ $versions = 2 ]; then
        # Only those that this version has no more are there once.
        { paths files.sha256; paths files.sha256; paths $kept/files.sha256; } | sort | uniq -u |
            while read -r path; do rm -f "/$path"; done
    fi
    for script in install.sh post preun postun; do put $script $kept/$script 755; done
    put files.sha256 $kept/files.sha256 644
    sh ./post $versions
}

uninstall_lbd() {
    refuse_package
    if [ -e $kept/files.sha256 ]; then
        cd $kept
        sh ./preun 0
        postun=$(cat postun)
        paths files.sha256 | while read -r path; do rm -f "/$path"; done
        # Subdirectories come first.
        created=$(sort -ru directories 2>/dev/null) || true
        cd /
        rm -rf /usr/share/lbd /usr/share/doc/lbd /usr/share/licenses/lbd
        for directory in $created; do rmdir "$directory" 2>/dev/null || true; done
        sh -c "$postun" postun 0
    elif [ "$1" != --purge ]; then
        die 'lbd is not installed'
    fi
    [ "$1" = --purge ] || return 0
    rm -rf /etc/lbd.toml /etc/lbd.toml.new /etc/lbd /etc/lbd.d /var/lib/lbd /run/lbd
    # Takes the group of the same name along, unless somebody was put into it.
    userdel lbd 2>/dev/null || true
    for group in lbd lbctl; do groupdel $group 2>/dev/null || true; done
}

[ "$(id -u)" = 0 ] || die 'must be run as root'
case "${1-}" in
    '') install_lbd ;;
    --uninstall | --purge) uninstall_lbd "$1" ;;
    *) die "expected --uninstall, --purge or nothing, got $1" ;;
esac
