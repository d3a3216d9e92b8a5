import assert from 'node:assert/strict';
import { gunzipSync } from 'node:zlib';
import { labTimeMs } from '../../support/lab/lab-time.ts';
import { waitFor } from '../../support/wait.ts';
import type { Machine } from './machine.ts';
import type { MachineLab } from './machine-lab.ts';

/** Common steps of the tests: an administrator's actions on a machine, and checks there and on the network. */

export const VIP = '10.77.0.200';

/** The prober's interval. Each request takes milliseconds on an emulated machine, which has only one CPU. */
export const PROBE_MS = 100;

/** Files of the lab's API server, visible to every host of the lab. */
export const ADMIN_KUBECONFIG = '/run/lab/apiserver/admin.kubeconfig';
const CA = '/run/lab/apiserver/ca.crt';

/** Long enough for an emulated machine on a busy host. */
const TIMEOUT_MS = 180_000;

/** Without `[gossip]`, the host is alone, and no failure detection runs that a slow machine could trip. */
export const CONFIG = `[[pool]]
name = "default"
addresses = ["10.77.0.200-10.77.0.220"]
`;

/** A pool of addresses outside all subnets of the lab, and one of its addresses. */
export const ROUTED = { prefix: '203.0.113.0/28', ip: '203.0.113.1' } as const;

/** Gives the machine a configuration, a kubeconfig and a web server: the steps before `systemctl enable --now`. */
export async function configure(lab: MachineLab, machine: Machine, toml = CONFIG): Promise<void> {
  await machine.writeFile('/etc/lbd.toml', toml);
  await machine.run('install -d -m 2750 -o root -g lbd /etc/lbd');
  await machine.writeFile('/etc/lbd/kubeconfig', await lab.lab.apiServer.kubeconfig('lbd'), '640');
}

/** Gives the machine the files that kubeadm creates on a control plane node: an administrator's kubeconfig and the CA. */
export async function makeControlPlane(lab: MachineLab, machine: Machine): Promise<void> {
  const { host } = lab.lab.apiServer;
  await machine.writeFile('/etc/kubernetes/admin.conf', await host.readFile(ADMIN_KUBECONFIG), '600');
  await machine.writeFile('/etc/kubernetes/pki/ca.crt', await host.readFile(CA));
}

/** A web server on all addresses of the machine that returns the machine's name. */
export async function startWebServer(machine: Machine): Promise<void> {
  await machine.run(
    `mkdir -p /run/www && hostname >/run/www/index.html &&
    systemd-run --quiet --unit web busybox httpd -f -p 80 -h /run/www`,
  );
}

/** Creates a Service of type LoadBalancer and waits until a machine holds its address; resolves with it. */
export async function serve(lab: MachineLab, name = 'web', timeoutMs = TIMEOUT_MS): Promise<string> {
  await lab.lab.api.createService({ name });
  const { addresses } = await lab.lab.api.waitForAddresses(name, { timeoutMs });
  return addresses[0] ?? '';
}

/** Creates the machine's Node, ready in this boot. Without it, lbd withholds routed VIPs for two minutes of the machine's slow clock. */
export async function registerNode(lab: MachineLab, machine: Machine): Promise<void> {
  const bootId = await machine.output('cat /proc/sys/kernel/random/boot_id');
  await lab.lab.api.createReadyNode({ name: machine.name, ips: [machine.ip], bootId });
}

/** Gives the machine a routed VIP in addition to its layer 2 VIP: a pool in a drop-in, and a Service that requests it. */
export async function serveRouted(lab: MachineLab, machine: Machine): Promise<void> {
  const pool = `[[pool]]\nname = "routed"\naddresses = ["${ROUTED.prefix}"]\n`;
  await machine.writeFile('/etc/lbd.d/routed.toml', pool);
  await machine.run('systemctl reload lbd');
  const annotations = { 'lbd.io/pool': 'routed', 'lbd.io/addresses': ROUTED.ip };
  await lab.lab.api.createService({ name: 'routed', annotations });
  await holdsBoth(machine);
}

/** Waits until the machine has the layer 2 VIP on its NIC and the routed VIP on `kube-lb0`, a real dummy interface. */
export async function holdsBoth(machine: Machine): Promise<void> {
  const [virtual, local] = [new RegExp(`kube-lb0 +inet ${ROUTED.ip}/`), new RegExp(`eth0 +inet ${VIP} `)];
  await machine.waitFor('ip -o addr show; ip -d -o link show kube-lb0', {
    describe: 'both addresses and a dummy',
    predicate: (text) => virtual.test(text) && local.test(text) && / dummy /.test(text),
    timeoutMs: TIMEOUT_MS,
  });
}

/** Waits until the machine has the address on its NIC, or no longer has it. */
export async function holds(machine: Machine, ip: string, isThere = true): Promise<void> {
  await machine.waitFor('ip -o addr show', {
    describe: `${ip} ${isThere ? 'on' : 'gone from'} the machine`,
    predicate: (text) => listsAddress(text, ip) === isThere,
  });
}

/** Checks that the last command has removed the address. A wait would also accept an address whose lifetime expires. */
export async function assertRemoved(machine: Machine, ip: string): Promise<void> {
  const text = await machine.output('ip -o addr show');
  assert.ok(!listsAddress(text, ip), `${machine.name} still has ${ip}:\n${text}`);
}

