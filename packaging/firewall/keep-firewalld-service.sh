#!/bin/sh
# Runs before lbd is removed. firewalld refuses to reload or start with a zone, policy or service that names an unknown service.
# So if one names "lbd", keep a copy of the definition in /etc. The administrator's rules are not changed.
set -e

packaged=/usr/lib/firewalld/services/lbd.xml
kept=/etc/firewalld/services/lbd.xml
[ -e $packaged ] && [ ! -e $kept ] || exit 0

users=$(find -L /etc/firewalld /usr/lib/firewalld -type f -name '*.xml' -exec grep -l "[\"']lbd[\"']" {} + 2>/dev/null || true)
[ -n "$users" ] || exit 0

mkdir -p "${kept%/*}"
install -m 644 $packaged $kept
cat <<TEXT
lbd: kept the firewalld service "lbd" as $kept, because these files name it:
$users
lbd: To close port 7946, remove it from them (firewall-cmd --permanent [--zone=ZONE] --remove-service=lbd). Then run:
rm $kept && firewall-cmd --reload
TEXT
