import { readFileSync } from 'node:fs';
import { setTimeout as sleep } from 'node:timers/promises';
import { fileURLToPath } from 'node:url';
import type { MadeUpRouter } from '../bgp/bgp-router.ts';
import { createLab, type Lab } from '../lab/lab.ts';
import type { Lbd } from '../lab/lab-lbd.ts';
import { waitFor } from '../wait.ts';
import type { LongTurn } from './busy-functions.ts';
import { type ApiObject, type ClusterSize, load, objectsOf, WAITED_FOR, withLabel } from './many-objects.ts';

/** Gives one lbd in a lab each kind of input in a given size, and reports the turns of its event loop that took too long. */

export type Size = ClusterSize & {
  /** TCP sockets on the host. */
  readonly sockets: number;
  /** Routes of a routing daemon on the host. */
  readonly routes: number;
};

/** `during`: the input that lbd got. */
export type FoundTurn = LongTurn & { readonly during: string };

const WATCH = new URL('./turn-watch.ts', import.meta.url).href;
const SOCKETS = fileURLToPath(new URL('./many-sockets.ts', import.meta.url));
const ROUTER = fileURLToPath(new URL('../bgp/bgp-router.ts', import.meta.url));
const REGISTER = fileURLToPath(new URL('./many-records.ts', import.meta.url));
/** Besides that of the API server's host, which is a router, too. */
const OTHER_ROUTERS = ['10.77.0.251', '10.77.0.252'];
/** Addresses of `[[address]]`. */
const NAMED_ADDRESSES = 20;
const REGISTER_PORT = 7_473;
const METRICS_PORT = 7_472;
/** Long enough for any command on a busy machine: only lbd's turns matter here. */
const COMMAND_MS = 300_000;
/** lbd may just have failed to connect. */
const ROUTER_MS = 120_000;
/** Changes of one kind that come at once. */
const CHANGES = 200;
/** The ConfigMap has a pool for so many Services. */
const SERVICES_IN_POOL = 100;
/** lbd is idle when its main thread needs a processor for less than this share of the time. The watch itself uses some. */
const IDLE_SHARE = 0.2;
const LOOK_MS = 500;
/** lbd writes Events of all Services first, at a limited rate. */
const IDLE_WITHIN_MS = 900_000;

export async function findLongTurns(size: Size, limitMs: number): Promise<readonly FoundTurn[]> {
  await using lab = await createLab({
    segments: { lan: { v4: '10.77.0.0/16', v6: null } },
    hosts: { api: {}, node1: {}, node2: {} },
  });
  await lab.startApiServer('api');
  const host = lab.host('node1');
  const { services, waiting, slices, nodes } = objectsOf(size);
  await Promise.all([
    load(lab, [...nodes, ...services, ...waiting, ...slices]),
    host.run(['ip', '-batch', '-'], {
      stdin: daemonRoutes(size.routes, lab.host('api').ip).join('\n'),
      timeoutMs: COMMAND_MS,
    }),
  ]);
  if (size.sockets > 0) {
    const holder = await host.spawn([process.execPath, SOCKETS, String(size.sockets)]);
    await holder.waitForLine((line) => line === 'open', { describe: 'the sockets' });
  }
  await lab.host('api').ipBatch(OTHER_ROUTERS.map((ip) => `addr add ${ip}/16 dev eth0`));
  const register = await host.spawn([
    process.execPath,
    REGISTER,
    String(REGISTER_PORT),
    String(size.services),
  ]);
  await register.waitForLine((line) => line === 'listening', { describe: 'the register' });
  const lbd = await lab.startLbd(host, {
    toml: configOf(lab, 'node2'),
    binary: 'source',
    env: { NODE_OPTIONS: `--import=${WATCH}`, LBD_TURN_MS: String(limitMs) },
  });
  const found: FoundTurn[] = [];
  // Before that, lbd loads its program.
  const readyAtMs = Date.now();
  let seen = lbd.process.lines.length;
  const during = async (input: string, act: () => Promise<unknown>): Promise<void> => {
    await act();
    await untilIdle(lbd);
    const lines = lbd.process.lines.slice(seen);
    seen += lines.length;
    for (const { text } of lines) {
      if (!text.startsWith('{"event":"turn.long"')) continue;
      const turn = JSON.parse(text) as LongTurn;
      if (turn.fromMs >= readyAtMs) found.push({ ...turn, during: input });
    }
  };
  const get = (path: string) =>
    host.run(['curl', '-sfo', '/dev/null', `http://127.0.0.1:${METRICS_PORT}${path}`]);
  // lbd is almost idle while it waits for its seed. Only then does it allocate.
  await during('the first lists', () => lbd.waitForLog('service.allocated', {}, COMMAND_MS));
  await during('/metrics', () => get('/metrics'));
  await during('changed Services', () => load(lab, services.slice(0, CHANGES).map(withLabel)));
  await during('changed EndpointSlices', () => load(lab, slices.slice(0, CHANGES).map(withLabel)));
  await during('changed Nodes', () => load(lab, nodes.slice(0, CHANGES).map(withLabel)));
  await during('a changed route', () => host.ipBatch(['route add 10.99.0.0/16 dev eth0']));
  await during('/status.json', () => get('/status.json'));
  for (const command of ['status', 'events', 'pools', 'bgp', 'members', 'explain web-1'])
    await during(`lbctl ${command}`, () =>
      lbd.lbctl(command.split(' '), { mayFail: true, timeoutMs: COMMAND_MS }),
    );
  await during('a ConfigMap', () => load(lab, [configMapOf(Math.ceil(size.services / SERVICES_IN_POOL))]));
  for (const fault of ['asks', 'floods'] as const) {
    const routers: readonly MadeUpRouter[] = [
      { port: 179, asn: 64_513, routerId: '10.0.0.1', holdTimeS: 90, fault },
    ];
    const router = await lab.host('api').spawn([process.execPath, ROUTER, JSON.stringify(routers)]);
    await during(`a router that ${fault}`, () =>
      router.waitForLine(/"up"/, { timeoutMs: ROUTER_MS, describe: 'a BGP session' }),
    );
    await router.stop('SIGKILL');
  }
  const other = lab.host('node2');
  let second: Lbd | undefined;
  await during('a host that joins', async () => {
    second = await lab.startLbd(other, { toml: configOf(lab, 'node1'), binary: 'source' });
  });
  await during('addresses that move away', () => lbd.lbctl(['drain'], { timeoutMs: COMMAND_MS }));
  await during('addresses that come back', async () => {
    await lbd.lbctl(['undrain'], { timeoutMs: COMMAND_MS });
    await second?.lbctl(['drain'], { timeoutMs: COMMAND_MS });
  });
  await during('a host that dies', async () => second?.stop('SIGKILL'));
  await during('a reload', () => lbd.reload(configOf(lab, 'node2', 'other')));
  return found;
}

