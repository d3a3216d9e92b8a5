import assert from 'node:assert/strict';
import { after, afterEach, before, describe, test } from 'node:test';
import { ArpCapture } from '../../support/arp-capture.ts';
import { Scenario, SKIP } from '../../support/scenario.ts';
import { sleep, waitFor } from '../../support/wait.ts';

/** Dynamic ARP inspection disables an untrusted port that receives more ARP frames than this in a second. */
const PORT_LIMIT = 15;
const POOL = ['10.77.0.200-10.77.0.249'];
/** The last of the 16 free addresses that lbd probes in advance. */
const LAST_AHEAD = '10.77.0.215';
const NAMES = Array.from({ length: 10 }, (_, index) => `web-${index}`);
/** For each VIP: one probe, and five announcements in two forms. */
const LEAST_FRAMES = NAMES.length * (1 + 2 * 5);

describe('the rate of ARP frames', { skip: SKIP }, () => {
  let scenario: Scenario;

  before(async () => {
    scenario = await Scenario.start();
  });
  afterEach(() => scenario.reset());
  after(() => scenario?.close());

  for (const isNamed of [false, true]) {
    const that = isNamed ? ' that name their address' : '';
    test(`a host sends fewer than ${PORT_LIMIT} ARP frames in any second when it gets ten Services at once${that}`, async () => {
      const hosts = [scenario.host];
      await using capture = await ArpCapture.start(scenario.client);
      const lbd = await scenario.startLbd({ pool: POOL });
      await capture.probed(hosts, LAST_AHEAD, isNamed ? 3 : 1);
      // Probes for named addresses cannot wait. They add to the frames of the second before (docs/design/failover.md).
      if (isNamed) await sleep(1_000);
      const countedFromMs = Date.now() - 1_000;
      const wish = (index: number) =>
        isNamed ? { annotations: { 'lbd.io/addresses': `10.77.0.${230 + index}` } } : {};
      await Promise.all(NAMES.map((name, index) => scenario.api.createService({ name, ...wish(index) })));
      await lbd.waitForStatus(
        ({ addresses }) =>
          addresses.filter(({ announcements }) => announcements === 5).length === NAMES.length,
        { describe: 'five announcements of each VIP', timeoutMs: 120_000 },
      );
      const counted = () => capture.from(hosts).filter(({ atMs }) => atMs >= countedFromMs);
      await waitFor(() => counted().length >= LEAST_FRAMES, { describe: 'all frames in the capture' });
      const frames = counted();
      for (const first of frames) {
        const second = frames.filter(({ atMs }) => atMs >= first.atMs && atMs < first.atMs + 1_000);
        assert.ok(second.length < PORT_LIMIT, second.map(({ text }) => text).join('\n'));
      }
    });
  }
});
