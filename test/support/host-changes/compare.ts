/** Runs lbd on two hosts, and compares what it changes in the first one's kernel with docs/reference/host-changes.md. */

import assert from 'node:assert/strict';
import { aliveMembers, type Cluster } from '../cluster.ts';
import { setEndpoints } from '../endpoints.ts';
import type { NewService } from '../lab/lab-api.ts';
import type { LabHost } from '../lab/lab-host.ts';
import { lbdCommand } from '../lab/lab-lbd.ts';
import { BINARY } from '../scenario.ts';
import { ServiceManager } from '../stand-ins/service-manager.ts';
import { PATIENT_TIMERS } from '../timers.ts';
import { VipNetworkLab } from '../vip-network-lab.ts';
import { waitFor } from '../wait.ts';
import { createdTables, type KernelObject, watchKernel } from './kernel-state.ts';
import { describes, LISTED, type Listed } from './page.ts';

/** The sections of the page that apply to a healthy host with a pool and gossip. */
export const DEFAULT_SECTIONS = [
  'Layer 2 VIPs',
  'ARP sysctls',
  'Gossip and control',
  'Port filter',
  'Connection forwarding',
  'Observing clients',
];

/** What exists for moments only, so that a snapshot may or may not have it. */
const BRIEF = /lbd-trial|promote_secondaries/;
/** No snapshot is quick enough for the sysctl. systemd creates the socket, and `lbctl invite` the port, and only a shutdown the table. */
const UNOBSERVABLE = /promote_secondaries|lbd-ebpf\.sock|TCP 7947|lbd-closing/;

const LAYER2_POOL = '[[pool]]\naddresses = ["10.77.0.200-10.77.0.220", "fd77::200-fd77::220"]';

export type Hosts = {
  readonly cluster: Cluster;
  readonly h1: LabHost;
  readonly h2: LabHost;
  readonly router: LabHost;
};

export type Situation = {
  /** The sections of the page of which everything must appear. */
  readonly shows: readonly string[];
  /** The sections of which anything may appear, besides `DEFAULT_SECTIONS`. */
  readonly allows?: readonly string[];
  /** Those of `DEFAULT_SECTIONS` that the situation turns off. */
  readonly lacks?: readonly string[];
  /** The TOML of the pool. Default: a dual-stack one in the hosts' subnets. */
  readonly pool?: string;
  readonly toml?: string;
  /** The addresses of `[[address]]` tables. */
  readonly staticVips?: readonly string[];
  /** Default: a dual-stack Service with an endpoint on each host. */
  readonly service?: Omit<NewService, 'name'>;
  /** Only h1 runs lbd, without gossip. */
  readonly isStandalone?: boolean;
  /** Runs before the kernel's state is recorded. */
  readonly prepare?: (hosts: Hosts) => Promise<unknown>;
  /** Runs when the VIPs have moved from h2 to h1. */
  readonly act?: (hosts: Hosts) => Promise<unknown>;
};

/**
 * Fails on a change that the situation's sections do not list, on a listed one that does not appear, and if a crash or a stop leaves
 * something else behind than the page says. In the end, `lbd cleanup --sysctls` must restore the first state.
 */
