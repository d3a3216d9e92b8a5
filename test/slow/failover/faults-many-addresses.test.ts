import assert from 'node:assert/strict';
import { after, before, describe, test } from 'node:test';
import type { LabHost } from '../../support/lab/lab-host.ts';
import type { Lbd } from '../../support/lab/lab-lbd.ts';
import { SKIP } from '../../support/scenario.ts';
import { VirtualLab } from '../../support/virtual-lab.ts';
import { sleep, waitFor } from '../../support/wait.ts';

const SERVICES = 500;
const FLAPS = 1_000;
const FLAP_EVERY_MS = 10;
/** The rate limit of the log, with room for the lines about the NIC as a whole. */
const LOG_BURST_LINES = 10_000;
const LOG_LINES_PER_S = 2_000;
const TOML = `[[pool]]
name = "default"
addresses = ["10.77.8.0-10.77.15.255", "fd77::8000-fd77::ffff"]
`;

describe('a host with 1,000 addresses', { skip: SKIP }, () => {
  let lab: VirtualLab;
  let h1: LabHost;
  let lbd: Lbd;

  before(async () => {
    lab = await VirtualLab.start({
      hosts: { h1: {} },
      segments: { lan: { v4: '10.77.0.0/16', v6: 'fd77::/64' } },
    });
    h1 = lab.host('h1');
    lbd = await lab.startLbd(h1, TOML);
    const { api } = lab.lab;
    const spec = { ipFamilies: ['IPv4', 'IPv6'], ipFamilyPolicy: 'RequireDualStack' };
    const names = Array.from({ length: SERVICES }, (_, index) => `web-${index}`);
    for (let from = 0; from < names.length; from += 25)
      await Promise.all(names.slice(from, from + 25).map((name) => api.createService({ name, spec })));
    await allHeld();
  });
  after(() => lab?.close());

  async function allHeld(): Promise<void> {
    await waitFor(async () => (await ours(h1)) === 2 * SERVICES, {
      describe: 'all addresses on the NIC',
      everyMs: 200,
    });
    await lbd.waitForStatus(
      ({ addresses, problems }) =>
        addresses.filter(({ state }) => state === 'held').length === 2 * SERVICES &&
        problems.every(({ severity }) => severity !== 'error'),
      { describe: 'all addresses to be held, and no error', everyMs: 200 },
    );
  }

  test("has them all back after ip addr flush removed them and the host's own address", async () => {
    await h1.run(['ip', 'addr', 'flush', 'dev', 'eth0']);
    // Restore the host's own address, as a network manager does.
    await h1.linkUp();
    await allHeld();
  });

  test(`survives ${FLAPS} link flaps`, async () => {
    const lines = lbd.process.lines.length;
    const fromMs = performance.now();
    const ip = await h1.spawn(['ip', '-batch', '-']);
    for (let flap = 0; flap < FLAPS; flap++) {
      ip.write('link set eth0 down\nlink set eth0 up\n');
      await sleep(FLAP_EVERY_MS);
    }
    ip.endInput();
    await ip.exit;
    await h1.linkUp();
    await allHeld();
    const logged = lbd.process.lines.length - lines;
    const allowed = LOG_BURST_LINES + (LOG_LINES_PER_S * (performance.now() - fromMs)) / 1_000;
    assert.ok(logged < allowed, `${logged} log lines`);
  });
});

/** Addresses of the pool on the NIC. */
async function ours(host: LabHost): Promise<number> {
  const script =
    'ip -o addr show dev eth0 | grep -Ec " (10\\.77\\.(8|9|10|11|12|13|14|15)\\.[0-9]+ peer [0-9.]+/32|fd77::[89a-f][0-9a-f]{3}/128) "';
  const { stdout } = await host.run(['sh', '-c', script], { mayFail: true });
  return Number(stdout.trim());
}
