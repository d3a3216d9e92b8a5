import assert from 'node:assert/strict';
import { after, before, describe, test } from 'node:test';
import { fileURLToPath } from 'node:url';
import { SOURCE_LINK } from '../../../src/iface/host/helper-links.ts';
import { ANCHOR_IP } from '../../../src/iface/programming/anchor.ts';
import { seededRandom } from '../../../src/lib/prng.ts';
import type { LabHost } from '../../support/lab/lab-host.ts';
import type { Lbd } from '../../support/lab/lab-lbd.ts';
import type { LabProcess } from '../../support/lab/lab-process.ts';
import { IS_TEST_ALL } from '../../support/level.ts';
import { besideAnchor, held, onNic, SKIP } from '../../support/scenario.ts';
import {
  type Burst,
  burst,
  fight,
  ipOf,
  OURS,
  ROUTES,
  SERVICES,
} from '../../support/stand-ins/outside-changes.ts';
import { LINK, VirtualLab } from '../../support/virtual-lab.ts';
import { waitFor } from '../../support/wait.ts';

/**
 * Changes that other programs make to a host while lbd runs. A twin host without lbd gets the same changes: everything
 * that does not belong to lbd must end up the same on both.
 */

const TRACER = fileURLToPath(new URL('../../support/trace-changes.ts', import.meta.url));
const TOML = `[[pool]]
name = "default"
addresses = ["10.77.0.200-10.77.0.219", "fd77::200-fd77::219"]

[[pool]]
name = "routed"
addresses = ["203.0.113.0/24", "fd55::/64"]
aggregate = { v4 = 24, v6 = 64 }

[[pool]]
name = "alone"
addresses = ["fd56::/120"]
auto_assign = false
`;
/** An address and a route, each repaired at most three times a second. */
const VIRTUAL_REPAIRS_PER_S = 2 * 3;
/** After so many repairs in a row, the pause before the next one has its longest value. */
const REPAIRS_TO_LONGEST_PAUSE = 7;
const ROUNDS = IS_TEST_ALL ? 12 : 6;
const CHANGES_PER_ROUND = 170;
const SEED = Number(process.env['LBD_TEST_SEED'] ?? 1);

