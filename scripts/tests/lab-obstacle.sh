#!/bin/bash
# Exits with 0 if this user can run labs. Otherwise prints two lines, the reason and what to do, and exits with 1.
#
# It runs before anything is installed or built, so it needs only what every Debian has.
set -u
PATH=$PATH:/usr/sbin:/sbin

# An ordinary user gets the privileges for a lab from a user namespace (user-namespace.mjs).
user=()
[[ $(id -u) == 0 ]] || user=(--user --map-root-user)
# Some containers allow the namespaces, but not a new /proc or a new link.
make_link='! command -v ip >/dev/null || ip link add probe type veth'
error=$(unshare "${user[@]}" --net --mount --pid --fork --mount-proc sh -c "$make_link" 2>&1) && exit 0

is_set() { [[ $(cat "/proc/sys/${1//.//}" 2>/dev/null) == "$2" ]]; }
# A container shows the sysctls of its host, but forbids the namespaces itself.
in_container='In a container, be root and start it with --privileged.'
allow() { echo "Run make with sudo, or allow user namespaces until the next boot with \"sudo sysctl $1\". $in_container"; }

echo "needs ${user[0]:+root or user namespaces, }to make network namespaces (${error//$'\n'/; })"
if ((${#user[@]} == 0)); then
  echo 'In a container, start it with --privileged, as in "docker run --privileged". Or use a virtual machine.'
elif is_set kernel.apparmor_restrict_unprivileged_userns 1; then
  allow kernel.apparmor_restrict_unprivileged_userns=0
elif is_set kernel.unprivileged_userns_clone 0; then
  allow kernel.unprivileged_userns_clone=1
elif is_set user.max_user_namespaces 0; then
  allow user.max_user_namespaces=10000
else
  echo "Run make with sudo. $in_container"
fi
exit 1