function listsAddress(text: string, ip: string): boolean {
  return text.includes(` ${ip}/`) || text.includes(` ${ip} peer `);
}

/** The pid of the daemon, from systemd; 0 when it does not run. */
export async function mainPid(machine: Machine): Promise<number> {
  return Number(await machine.output('systemctl show --property MainPID --value lbd'));
}

/** Waits until the daemon is ready and its pid differs from `before`. */
export async function readyAgain(machine: Machine, before: number, timeoutMs = TIMEOUT_MS): Promise<void> {
  // The cheap checks come first: for `systemctl show`, systemd lists all properties, which takes half a second in emulation.
  const script = `[ ! -d /proc/${before} ] && systemctl is-active lbd && systemctl show --property MainPID,ActiveState lbd`;
  await machine.waitFor(script, {
    describe: `another lbd than pid ${before}, active`,
    predicate: (text) =>
      /ActiveState=active/.test(text) && !text.includes(`MainPID=${before}\n`) && !/MainPID=0\n/.test(text),
    timeoutMs,
  });
}

/** Records every change of the machine's addresses from now on. The result returns the removed ones. */
export async function watchAddresses(machine: Machine): Promise<() => Promise<readonly string[]>> {
  await machine.run(
    `systemctl stop watch-addresses 2>/dev/null; rm -f /run/watched
    systemd-run --quiet --unit watch-addresses --property StandardOutput=file:/run/watched ip -o monitor address`,
  );
  return async () => {
    const text = await machine.output('cat /run/watched');
    return text.split('\n').filter((line) => line.startsWith('Deleted'));
  };
}

/**
 * Lists the state of the machine for comparisons: files with their owners and modes, the contents of those in /etc, users
 * and groups, links, addresses, routes and rules of all tables, packet filters, sysctls of the links, units, packages.
 */
export async function survey(machine: Machine): Promise<ReadonlySet<string>> {
  const packed = await machine.output(`{ ${SURVEY}\n} | gzip -1 | base64 -w 0`);
  return new Set(gunzipSync(Buffer.from(packed, 'base64')).toString().trimEnd().split('\n'));
}

/** The added and the removed lines between two states. */
export function changesSince(
  before: ReadonlySet<string>,
  now: ReadonlySet<string>,
): { readonly added: readonly string[]; readonly gone: readonly string[] } {
  return { added: [...now.difference(before)].sort(), gone: [...before.difference(now)].sort() };
}

// Leave out files that change on any machine: logs, caches, records of dpkg and systemd, the backups of passwd(5)'s tools,
// and the tests' own files in /run. grep prints no error for sysctls that cannot be read. An address gets its route only
// after duplicate address detection. In /etc, the lists of users are compared line by line.
const SURVEY = `
while ip -6 addr show tentative | grep -q .; do sleep 0.1; done
find / -xdev \\( -path /proc -o -path /sys -o -path /dev -o -path /run -o -path /tmp -o -path /var/log -o -path /var/cache -o -path /root \\
  -o -path /var/lib/dpkg -o -path /var/lib/apt -o -path /var/lib/systemd -o -path /var/tmp \\
  -o -regex '/etc/g?\\(passwd\\|shadow\\|group\\)-' \\) -prune -o -printf 'file %M %u:%g %p\\n'
find /etc -type f -regextype posix-extended -not -regex '/etc/g?(passwd|shadow|group)-?' -exec sha256sum {} + | sed 's/^/content /'
find /var/lib/systemd/deb-systemd-* -printf 'file %M %u:%g %p\\n' 2>/dev/null
find /run -path '/run/systemd' -prune -o -path /run/udev -prune -o -printf 'file %M %u:%g %p\\n' | grep -v -e /run/watched -e /run/www -e /run/adduser
find /run/systemd/system -printf 'file %M %u:%g %p\\n'
for name in passwd shadow group gshadow; do sed "s/^/$name /" /etc/$name; done
ip -o link | awk '{ print "link", $2 }'
ip -o addr | awk '{ print "address", $2, $4 }'
for family in -4 -6; do
  ip $family rule | sed "s/^/rule $family /"
  ip $family route show table all | sed "s/^/route $family /"
done
nft list ruleset | sed 's/^/nft /'
grep -H -s . /proc/sys/net/ipv[46]/conf/*/* | sed 's/^/sysctl /'
systemctl list-units --all --plain --no-legend 'lbd*' | sed 's/^/unit /'
dpkg-query -W -f 'package \${Package} \${Status}\\n'
dpkg-statoverride --list | sed 's/^/statoverride /'`;

/** Waits for a line in the journal of lbd since the boot. */
export function journalHas(machine: Machine, match: RegExp, timeoutMs = TIMEOUT_MS): Promise<string> {
  return waitFor(
    async () => {
      const text = await machine.output('journalctl --no-pager -o cat -b -u lbd');
      return text.split('\n').find((line) => match.test(line));
    },
    { describe: `${match} in the journal of ${machine.name}`, timeoutMs, everyMs: 1_000 },
  );
}

export function seconds(sinceMs: number): string {
  return `${((labTimeMs() - sinceMs) / 1_000).toFixed(1)} s`;
}