function daemonRoutes(count: number, gateway: string): readonly string[] {
  return Array.from({ length: count }, (_, index) => {
    const network = `${20 + (index >> 16)}.${(index >> 8) & 255}.${index & 255}.0/24`;
    return `route add ${network} via ${gateway} proto bird`;
  });
}

/** While the routers do not listen, lbd fails to connect again and again. */
function configOf(lab: Lab, otherHost: string, pool = 'default'): string {
  return `[metrics]
listen = "127.0.0.1:${METRICS_PORT}"
status_page = true
[bgp]
asn = 64512
${[lab.host('api').ip, ...OTHER_ROUTERS].map((ip) => `[[bgp.peer]]\naddress = "${ip}"\n`).join('')}[gossip]
insecure = true
seeds = ["${lab.host(otherHost).ip}"]
[kubernetes]
config_map = "kube-system/lbd"
[[pool]]
name = "${pool}"
addresses = ["10.78.0.0/16", "10.77.128.0/18"]
[[pool]]
name = "${WAITED_FOR}"
addresses = ["10.87.0.0/24"]
auto_assign = false
[[ipam]]
name = "register"
type = "http"
url = "http://127.0.0.1:${REGISTER_PORT}"
owner = "lab"
[[pool]]
name = "registered"
addresses = ["10.88.0.0/16"]
ipam = "register"
${Array.from({ length: NAMED_ADDRESSES }, (_, index) => `[[address]]\nname = "address-${index}"\nv4 = "10.77.200.${index}"\n`).join('')}`;
}

function configMapOf(pools: number): ApiObject {
  const toml = Array.from(
    { length: pools },
    (_, index) => `[[pool]]\nname = "shop-${index}"\naddresses = ["10.89.${index}.0/24"]\n`,
  );
  return {
    apiVersion: 'v1',
    kind: 'ConfigMap',
    metadata: { namespace: 'kube-system', name: 'lbd' },
    data: { 'lbd.toml': toml.join('') },
  };
}

async function untilIdle({ pid }: Lbd): Promise<void> {
  let before = mainThreadMs(pid);
  await waitFor(
    async () => {
      await sleep(LOOK_MS);
      const now = mainThreadMs(pid);
      const share = (now - before) / LOOK_MS;
      before = now;
      return share < IDLE_SHARE;
    },
    { describe: 'lbd to be idle', timeoutMs: IDLE_WITHIN_MS, everyMs: 0 },
  );
}

/** How long the main thread has used a processor or waited for one (proc(5), schedstat). */
function mainThreadMs(pid: number): number {
  const [used = 0, waited = 0] = readFileSync(`/proc/${pid}/task/${pid}/schedstat`, 'latin1')
    .split(' ')
    .map(Number);
  return (used + waited) / 1e6;
}