describe('what others change on a host', { skip: SKIP }, () => {
  let lab: VirtualLab;
  let h1: LabHost;
  let twin: LabHost;
  let lbd: Lbd;

  before(async () => {
    lab = await VirtualLab.start({ hosts: { h1: {} }, others: { twin: {} } });
    h1 = lab.host('h1');
    twin = lab.host('twin');
    // `ip addr change` gives the twin addresses of Services. lbd must not find it answering for them.
    await lab.lab.segment().disconnect(twin);
    for (const host of [h1, twin]) await host.ipBatch(['link add ext0 type bridge', 'link set ext0 up']);
    lbd = await lab.startLbd(h1, TOML);
    for (const [index, addresses] of SERVICES.entries()) await lab.serve(`web-${index}`, addresses);
    for (const ip of SERVICES.flat()) await held(lbd, ip);
  });
  after(() => lab?.close());

  test('an address deleted by hand is restored, and the log names the process that deleted it', async () => {
    const address = '10.77.0.200';
    // This `ip` keeps running, so lbd can find its name.
    const ip = await h1.spawn(['ip', '-batch', '-']);
    ip.write(`addr del ${besideAnchor(address)} dev eth0\n`);
    const { by } = await lbd.waitForLog('address.repaired', { ip: address, was: 'removed' });
    assert.match(String(by), /^(ip \(pid \d+\)|pid \d+)/);
    await onNic(h1, address);
    assert.equal((await held(lbd, address)).repairs, 1);
    ip.endInput();
  });

  test('an address works again when another program deletes its route from the local table', async () => {
    const monitor = await h1.monitor(['ip', '-o', 'monitor', 'route']);
    for (const [ip, nic] of [
      ['10.77.0.201', 'eth0'],
      ['fd77::200', 'eth0'],
      ['203.0.113.2', LINK],
      ['203.0.113.1', LINK],
      ['fd55::3', LINK],
      ['fd56::1', LINK],
    ] as const) {
      const from = monitor.lines.length;
      const linesBefore = lbd.process.lines.length;
      const family = ip.includes(':') ? ['-6'] : [];
      await h1.run(['ip', ...family, 'route', 'delete', 'local', ip, 'dev', nic, 'table', 'local']);
      const told = () => monitor.lines.slice(from).filter(({ text }) => text.includes(`local ${ip} dev `));
      await waitFor(() => told().length >= 2 && !told().at(-1)?.text.includes('Deleted'), {
        describe: `${ip} to be the host’s`,
      });
      const line = () =>
        lbd.process.lines
          .slice(linesBefore)
          .find(({ text }) => text.includes('.repaired') && text.includes(`"${ip}"`));
      await waitFor(line, { describe: 'the log to tell' });
      assert.match(line()?.text ?? '', /"by":"(ip \(pid \d+\)|pid \d+)/);
    }
    await monitor.stop();
  });

  test(`lbd repairs its own settings, and never touches others, during ${ROUNDS * CHANGES_PER_ROUND} random changes`, async (context) => {
    context.diagnostic(`seed ${SEED}; LBD_TEST_SEED=${SEED} repeats it`);
    const random = seededRandom(SEED);
    // The twin gets its own link, so that the changes of other programs have the same target there.
    await restoreLink(twin);
    for (const host of [h1, twin]) await anchor(host);
    const tracer = await h1.spawn([process.execPath, TRACER]);
    await trace(tracer);
    let requests = 0;
    for (let round = 0; round < ROUNDS; round++) {
      const changes = burst(random, CHANGES_PER_ROUND);
      await Promise.all([carryOut(h1, changes), carryOut(twin, changes)]);
      const what = `seed ${SEED}, round ${round}, after ${changes.lines.join('; ')}`;
      await untilWhole(h1, what);
      if (changes.breaksLink) await restoreLink(twin);
      // The kernel updates the state of a link up to a second after a change.
      const isSame = async () => {
        assert.deepEqual(foreign(await dump(h1), h1), foreign(await dump(twin), twin));
        return true;
      };
      await waitFor(isSame, { describe: `the same settings of others on both hosts; ${what}` });
      if (changes.breaksLink) for (const host of [h1, twin]) await anchor(host);
      const asked = await trace(tracer);
      requests += asked.length;
      for (const { text } of asked) assert.ok(isOurs(text), `lbd asked: ${text}; ${what}`);
    }
    const { virtual } = await lbd.status();
    assert.ok((virtual?.repairs ?? 0) > 0);
    assert.ok(requests > ROUNDS, `only ${requests} of lbd's requests were seen`);
    assert.equal(lbd.process.exited, undefined);
    for (const ip of SERVICES.flat()) await held(lbd, ip);
    await tracer.stop();
  });

  test('lbd limits its repairs while a program keeps deleting an address and a route, and restores both afterwards', async () => {
    const virtualRepairs = async () => (await lbd.status()).virtual?.repairs ?? 0;
    await untilWhole(h1, 'before the deletions');
    const fromMs = performance.now();
    const before = await virtualRepairs();
    const { deletions, allowed } = await fight(h1, [
      `ip addr del ${besideAnchor('10.77.0.200')} dev eth0`,
      `ip addr del 203.0.113.2/24 dev ${LINK}`,
      `ip -6 route del fd56::1/128 dev ${LINK}`,
    ]);
    assert.ok(deletions >= 1 && deletions <= allowed, `${deletions} deletions, ${allowed} allowed`);
    await untilWhole(h1, 'after the deletions');
    await waitFor(async () => (await virtualRepairs()) >= before + 2, { describe: 'two counted repairs' });
    const virtual = (await virtualRepairs()) - before;
    const seconds = Math.ceil((performance.now() - fromMs) / 1_000) + 1;
    assert.ok(virtual <= VIRTUAL_REPAIRS_PER_S * seconds, `${virtual} repairs in ${seconds} s`);
  });

  test('lbd restores a route in the local table even when it renews the VIP during the repair backoff', async () => {
    await lbd.reload(`${TOML}\n[local]\nlifetime = "3s"\n`);
    await lbd.waitForLog('config.reloaded');
    // The pause grows to a second, and lbd renews the address each second.
    for (let round = 0; round < REPAIRS_TO_LONGEST_PAUSE; round++) {
      await h1.run(['ip', 'route', 'delete', 'local', '10.77.0.202', 'dev', 'eth0', 'table', 'local']);
      await untilWhole(h1, `after deletion ${round}`);
    }
  });
});

async function carryOut(host: LabHost, { lines, sysctls }: Burst): Promise<void> {
  await host.run(['ip', '-force', '-batch', '-'], { stdin: `${lines.join('\n')}\n`, mayFail: true });
  const writes = sysctls.map(([path, value]) => `echo ${value} >/proc/sys/${path}`);
  if (writes.length > 0) await host.run(['sh', '-c', writes.join('; ')]);
}

/** Restores the link as lbd does on the host: creates it if it is missing, and sets it up. */
async function restoreLink(twin: LabHost): Promise<void> {
  await twin.run(['ip', 'link', 'add', LINK, 'type', 'bridge'], { mayFail: true });
  await twin.run(['sh', '-c', `echo 1 >/proc/sys/net/ipv4/conf/${LINK}/promote_secondaries`]);
  await twin.ipBatch([`link set ${LINK} up`]);
}

/**
 * Adds an address that no change removes. When a link loses its last IPv4 address, the kernel removes all its routes
 * (fib_disable_ip in net/ipv4/fib_frontend.c). Without this address, that would depend on how fast lbd repairs.
 */
async function anchor(host: LabHost): Promise<void> {
  await host.run(['ip', 'addr', 'replace', '192.0.2.99/32', 'dev', LINK]);
}

type Dump = {
  readonly addresses: readonly string[];
  readonly routes: readonly string[];
  readonly rules: readonly string[];
  readonly links: readonly string[];
  readonly sysctls: readonly string[];
};

const SHOWN_SYSCTLS = ['conf/eth0/arp_notify', 'conf/ext0/arp_ignore', 'conf/ext0/arp_announce'];
const OWN_SYSCTLS = ['conf/eth0/arp_ignore', 'conf/eth0/arp_announce'];

/** Dumps everything in one command. Lifetimes that count down are shown as `finite`. */
async function dump(host: LabHost): Promise<Dump> {
  const files = [...SHOWN_SYSCTLS, ...OWN_SYSCTLS].map((path) => `/proc/sys/net/ipv4/${path}`);
  const script = [
    'ip -o addr show',
    'ip -o -4 route show table all',
    'ip -o -6 route show table all',
    'ip -o rule show; ip -o -6 rule show',
    'ip -o link show',
    `cat ${files.join(' ')}`,
  ].join('; echo ----; ');
  const { stdout } = await host.run(['sh', '-c', script]);
  const lists = stdout.split('----\n').map((part) =>
    part
      .split('\n')
      .map((line) => line.replaceAll(/\\?\s+/g, ' ').trim())
      .filter((line) => line !== ''),
  );
  const [addresses = [], v4 = [], v6 = [], rules = [], links = [], sysctls = []] = lists;
  return {
    addresses: addresses.map((line) =>
      line
        .replace(/^\d+: /, '')
        .replaceAll(/(valid|preferred)_lft \d+sec/g, '$1_lft finite')
        .replaceAll(/ (tentative|dadfailed|mngtmpaddr|dynamic)\b/g, ''),
    ),
    routes: [...v4, ...v6].map((line) =>
      line.replaceAll(/expires \d+sec/g, 'expires').replaceAll(/ (linkdown|dead)\b/g, ''),
    ),
    rules,
    links: links.map((line) =>
      line
        .replace(/^\d+: /, '')
        .replace(/ link\/ether .*/, '')
        .replace(/ (state|mode|qlen|group|master) \S+/g, ''),
    ),
    sysctls,
  };
}

/** The settings of lbd that are missing or wrong. */
function faultsIn({ addresses, routes, sysctls }: Dump): readonly string[] {
  const isRight = (line: string) =>
    line.startsWith(LINK)
      ? line.includes('valid_lft forever') &&
        (!line.includes('inet6') || line.includes('preferred_lft finite'))
      : line.includes('noprefixroute') && line.includes('valid_lft finite');
  const wrong = OURS.flatMap((address) => {
    const lines = addresses.filter((line) => line.includes(` ${address} `));
    return lines.length === 1 && lines.every(isRight) ? [] : [`${address} is [${lines.join()}]`];
  });
  const wanted = [
    ...OURS.map((address) => `local ${ipOf(address)} dev `),
    ...ROUTES.map((route) => `${route} dev ${LINK}`),
  ];
  const missing = wanted.filter(
    (route) => !routes.some((line) => line.startsWith(route) && !line.includes(SOURCE_LINK.name)),
  );
  const arp = sysctls.slice(-OWN_SYSCTLS.length).join(' ');
  return [...wrong, ...missing.map((route) => `no ${route}`), ...(arp === '1 2' ? [] : [`sysctls ${arp}`])];
}

/** Waits until all settings of lbd are in place. `when` ends the message of a failure. */
function untilWhole(host: LabHost, when: string): Promise<Dump> {
  const look = async () => {
    const seen = await dump(host);
    const faults = faultsIn(seen);
    if (faults.length > 0) throw new Error(`${faults.join('; ')}; ${when}`);
    return seen;
  };
  return waitFor(look, { describe: 'the settings of lbd' });
}

/**
 * The settings that do not belong to lbd. The host's own address gets a common name, and values that differ between any
 * two hosts are left out.
 */
function foreign({ addresses, routes, rules, links, sysctls }: Dump, host: LabHost): Dump {
  const own = [...OURS, ...ROUTES, `${ANCHOR_IP}/32`].flatMap((text) => [text, ipOf(text)]);
  const isOwn = (line: string) => line.split(' ').some((word) => own.includes(word));
  const isBroadcast = (line: string) =>
    /^(broadcast|anycast|multicast|local) (203\.0\.113\.|fd55::|fd56::|ff00::)/.test(line);
  const names = (line: string) => line.replaceAll(host.ip, 'OWN').replaceAll(host.ip6, 'OWN6');
  // The rules and routes by which lbd keeps the way to other machines in an aggregate.
  const isBypass = (line: string) => line.includes(' table 118000000 ') || line.endsWith(' proto 108');
  const isPlain = (line: string) =>
    !line.includes('fe80:') && !isOwn(line) && !isBroadcast(line) && !isBypass(line);
  return {
    addresses: addresses.filter(isPlain).map(names).sort(),
    routes: routes
      .filter(isPlain)
      .filter((line) => !/ff00::\/8/.test(line))
      .map(names)
      .sort(),
    rules: rules.filter((line) => !isBypass(line)).toSorted(),
    links: links
      .filter((line) => !line.startsWith(LINK) && !line.startsWith(SOURCE_LINK.name))
      .map((line) => line.replace(/@if\d+/, ''))
      .sort(),
    sysctls: sysctls.slice(0, SHOWN_SYSCTLS.length),
  };
}

type Traced = { readonly port: number; readonly text: string };

/** The requests that lbd has sent to the kernel since the last call. */
async function trace(tracer: LabProcess): Promise<readonly Traced[]> {
  const count = tracer.lines.length;
  tracer.write('\n');
  // The first answer comes when the program has started.
  await waitFor(() => tracer.lines.length > count, { describe: 'the trace' });
  return JSON.parse(tracer.lines.at(-1)?.text ?? '[]') as readonly Traced[];
}

function isOurs(text: string): boolean {
  const [, what = '', name = ''] = text.split(' ');
  if (what === 'link') return name === LINK || name === SOURCE_LINK.name;
  if (what === 'route')
    return ROUTES.includes(name) || OURS.some((own) => own === name || `${ipOf(own)}/32` === name);
  return [...OURS.map(ipOf), ANCHOR_IP].includes(ipOf(name));
}
