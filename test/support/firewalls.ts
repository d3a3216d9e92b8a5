import { existsSync, readFileSync } from 'node:fs';
import { join } from 'node:path';
import type { LabHost } from './lab/lab-host.ts';
import { waitFor } from './wait.ts';

/**
 * Host firewalls that deny by default, opened as docs/firewall.md says: a hand-written nftables file, and Debian's firewalld and ufw.
 * `scripts/setup.sh all` unpacks these two.
 */

export type Openings = {
  /** The subnets of the hosts, which hold the VIPs, and the pod networks. */
  readonly subnets: readonly string[];
  readonly pods: readonly string[];
  /** Only this IPv4 address may reach this TCP port. */
  readonly guarded: { readonly port: number; readonly from: string };
  /** A TCP port that is open to all. */
  readonly open: number;
};

export type Firewall = {
  readonly skip: string | false;
  start(host: LabHost, openings: Openings): Promise<void>;
  /** As after an edit of its rules. */
  reload(host: LabHost): Promise<unknown>;
};

/** The CNI needs it. */
export const VXLAN_PORT = 8472;

const ROOT = join(import.meta.dirname, '../..');
const UNPACKED = join(ROOT, '.cache/firewalls');
const SAVED = '/etc/nftables.conf';

function lacks(program: string): string | false {
  const isThere = [program, join(UNPACKED, program)].some((path) => existsSync(path));
  return isThere ? false : `needs ${program}: run make setup-all`;
}

/** Installs the unpacked packages on this host alone, with its own /run. `names`: their files and folders in /etc. */
async function install(host: LabHost, names: readonly string[]): Promise<void> {
  const copies = names.map(
    (
      name,
    ) => `rm -f /etc/${name}; mkdir /etc/${name}; cp -a /run/lab/real/etc/${name}/. /etc/${name} 2>/dev/null || :
      cp -a ${UNPACKED}/etc/${name}/. /etc/${name} 2>/dev/null || :`,
  );
  const script = `mount -t overlay -o lowerdir=${UNPACKED}/usr:/usr overlay /usr
    [ ! -d ${UNPACKED}/lib ] || mount -t overlay -o lowerdir=${UNPACKED}/lib:/usr/lib overlay /usr/lib
    for each in dbus firewalld; do mkdir -p /run/$each; mount -t tmpfs tmpfs /run/$each; done
    ${copies.join('\n')}`;
  await host.run(['sh', '-ec', script]);
}

const byFamily = (prefixes: readonly string[], rule: (match: string, prefix: string) => string): string =>
  prefixes.map((prefix) => rule(prefix.includes(':') ? 'ip6' : 'ip', prefix)).join('\n');

export const FIREWALLS = {
  nftables: {
    skip: false,
    async start(host, { subnets, pods, guarded, open }) {
      const rules = `table inet host {
        chain input {
          type filter hook input priority filter; policy drop
          ct state established,related accept
          iif lo accept
          meta l4proto { icmp, ipv6-icmp } accept
          ${byFamily(subnets, (ip, prefix) => `${ip} saddr ${prefix} meta l4proto { tcp, udp } th dport 7946 accept`)}
          ip saddr ${guarded.from} tcp dport ${guarded.port} accept
          tcp dport ${open} accept
          udp dport ${VXLAN_PORT} accept
          tcp dport ${guarded.port} reject with tcp reset
        }
        chain forward {
          type filter hook forward priority filter; policy drop
          ct state established,related accept
          ct status dnat accept
          ${byFamily(pods, (ip, prefix) => `${ip} saddr ${prefix} accept\n${ip} daddr ${prefix} accept`)}
        }
        chain output {
          type filter hook output priority filter; policy drop
          ct state established,related,untracked accept
          oif lo accept
          meta l4proto { icmp, ipv6-icmp } accept
          meta l4proto { tcp, udp } th dport 7946 accept
          tcp dport { 179, 6443 } accept
          udp dport ${VXLAN_PORT} accept
        }
      }`;
      await host.run(['nft', '-f', '-'], { stdin: rules });
    },
    reload: (host) =>
      host.run([
        'sh',
        '-ec',
        `rm -f ${SAVED}; { echo flush ruleset; nft list ruleset; } >${SAVED}; nft -f ${SAVED}`,
      ]),
  },
  firewalld: {
    skip: lacks('/usr/sbin/firewalld'),
    async start(host, { pods, guarded, open }) {
      await install(host, ['firewalld']);
      await host.writeFile(
        '/etc/firewalld/services/lbd.xml',
        readFileSync(join(ROOT, 'packaging/firewall/firewalld.xml')),
      );
      // Without polkit, firewalld obeys root.
      await host.run(['mount', '-t', 'tmpfs', 'tmpfs', '/usr/share/dbus-1/system-services']);
      const bus = await host.spawn(['dbus-daemon', '--system', '--nofork', '--nopidfile', '--print-address']);
      await bus.waitForLine(/^unix:/);
      await host.spawn(['firewalld', '--nofork', '--nopid', '--log-target=console']);
      await waitFor(async () => (await host.run(['firewall-cmd', '--state'], { mayFail: true })).code === 0, {
        describe: `firewalld on ${host.name}`,
        everyMs: 500,
      });
      const rule = `rule family=ipv4 source address=${guarded.from} port port=${guarded.port} protocol=tcp accept`;
      const settings = [
        ['--add-service=lbd'],
        [`--add-port=${open}/tcp`, `--add-port=${VXLAN_PORT}/udp`],
        [`--add-rich-rule=${rule}`],
        ['--zone=trusted', ...pods.map((prefix) => `--add-source=${prefix}`)],
      ];
      for (const setting of settings) await host.run(['firewall-cmd', '--permanent', ...setting]);
      await this.reload(host);
    },
    reload: (host) => host.run(['firewall-cmd', '--reload']),
  },
  ufw: {
    skip: lacks('/usr/sbin/ufw'),
    async start(host, { pods, guarded, open }) {
      await install(host, ['ufw', 'default']);
      // What the package's postinst does.
      await host.run(['sh', '-ec', 'cd /usr/share/ufw; cp -n ufw.conf iptables/*.rules /etc/ufw']);
      for (const six of ['', '6']) {
        const rule = `-A ufw${six}-before-output -m conntrack --ctstate UNTRACKED -j ACCEPT`;
        await host.run(['sed', '-i', `/^COMMIT/i ${rule}`, `/etc/ufw/before${six}.rules`]);
      }
      const commands = [
        ...['incoming', 'outgoing', 'routed'].map((way) => `default deny ${way}`),
        'allow 7946',
        'allow out 7946',
        `allow ${VXLAN_PORT}/udp`,
        `allow out ${VXLAN_PORT}/udp`,
        'allow out 179,6443/tcp',
        ...pods.flatMap((prefix) => [`route allow from ${prefix}`, `route allow to ${prefix}`]),
        `allow from ${guarded.from} to any port ${guarded.port} proto tcp`,
        `allow ${open}/tcp`,
        `reject ${guarded.port}/tcp`,
        '--force enable',
      ];
      await host.run(['sh', '-ec', commands.map((command) => `ufw ${command}`).join('\n')]);
    },
    reload: (host) => host.run(['ufw', 'reload']),
  },
} as const satisfies Readonly<Record<string, Firewall>>;