export async function compareWithPage(situation: Situation): Promise<void> {
  await using lab = await VipNetworkLab.start({ hosts: 2, wire: 'separate' });
  const { cluster, router } = lab;
  const [h1, h2] = [cluster.lab.host('h1'), cluster.lab.host('h2')];
  const hosts = { cluster, h1, h2, router };
  await cluster.createNodes();
  await cluster.setReady(cluster.hosts, true);
  for (const family of ['IPv4', 'IPv6'] as const)
    await setEndpoints(cluster.lab.api, 'web', [h1, h2], family);
  await situation.prepare?.(hosts);
  const tableLog = await h1.spawn(['stdbuf', '-oL', 'nft', 'monitor']);
  const changes = await watchKernel(h1);

  const { manager, vips } = await serve(hosts, situation);
  await situation.act?.(hosts);

  const { shows, allows = [], lacks = [] } = situation;
  const sections = [...shows, ...allows, ...DEFAULT_SECTIONS.filter((name) => !lacks.includes(name))];
  const allowed = sections.flatMap((name) => LISTED.filter(({ section }) => section === name));
  const unlisted = new Set<string>();
  const entriesOf = (objects: Iterable<KernelObject>): ReadonlySet<Listed> =>
    new Set(
      [...objects].flatMap((object) => {
        const entry = allowed.find((each) => describes(each, object, vips));
        if (entry === undefined) unlisted.add(nameOf(object));
        return entry ?? [];
      }),
    );
  const expected = allowed.filter(({ section, text }) => shows.includes(section) && !UNOBSERVABLE.test(text));
  const running = await waitFor(
    async () => {
      const [present, created] = [entriesOf(await changes()), entriesOf(createdTables(tableLog.stdout))];
      const missing = expected.filter((entry) => !(BRIEF.test(entry.text) ? created : present).has(entry));
      assert.ok(missing.length === 0, `missing: ${missing.map(nameOf)}; not listed: ${[...unlisted]}`);
      return present;
    },
    { describe: `everything in ${shows.join(', ')}`, everyMs: 500 },
  );

  await manager.crash();
  const afterCrash = entriesOf(await changes());
  await manager.upgrade(await h1.readFile('/etc/lbd.toml'));
  await manager.stop();
  await manager.cleanUp();
  // The helper process holds the eBPF program until it has noticed the stop.
  const afterStop = await waitFor(
    async () => {
      const present = entriesOf(await changes());
      return present.values().every(({ kind }) => kind !== 'eBPF program') && present;
    },
    { describe: 'no eBPF program after the stop' },
  );
  entriesOf(createdTables(tableLog.stdout));
  assert.deepEqual(
    {
      unlisted: [...unlisted],
      wrongAfterCrash: contradictions(running, afterCrash, 'crash'),
      wrongAfterStop: contradictions(running, afterStop, 'stop'),
    },
    { unlisted: [], wrongAfterCrash: [], wrongAfterStop: [] },
  );

  const { stdout } = await h1.run([...lbdCommand('lbd', BINARY), 'cleanup', '--sysctls']);
  assert.equal(/^nothing /m.test(stdout), afterStop.size === 0, stdout);
  assert.deepEqual(await changes(), []);
}

/** Starts lbd and creates the Service. Its layer 2 VIPs begin on h2 and move to h1, so that h1 forwards their connections. */
async function serve({ cluster, h1, h2 }: Hosts, situation: Situation) {
  const { pool = LAYER2_POOL, toml = '', service, staticVips = [], isStandalone } = situation;
  const gossip = `[gossip]\nseeds = ["${h1.ip}", "${h2.ip}"]\ninsecure = true\n${PATIENT_TIMERS}`;
  const config = [toml, isStandalone ? '' : gossip, pool].join('\n');
  const { api } = cluster.lab;
  const dualStack = { ipFamilyPolicy: 'RequireDualStack', ipFamilies: ['IPv4', 'IPv6'] };
  await api.createService({ name: 'web', ...service, spec: { ...dualStack, ...service?.spec } });
  const other = isStandalone ? undefined : await cluster.startLbd(h2, { toml: config });
  await other?.waitForStatus(
    ({ addresses, services }) =>
      services[0]?.addresses.length && addresses.length && addresses.every(({ state }) => state === 'held'),
    { describe: 'the VIPs on h2' },
  );
  const manager = await ServiceManager.start(cluster.lab, h1, config);
  const { addresses } = await api.waitForAddresses('web');
  if (other !== undefined) {
    await other.waitForStatus((status) => aliveMembers(status).length === 2, { describe: 'h1 to join' });
    await cluster.drain(h2);
    await cluster.undrain(h2);
  }
  return { manager, vips: [...addresses, ...staticVips] };
}

/** Other tests wait for lifetimes to expire. */
function contradictions(before: ReadonlySet<Listed>, after: ReadonlySet<Listed>, event: 'crash' | 'stop') {
  return [...before.union(after)]
    .filter((entry) => !BRIEF.test(entry.text))
    .filter((entry) => entry[event] !== 'Expires' && after.has(entry) !== (entry[event] === 'Stays'))
    .map(nameOf);
}

function nameOf({ kind, text }: KernelObject): string {
  return `${kind} ${text}`;
}
