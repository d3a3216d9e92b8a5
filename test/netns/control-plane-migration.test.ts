import assert from 'node:assert/strict';
import { spawnSync } from 'node:child_process';
import { readFileSync } from 'node:fs';
import { describe, type TestContext, test } from 'node:test';
import type { StatusDocument } from '../../src/daemon/types.ts';
import { HttpLoad, longestSilence } from '../support/clients/http-requests.ts';
import { Cluster, SLOW_TIMERS } from '../support/cluster.ts';
import type { LabHost } from '../support/lab/lab-host.ts';
import type { LabProcess } from '../support/lab/lab-process.ts';
import { labTimeMs } from '../support/lab/lab-time.ts';
import { SKIP, shown } from '../support/scenario.ts';
import { ApiEndpoint } from '../support/stand-ins/api-endpoint.ts';
import { startKeepalived, vrrpConfig } from '../support/stand-ins/keepalived.ts';
import { sleep } from '../support/wait.ts';

const PAGE = readFileSync(new URL('../../docs/control-plane.md', import.meta.url), 'utf8');
const VIP = '10.77.0.100';
const TOML = `
[[address]]
name = "control-plane"
v4 = "${VIP}"
check = "https://:6443/readyz"
`;
const REQUESTS_PER_S = 20;
const LACKS_KEEPALIVED =
  spawnSync('keepalived', ['--version']).error === undefined ? false : 'needs keepalived';

/** What serves the address before lbd does. */
type Former = {
  readonly start: (hosts: readonly LabHost[]) => Promise<void>;
  /** Takes it off one host. */
  readonly remove: (host: LabHost) => Promise<void>;
};

function keepalived(): Former {
  const running = new Map<LabHost, LabProcess>();
  return {
    start: async (hosts) => {
      for (const [index, host] of hosts.entries()) {
        const conf = vrrpConfig(host, 100 - index, { address: VIP, advertS: 1 });
        running.set(host, await startKeepalived(host, conf));
      }
    },
    remove: async (host) => {
      await running.get(host)?.stop('SIGTERM');
    },
  };
}

/** It has ended, and the address stays where it put it. */
function kubeVip(): Former {
  const [, command = ''] = /`(ip address del 10\.0\.0\.100[^`]+)`/.exec(PAGE) ?? [];
  return {
    start: async ([first]) => {
      await first?.ipBatch([`address add ${VIP}/32 dev eth0 preferred_lft 0`]);
    },
    remove: async (host) => {
      if ((await shown(host, VIP)) === undefined) return;
      await host.run(command.replace('10.0.0.100', VIP).split(' '));
    },
  };
}

/** Changes over as docs/control-plane.md says, while a client goes on asking. */
describe('the address of a control plane comes to lbd with less than a second without an answer', {
  skip: SKIP,
}, () => {
  for (const [name, former, skip] of [
    ['keepalived', keepalived, LACKS_KEEPALIVED],
    ['kube-vip, which left it on a NIC', kubeVip, false],
  ] as const)
    for (const isSameHost of [true, false])
      test(`from ${name}, on ${isSameHost ? 'the same' : 'another'} host`, { skip }, (context) =>
        changeOver(context, former(), isSameHost),
      );
});

async function changeOver(context: TestContext, former: Former, isSameHost: boolean): Promise<void> {
  const cluster = await Cluster.start({ hosts: 3, toml: TOML, gossip: SLOW_TIMERS });
  context.after(() => cluster.close());
  for (const host of cluster.hosts) await ApiEndpoint.start(host);
  await former.start(cluster.hosts);
  const before = await cluster.ownerOf(VIP);
  const load = await HttpLoad.start(cluster.client, `https://${VIP}:6443/`, REQUESTS_PER_S);
  const fromMs = labTimeMs();
  const others = cluster.others(before);
  // The first host whose check passes is the one that will take the address.
  const [first, ...rest] = isSameHost ? [before, ...others] : [...others, before];
  assert.ok(first);
  const lbd = await cluster.startLbd(first, { kubeconfig: null });
  await lbd.waitForLog(isSameHost ? 'address.waiting' : 'address.conflict', { ip: VIP }, 20_000);
  for (const host of rest) await cluster.startLbd(host, { kubeconfig: null });
  await cluster.joined();
  await Promise.all(rest.map((host) => cluster.lbd(host).waitForLog('check.passes', {}, 20_000)));
  assert.deepEqual(await cluster.holders(VIP), [before]);
  for (const host of [...others, before]) await former.remove(host);
  const isHeld = ({ addresses }: StatusDocument) =>
    addresses.some(({ ip, state }) => ip === VIP && state === 'held');
  await lbd.waitForStatus(isHeld, { describe: `lbd on ${first.name} to have ${VIP}` });
  await sleep(500);
  const { ms: silentMs } = longestSilence(await load.stop(), fromMs, 1_000 / REQUESTS_PER_S);
  context.diagnostic(`no answer for ${Math.round(silentMs)} ms`);
  assert.ok(silentMs < 1_000, `${silentMs} ms without an answer`);
  assert.deepEqual(await cluster.holders(VIP), [first]);
}
