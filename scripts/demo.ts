import { existsSync } from 'node:fs';
import { dirname } from 'node:path';
import { fileURLToPath } from 'node:url';
import { Clients } from '../test/support/clients/clients.ts';
import { setEndpoints } from '../test/support/endpoints.ts';
import { createLab, type Lab } from '../test/support/lab/lab.ts';
import type { LabHost } from '../test/support/lab/lab-host.ts';
import type { Lbd } from '../test/support/lab/lab-lbd.ts';
import { labTimeMs } from '../test/support/lab/lab-time.ts';
import type { HostOptions } from '../test/support/lab/lab-topology.ts';
import { BIRD, RoutingDaemon } from '../test/support/routing.ts';
import { onNic, shown } from '../test/support/scenario.ts';
import { sleep, waitFor } from '../test/support/wait.ts';
import { labObstacle } from './tests/lab-obstacle.ts';

/**
 * Shows what lbd does, with an API server, three hosts with lbd and a web server, and a client, as network namespaces on
 * this machine. The demo creates a Service with kubectl and waits until its address answers. It disconnects the host with
 * the address, and another host takes over. If `make demo` could install BIRD, the Service then gets an address outside the subnet,
 * which a router learns by BGP. The real binary, the real configuration file, the real daemon. `--keep` leaves the lab up
 * until it is interrupted.
 *
 * lbd has its default timers, so on a busy machine hosts take each other for dead now and then, and a VIP may move at any time.
 * No step may depend on which host has the VIP, or on the first attempt of a client.
 */

const BINARY = fileURLToPath(new URL('../build/lbd', import.meta.url));
const LBCTL = BINARY.replace(/lbd$/, 'lbctl');
const SIMULATED =
  'lbd is real here. The machines are network namespaces, the API server is simulated, and a web server on each host stands in for pods.';
const ANCHOR =
  'The "peer" is not a machine. It makes the VIP a secondary address, so that kubelet does not take the VIP for the IP of the node.';
const NEXT_STEP =
  'Next, explore this lab with "make demo ARGS=--keep", or install lbd on a cluster: see README.md';
const NODES = ['node1', 'node2', 'node3'];
const ROUTER: HostOptions = {
  nics: { eth0: { addresses: ['10.77.0.1/24', 'fd77::1/64'] } },
  gateways: null,
  sysctls: { 'net.ipv4.ip_forward': '1' },
};
const KEYS = '/etc/lbd/gossip.keys';
const CONFIG = `# The same on every host, as is ${KEYS}, which "lbctl keygen" made.
[gossip]
seeds = ["10.77.0.12", "10.77.0.13", "10.77.0.14"]

[[pool]]
name = "default"
addresses = ["10.77.0.200-10.77.0.220"]
`;
const BGP_CONFIG = `[bgp]
asn = 64512

[[bgp.peer]]       # the default gateway
asn = 64513

[[pool]]
name = "public"
addresses = ["203.0.113.10-203.0.113.50"]
`;
const BIRD_CONFIG = `protocol device { }
protocol kernel { merge paths on; ipv4 { export all; }; }
protocol bgp lbd {
  local as 64513; neighbor range 10.77.0.0/24 as 64512; dynamic name "lbd";
  ipv4 { import all; export none; };
}`;
const WEB_SERVER = `require('node:http').createServer((request, response) => {
  response.end('hello from ' + require('node:os').hostname() + ', asked as ' + request.headers.host + '\\n');
}).listen(80, '0.0.0.0', () => console.log('listening'));`;

class Stage {
  readonly #started = performance.now();

