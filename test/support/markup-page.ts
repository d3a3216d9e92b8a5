import { problem } from '../../src/daemon/messages/problems/problem.ts';
import { MetricsServer } from '../../src/daemon/run/metrics/metrics-server.ts';
import { StatusPage } from '../../src/daemon/run/status-page/status-page.ts';
import { MAX_POOL_ROWS } from '../../src/daemon/status/page-document.ts';
import type { Ip } from '../../src/lib/ip.ts';
import { SILENT_LOGGER } from '../../src/lib/log/logger.ts';
import { electionStatus, member, owner } from '../unit/cli/support/election-status.ts';
import { ip, statusDocument } from '../unit/cli/support/status-document.ts';
import { held } from '../unit/daemon/support/metric-sources.ts';
import { poolStatus } from '../unit/daemon/support/pool-status.ts';

/**
 * `markup-page.ts PORT MARKUP`: serves a status page on 127.0.0.1 in which every text is MARKUP, also texts that lbd normally
 * checks, such as names of Services. If MARKUP is empty, there is no problem.
 */

const LONGEST_RANGE = '2001:db8:aaaa:bbbb:cccc:dddd:eeee:1000-2001:db8:aaaa:bbbb:cccc:dddd:eeee:ffff';

const [port = '', markup = ''] = process.argv.slice(2);
const address = ip('192.0.2.10');
const routed = ip('203.0.113.1');
const problems = [
  { severity: 'error' as const, text: `${markup}problem`, code: 'x', remedy: `${markup}remedy` },
  ...['192.0.2.10', '192.0.2.11'].map((each) =>
    problem('address-unowned', { address: each, reason: `${markup}cause` }),
  ),
];
const status = statusDocument({
  host: { name: `${markup}host`, nodeName: 'node', uptimeMs: 1_000 },
  problems: markup === '' ? [] : problems,
  services: [
    { name: `${markup}service`, addresses: [address], state: 'allocated', reason: `${markup}reason` },
    { name: 'a/routed', addresses: [routed], state: 'allocated', reason: 'no router' },
  ],
  addresses: [{ ...held(routed, 0), kind: 'virtual' }],
  election: electionStatus({
    members: [member(`${markup}member`, { version: `${markup}version`, drift: `${markup}drift` })],
    owners: [owner(address, { owner: `${markup}owner`, heir: `${markup}heir` })],
  }),
  pools: [
    poolStatus(`${markup}pool`, [`${markup}range`], { used: 5, free: '0', reserved: 2, taken: 1 }),
    poolStatus('prefix', ['::1:0/112']),
    ...Array.from({ length: MAX_POOL_ROWS }, (_, index) =>
      poolStatus(
        `pool-${index}`,
        Array.from({ length: 7 }, () => LONGEST_RANGE),
        { family: 'v6', mode: 'mixed', free: String(2n ** 96n) },
      ),
    ),
  ],
  bgp: {
    peers: [
      {
        name: `${markup}peer`,
        address: undefined,
        asn: undefined,
        state: 'idle',
        sinceMs: undefined,
        sessions: 0,
        advertised: { v4: 0, v6: 0 },
        reason: `${markup}refusal`,
      },
    ],
  },
});
const events = { latest: () => [{ id: 1, agoMs: 0, severity: 'error' as const, text: `${markup}event` }] };
const { paths } = new StatusPage({
  status: async () => ({ document: status, atMs: performance.now() }),
  events,
  names: [],
});
await new MetricsServer({ ip: '127.0.0.1' as Ip, port: Number(port), paths, logger: SILENT_LOGGER }).listen();
process.stdout.write('listening\n');
