import assert from 'node:assert/strict';
import { after, before, describe, test } from 'node:test';
import { ask, startRouters, startSpeaker, waitForStanding } from '../../support/bgp/bgp-lab.ts';
import type { MadeUpRouter, RouterEvent, RouterFault } from '../../support/bgp/bgp-router.ts';
import { createLab, type Lab } from '../../support/lab/lab.ts';
import type { LabProcess } from '../../support/lab/lab-process.ts';
import { birdc, NO_ROUTING, RoutingDaemon } from '../../support/routing.ts';
import { SKIP } from '../../support/scenario.ts';
import { waitFor } from '../../support/wait.ts';

/** Enough routes to fill the buffers of a router that reads nothing. */
const ROUTES = 100_000;
/** For the faults that the hold timer has to detect. */
const HOLD_S = 3;
const PATIENT_HOLD_S = 120;
/** The most memory that the speaker may use for these routes and all peers, whatever the routers do. */
const MEMORY_MB = 250;

type Faulty = Pick<MadeUpRouter, 'port' | 'fault'> & {
  readonly name: RouterFault | 'another-asn' | 'our-router-id';
  /** Settings in addition to its name, address and port. */
  readonly toml?: string;
  readonly holdTimeS?: number;
};

const FAULTY: readonly Faulty[] = [
  { name: 'resets', port: 1_001, fault: 'resets' },
  { name: 'drips', port: 1_002, fault: 'drips', holdTimeS: HOLD_S },
  { name: 'floods', port: 1_003, fault: 'floods' },
  { name: 'never-reads', port: 1_004, fault: 'never-reads', holdTimeS: HOLD_S },
  { name: 'another-asn', port: 1_005, toml: 'asn = 64999' },
  { name: 'our-router-id', port: 1_006, toml: 'local_asn = 64513' },
];

/** One speaker with one correct router and six faulty ones at the same time. */
describe('a faulty router', { skip: SKIP || NO_ROUTING }, () => {
  let lab: Lab;
  let speaker: LabProcess;
  let routers: LabProcess;

  before(async () => {
    // The kernel of a router may buffer megabytes for a daemon that reads nothing.
    const sysctls = { 'net.ipv4.tcp_rmem': '4096 16384 16384' };
    lab = await createLab({ hosts: { h1: {}, bird: {}, faulty: { sysctls } } });
    const [host, bird, faulty] = [lab.host('h1'), lab.host('bird'), lab.host('faulty')];
    await RoutingDaemon.startBird(
      bird,
      `router id ${bird.ip};
protocol device { }
protocol bgp good { local as 64513; neighbor ${host.ip} as 64512; passive on; ipv4 { import all; export none; }; }`,
    );
    routers = await startRouters(
      faulty,
      FAULTY.map(({ name, port, fault, holdTimeS = PATIENT_HOLD_S }) => ({
        port,
        asn: 64_513,
        routerId: name === 'our-router-id' ? host.ip : faulty.ip,
        holdTimeS,
        ...(fault === undefined ? {} : { fault }),
      })),
    );
    const peers = FAULTY.map(
      ({ name, port, toml = '', holdTimeS = PATIENT_HOLD_S }) =>
        `[[peer]]\nname = "${name}"\naddress = "${faulty.ip}"\nport = ${port}\nhold_time = "${holdTimeS}s"\n${toml}`,
    );
    speaker = await startSpeaker(
      host,
      bird,
      `asn = 64512\n[[peer]]\nname = "good"\naddress = "${bird.ip}"\nhold_time = "${PATIENT_HOLD_S}s"\n${peers.join('\n')}`,
      { routes: ROUTES },
    );
  });
  after(() => lab?.close());

  /** The `count`-th event of this kind from the faulty router, counted from the start. */
  async function event(name: Faulty['name'], kind: RouterEvent['event'], count = 1): Promise<RouterEvent> {
    const port = FAULTY.find((router) => router.name === name)?.port;
    let seen = 0;
    const line = await routers.waitForLine(
      (text) => text.includes(`"event":"${kind}","port":${port},`) && ++seen === count,
      { describe: `${kind} ${count} of ${name}` },
    );
    return JSON.parse(line) as RouterEvent;
  }

  function ended(name: Faulty['name'], reason: RegExp): Promise<unknown> {
    const isEnded = (peer: { readonly name: string; readonly reason: string | undefined }) =>
      peer.name === name && reason.test(peer.reason ?? '');
    return waitForStanding(speaker, ({ peers }) => peers.some(isEnded), {
      describe: `${name} to end: ${reason}`,
    });
  }

  describe('each fault is handled:', { concurrency: true }, () => {
    test('the session is refused when the router has another ASN', async () => {
      assert.equal((await event('another-asn', 'notification')).body, '0202');
      await ended('another-asn', /^the router has ASN 64513, expected 64999(?:; since then: .*)?$/);
    });

    test('the session is refused when a router in our AS has our router ID', async () => {
      assert.equal((await event('our-router-id', 'notification')).body, '0203');
      await ended(
        'our-router-id',
        /^the router has the same router ID as this host, \S+: set bgp.router_id$/,
      );
    });

    test('the session ends after the hold time when the router sends one byte a second', async () => {
      assert.equal((await event('drips', 'notification')).body, '0400');
      await ended('drips', /^no message from the peer for 3 s$/);
    });

    test('the session and its connection end after twice the hold time when the router reads nothing', async () => {
      await ended('never-reads', /^the peer has read nothing for twice the hold time$/);
      await event('never-reads', 'up', 3);
      const { stdout } = await lab.host('h1').run(['ss', '-Htn', 'dport', '=', ':1004']);
      assert.ok(stdout.trim().split('\n').length <= 2, stdout);
    });

    test('the speaker sends all routes again each time when the router resets the connection', async () => {
      for (const count of [1, 2, 3]) assert.equal((await event('resets', 'down', count)).routes, ROUTES);
    });

    test('the session stays up when the router sends a million routes', async () => {
      await event('floods', 'flooded');
      const queues = async (host: string, end: string) =>
        (await lab.host(host).run(['ss', '-Htn', end, '=', ':1003'])).stdout;
      await waitFor(
        async () =>
          /^ESTAB +\d+ +0 /.test(await queues('faulty', 'sport')) &&
          /^ESTAB +0 /.test(await queues('h1', 'dport')),
        {
          describe: 'the speaker to read all routes',
        },
      );
      assert.ok(!routers.lines.some(({ text }) => text.includes('"event":"down","port":1003')));
    });
  });

  test('other peers are not affected, and memory stays bounded', async () => {
    const shown = () => birdc(lab.host('bird'), 'show', 'protocols', 'all', 'good');
    await waitFor(async () => (await shown()).includes(`${ROUTES} imported`), {
      describe: 'all routes at BIRD',
    });
    const ups = speaker.lines.filter(
      ({ text }) => /bgp\.session\.(up|down)/.test(text) && text.includes('"good"'),
    );
    assert.equal(ups.length, 1, ups.map(({ text }) => text).join('\n'));
    const { heapMb } = await ask<{ readonly heapMb: number }>(speaker, 'memory', 'heapMb');
    assert.ok(heapMb < MEMORY_MB, `${heapMb} MB`);
  });
});