  say(text: string): void {
    const seconds = ((performance.now() - this.#started) / 1000).toFixed(2).padStart(5);
    process.stdout.write(`\n[${seconds} s] ${text}\n`);
  }

  /**
   * Runs a command on a host until it succeeds with the expected output, and prints that run as if a user had typed it there.
   * Resolves with the output.
   */
  async type(host: LabHost, argv: readonly string[], expected = /^/): Promise<string> {
    const command = `${host.name}# ${argv.join(' ')}`;
    const { stdout } = await waitFor(
      async () => {
        const result = await host.run(argv[0] === 'lbctl' ? [LBCTL, ...argv.slice(1)] : argv);
        return expected.test(result.stdout) && result;
      },
      { describe: `${expected} from ${command}` },
    );
    process.stdout.write(`${command}\n${stdout}`);
    return stdout;
  }

  async kubectl(lab: Lab, ...args: readonly string[]): Promise<void> {
    const result = await lab.kubectl(args);
    process.stdout.write(`$ kubectl ${args.join(' ')}\n${result.stdout}`);
  }
}

async function show(lab: Lab, stage: Stage): Promise<void> {
  process.stdout.write(`${SIMULATED}\n`);
  const nodes = NODES.map((name) => lab.host(name));
  const daemons = await startHosts(lab, nodes);
  const [first] = nodes;
  if (first === undefined) throw new Error('there are no nodes');
  stage.say('lbd runs on three hosts, which have found each other by gossip');
  process.stdout.write(`${first.name}# cat /etc/lbd.toml\n${CONFIG}`);
  await stage.type(first, ['lbctl', 'members']);

  stage.say('A Service of type LoadBalancer gets a VIP');
  await stage.kubectl(lab, 'create', 'service', 'loadbalancer', 'web', '--tcp=80:80');
  await setEndpoints(lab.api, 'web', nodes);
  const [address] = (await lab.api.waitForAddresses('web')).addresses;
  if (address === undefined) throw new Error('the Service got no address');
  await stage.kubectl(lab, 'get', 'svc', 'web');
  const firstOwner = await holder(nodes, address);

  stage.say(`The VIP is on the NIC of ${firstOwner.name}, with a lifetime that lbd renews`);
  await stage.type(firstOwner, ['ip', '-4', 'addr', 'show', 'dev', 'eth0']);
  process.stdout.write(`${ANCHOR}\n`);

  stage.say('A client in the same subnet reaches it');
  const client = lab.host('client');
  await stage.type(client, ['curl', '-s', `http://${address}/`]);

  const { owner, standby } = await failOver(lab, stage, nodes, address);
  await stage.type(client, ['curl', '-s', `http://${address}/`]);
  await stage.type(standby, ['lbctl', 'status']);
  await stage.type(standby, ['lbctl', 'members']);
  await comeBack(lab, stage, { address, owner, standby, daemons });

  const last = (await tellRouter(lab, stage, { address, daemons })) ?? address;

  if (process.argv.includes('--keep')) return keep(lab);
  stage.say('The Service is deleted, and its VIP is removed');
  await stage.kubectl(lab, 'delete', 'svc', 'web');
  const addresses = ['ip', '-4', '-brief', 'addr'];
  await waitFor(async () => !(await standby.run(addresses)).stdout.includes(last), {
    describe: 'no address',
  });
  await stage.type(standby, addresses);
}

async function startHosts(lab: Lab, nodes: readonly LabHost[]): Promise<ReadonlyMap<LabHost, Lbd>> {
  await lab.startApiServer('api');
  const key = (await lab.host('api').run([LBCTL, 'keygen'])).stdout;
  const started = await Promise.all(
    nodes.map(async (node): Promise<[LabHost, Lbd]> => {
      const web = await node.spawn([process.execPath, '-e', WEB_SERVER]);
      await web.waitForLine((line) => line === 'listening', { describe: 'the web server' });
      await node.writeFile(KEYS, key);
      return [node, await lab.startLbd(node, { toml: CONFIG, binary: BINARY })];
    }),
  );
  const daemons = new Map(started);
  for (const lbd of daemons.values()) await allAlive(lbd);
  return daemons;
}

async function allAlive(lbd: Lbd): Promise<void> {
  await lbd.waitForStatus(
    ({ election }) => election?.members.filter(({ state }) => state === 'alive').length === NODES.length,
    { describe: `all hosts alive as ${lbd.host.name} sees it` },
  );
}

/** Waits until one host has the address. */
function holder(nodes: readonly LabHost[], address: string): Promise<LabHost> {
  return waitFor(
    async () => {
      for (const node of nodes) if ((await shown(node, address)) !== undefined) return node;
      return undefined;
    },
    { describe: `a host with ${address}` },
  );
}

type Scene = {
  readonly address: string;
  readonly owner: LabHost;
  readonly standby: LabHost;
  readonly daemons: ReadonlyMap<LabHost, Lbd>;
};

/** Disconnects the owner while the address is watched; resolves with it and with the host that took over. */
async function failOver(
  lab: Lab,
  stage: Stage,
  nodes: readonly LabHost[],
  address: string,
): Promise<{ readonly owner: LabHost; readonly standby: LabHost }> {
  const clients = await watch(lab, address);
  const owner = await holder(nodes, address);
  const { mac } = owner.nic('eth0');
  stage.say(`${owner.name} is disconnected: its switch port stops forwarding, but the link stays up`);
  const fromMs = labTimeMs();
  await lab.segment().disconnect(owner);
  const taken = await clients.firstOther(mac, fromMs);
  await sleep(500);
  await clients.prober.firstAnswer(address, { sinceMs: labTimeMs() });
  const { gap, losses } = await clients.stop(fromMs);
  const pings = losses.reduce((sum, loss) => sum + loss.pings, 0);
  const standby = nodes.find((node) => node.nic('eth0').mac === taken.mac);
  if (standby === undefined) throw new Error(`no host has ${taken.mac}`);
  process.stdout.write(
    `Failover: ${standby.name} answered ARP for ${address} after a gap of ${Math.round(gap.ms)} ms (probed every 2 ms).\n` +
      `The client lost ${pings} pings, sent every 10 ms.\n`,
  );
  return { owner, standby };
}

/** Connects the former owner again while the address is watched. */
async function comeBack(lab: Lab, stage: Stage, { address, owner, standby, daemons }: Scene): Promise<void> {
  const clients = await watch(lab, address);
  stage.say(`${owner.name} is back: it has released the VIP, and ${standby.name} keeps it`);
  const fromMs = labTimeMs();
  await lab.segment().connect(owner);
  for (const lbd of daemons.values()) await allAlive(lbd);
  await sleep(500);
  await clients.prober.firstAnswer(address, { sinceMs: labTimeMs() });
  const { doubleMs, losses } = await clients.stop(fromMs);
  const pings = losses.reduce((sum, loss) => sum + loss.pings, 0);
  process.stdout.write(
    `Duplicate owners for ${Math.round(doubleMs)} ms; the client lost ${pings === 0 ? 'no ping' : `${pings} pings`}.\n`,
  );
}

/** Moves the Service to an address outside the subnet, which the router learns from every host; resolves with it. */
async function tellRouter(
  lab: Lab,
  stage: Stage,
  { address: former, daemons }: Pick<Scene, 'address' | 'daemons'>,
): Promise<string | undefined> {
  if (!existsSync(BIRD)) {
    stage.say('No router is shown: this needs BIRD (apt install bird2)');
    return undefined;
  }
  const [router, client, nodes] = [lab.host('router'), lab.host('client'), [...daemons.keys()]];
  const [first] = nodes;
  if (first === undefined) throw new Error('there are no nodes');
  await RoutingDaemon.startBird(router, BIRD_CONFIG);
  stage.say('The Service requests a VIP outside the subnet, which lbd advertises to the router over BGP');
  process.stdout.write(`${first.name}# cat /etc/lbd.d/bgp.toml\n${BGP_CONFIG}`);
  for (const [node, lbd] of daemons) {
    await node.writeFile('/etc/lbd.d/bgp.toml', BGP_CONFIG);
    await lbd.reload();
  }
  await stage.kubectl(lab, 'annotate', 'svc', 'web', 'lbd.io/pool=public');
  const routes = ['ip', 'route', 'show', 'proto', 'bird'];
  const viaEach = new RegExp(`(\\tnexthop via .*\\n){${nodes.length}}`);
  await waitFor(async () => viaEach.test((await router.run(routes)).stdout), {
    describe: 'the router to send to every host',
  });
  for (const node of nodes) await onNic(node, former, false);
  await stage.kubectl(lab, 'get', 'svc', 'web');
  await stage.type(first, ['lbctl', 'bgp'], / established .* 1 v4/);
  const routed = await stage.type(router, routes, viaEach);
  const [address = ''] = routed.split(' ');
  await stage.type(client, ['curl', '-s', `http://${address}/`]);
  return address;
}

function watch(lab: Lab, address: string): Promise<Clients> {
  return Clients.start({ prober: lab.host('judge'), pings: lab.host('client') }, address, { probeMs: 2 });
}

async function keep(lab: Lab): Promise<void> {
  process.stdout.write('\nThe lab stays up. Enter a host with:\n');
  // Without a program, nsenter starts a login shell, and /etc/profile resets PATH.
  const shell = `env PATH="${dirname(LBCTL)}:$PATH" bash`;
  for (const host of lab.hosts)
    process.stdout.write(`  ${host.name.padEnd(8)}${host.enterCommand} ${shell}\n`);
  process.stdout.write(
    'On api, kubectl needs KUBECONFIG=/run/lab/apiserver/admin.kubeconfig.\n' +
      'docs/quick-start.md says what to try. Ctrl-C stops the lab.\n',
  );
  // This timer keeps the process alive, and with it the lab.
  const alive = setInterval(() => {}, 3_600_000);
  await new Promise((resolve) => process.once('SIGINT', resolve));
  clearInterval(alive);
}

const obstacle = labObstacle();
if (obstacle !== undefined) {
  process.stderr.write(`the demo ${obstacle.reason}\n${obstacle.remedy}\n`);
  process.exit(1);
}
if (!existsSync(BINARY)) {
  process.stderr.write(`no ${BINARY}: run "make demo", which builds it\n`);
  process.exit(1);
}
await import('./tests/user-namespace.mjs');
const stage = new Stage();
const names = ['api', ...NODES, 'client', 'judge'];
const hosts = { ...Object.fromEntries(names.map((name) => [name, {}])), router: ROUTER };
await using lab = await createLab({ hosts });
await show(lab, stage);
stage.say(NEXT_STEP);
