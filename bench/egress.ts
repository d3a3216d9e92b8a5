import assert from 'node:assert/strict';
import { setTimeout as sleep } from 'node:timers/promises';
import { EgressLab, type EgressLabOptions, inPod } from '../test/support/egress-lab.ts';
import type { LabHost } from '../test/support/lab/lab-host.ts';
import { favoured } from '../test/support/lab/lab-process.ts';
import { DEFAULT_TIMERS } from '../test/support/timers.ts';
import { type Figures, median, sized } from './harness.ts';
import { ANY_PORT, requestTimes } from './request-times.ts';

/**
 * Pods that leave with the address of their Service, beside masquerading and SNAT on the owner, as egress gateways have it: how long a request and
 * a new connection take, and how many connections end when the owner changes or dies. What is measured is not on the owner.
 */

const CONNECTIONS = sized(150, 6);
/** In all rounds fewer than there are ports: a closed connection keeps its port for 10 s. */
const OPENED = sized(60, 10);
const REQUESTS = sized(5, 2);
const ROUNDS = sized(41, 1);
/** Long enough for every connection to notice. */
const AFTER_MS = 1_500;

/**
 * Further addresses of the server. lbd takes both for a part of the cluster, so pods reach the first with the address of their node, and the
 * other one by way of the owner.
 */
const MASQUERADED = '10.77.0.98';
const BY_OWNER = '10.77.0.99';
const TOML = `[egress]\nenabled = true\ninside = ["${MASQUERADED}/32", "${BY_OWNER}/32"]\n`;

type Times = { readonly opened: number; readonly asked: number };

export async function run(figures: Figures): Promise<void> {
  await withLab({ hosts: 3, toml: TOML }, async (lab) => {
    await lab.cluster.startAll();
    const { ip } = await lab.serve('egress');
    await lab.untilSeenAs(ip);
    await countLost(figures, lab, ip);
    await measureTimes(figures, lab, ip);
  });
  await withLab({ hosts: 3 }, (lab) => countLostByOwner(figures, lab));
}

async function withLab(options: EgressLabOptions, act: (lab: EgressLab) => Promise<void>): Promise<void> {
  const lab = await EgressLab.start({ ...options, timers: DEFAULT_TIMERS });
  try {
    await lab.cluster.client.ipBatch(
      [MASQUERADED, BY_OWNER].map((address) => `addr add ${address}/24 dev eth0`),
    );
    await act(lab);
  } finally {
    await lab.close();
  }
}

async function timesOf(host: LabHost, server: string): Promise<Times> {
  const ports = new Array<number>(OPENED).fill(ANY_PORT);
  const { opened, asked } = await requestTimes(
    (argv) => host.run(inPod(host, favoured(argv))),
    server,
    REQUESTS,
    ports,
  );
  return { opened: median(opened), asked: median(asked) };
}

async function measureTimes(figures: Figures, lab: EgressLab, ip: string): Promise<void> {
  const { client, hosts } = lab.cluster;
  const owner = await lab.cluster.ownerOf(ip);
  const [host] = lab.cluster.others(owner);
  if (host === undefined) throw new Error('the owner is the only host');
  await lab.untilBlocks(host, 8);
  // lbd passes answers to other ports on to the hosts that have them.
  await sendByOwner(lab, owner, hosts, `${ip}:30000-32767`);
  const seen = [client.ip, MASQUERADED, BY_OWNER].map((server) => lab.seen(host, 'tcp', { server }));
  assert.deepEqual(
    (await Promise.all(seen)).map((each) => each?.ip),
    [ip, host.ip, ip],
  );
  const times = new Map([client.ip, MASQUERADED, BY_OWNER].map((server) => [server, [] as Times[]]));
  // In turns, each of them first as often as the others, because a machine is not always as fast.
  const order = [...times];
  for (let round = 0; round < ROUNDS; round++) {
    for (const [server, each] of order) each.push(await timesOf(host, server));
    order.push(...order.splice(0, 1));
  }
  for (const [what, name] of [
    ['asked', 'request'],
    ['opened', 'new connection'],
  ] as const) {
    const [own = [], plain = [], gateway = []] = Array.from(times.values(), (each) =>
      each.map((one) => one[what]),
    );
    const [ownUs, plainUs, gatewayUs] = [own, plain, gateway].map((each) => Math.round(median(each)));
    figures.record({
      bench: 'egress',
      case: name,
      value: median(own.map((us, round) => us / (plain[round] ?? us))),
      unit: '×',
      target: { atMost: 1.1 },
      against: `${ownUs} of ${plainUs} µs with masquerading, ${gatewayUs} with SNAT on the owner`,
    });
  }
}

/** As egress gateways do it: these hosts send what pods send to the server to the owner, which changes the source. */
async function sendByOwner(
  lab: EgressLab,
  owner: LabHost,
  hosts: readonly LabHost[],
  source: string,
): Promise<void> {
  const pods = lab.cluster.hosts.map((host) => lab.podOf(host)).join(', ');
  const settings =
    'for f in /proc/sys/net/ipv4/conf/*/*_redirects /proc/sys/net/ipv4/conf/*/rp_filter; do echo 0 >$f; done';
  // The owner first: what it passes on without SNAT stays so.
  for (const host of hosts.toSorted((one, other) => Number(other === owner) - Number(one === owner))) {
    // A pod that keeps its address is not masqueraded.
    const change = host === owner ? `snat to ${source}` : 'snat to ip saddr';
    const rules = `table ip gateway
      delete table ip gateway
      table ip gateway {
        chain out {
          type nat hook postrouting priority 90
          ip saddr { ${pods} } ip daddr ${BY_OWNER} meta l4proto tcp ${change}
        }
      }`;
    await host.run(['nft', '-f', '-'], { stdin: rules });
    await host.run(['sh', '-c', settings]);
    const way = host === owner ? 'dev eth0' : `via ${owner.ip} dev eth0`;
    await host.ipBatch([`route replace ${BY_OWNER} ${way}`]);
  }
}

/** What happens to connections of pods on all hosts. */
async function outcomeOf(
  lab: EgressLab,
  server: string,
  act: () => Promise<void>,
): Promise<{ readonly lost: number; readonly longestMs: number }> {
  const { hosts } = lab.cluster;
  const opened = await Promise.all(
    hosts.map((host) => lab.connections(host, CONNECTIONS / hosts.length, server)),
  );
  await act();
  await sleep(AFTER_MS);
  const outcomes = await Promise.all(opened.map((each) => each.closeNow()));
  return {
    lost: CONNECTIONS - outcomes.reduce((sum, { alive }) => sum + alive, 0),
    longestMs: Math.max(...outcomes.map(({ longestMs }) => longestMs)),
  };
}

const THIRD = `of ${CONNECTIONS}, a third of them of pods on the owner`;

async function countLost(figures: Figures, lab: EgressLab, ip: string): Promise<void> {
  const { cluster } = lab;
  const moves = [
    { name: 'the owner is drained', atMost: 0, act: (owner: LabHost) => cluster.drain(owner) },
    {
      name: 'the owner dies',
      atMost: CONNECTIONS / cluster.hosts.length,
      act: (owner: LabHost) => cluster.lab.segment().disconnect(owner),
    },
  ];
  for (const { name, atMost, act } of moves) {
    const owner = await cluster.ownerOf(ip);
    const { lost, longestMs } = await outcomeOf(lab, cluster.client.ip, async () => {
      await act(owner);
      await cluster.ownerOf(ip, { but: [owner] });
    });
    figures.record({
      bench: 'egress',
      case: `${name}: connections lost`,
      value: lost,
      unit: '',
      target: { atMost },
      against: THIRD,
    });
    figures.record({
      bench: 'egress',
      case: `${name}: longest wait`,
      value: longestMs,
      unit: 'ms',
      target: { atMost: 1_000 },
      against: 'of the connections that go on',
    });
    await cluster.lab.segment().connect(owner);
    await cluster.undrain(owner);
    await cluster.joined();
  }
}

/** The same with SNAT on the owner, at its best: all nodes and the server learn of the new owner at once. */
async function countLostByOwner(figures: Figures, lab: EgressLab): Promise<void> {
  const { client, hosts, lab: network } = lab.cluster;
  const ip = '10.77.0.200';
  const move = async (owner: LabHost, among: readonly LabHost[]): Promise<void> => {
    await owner.ipBatch([`addr add ${ip}/32 dev eth0`]);
    await sendByOwner(lab, owner, among, ip);
    await client.ipBatch(['neigh flush dev eth0']);
  };
  const [first, second, third] = hosts;
  if (first === undefined || second === undefined || third === undefined) throw new Error('three hosts');
  await move(first, hosts);
  const changes = await outcomeOf(lab, BY_OWNER, async () => {
    await first.ipBatch([`addr del ${ip}/32 dev eth0`]);
    await move(second, hosts);
  });
  const dies = await outcomeOf(lab, BY_OWNER, async () => {
    await network.segment().disconnect(second);
    await move(third, lab.cluster.others(second));
  });
  for (const [name, { lost }] of Object.entries({ 'the owner changes': changes, 'the owner dies': dies }))
    figures.record({
      bench: 'egress',
      case: `SNAT on the owner, ${name}: connections lost`,
      value: lost,
      unit: '',
      target: undefined,
      against: THIRD,
    });
}
