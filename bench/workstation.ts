import assert from 'node:assert/strict';
import { copyFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import type { ClusterVip } from '../src/daemon/status/cluster/types.ts';
import type { Ip } from '../src/lib/ip.ts';
import { scratchDirectory } from '../test/artifacts/support/built.ts';
import { NpmUser } from '../test/artifacts/support/npm-user.ts';
import { startApiServer } from '../test/support/apiserver/server.ts';
import { INSTALLED } from '../test/support/kubernetes-programs.ts';
import { EMPTY_STATE, statusConfigMap } from '../test/support/published-status.ts';
import { type Figures, median, sized } from './harness.ts';

/** Measures `kubectl lbd status` from the npm package, installed by an ordinary user, against the simulated API server. */

const SERVICES = sized(1_000, 2);
const ROUNDS = sized(15, 1);

export async function run(figures: Figures): Promise<void> {
  const scratch = scratchDirectory();
  const api = await startApiServer();
  try {
    const user = await NpmUser.create(scratch.path);
    await user.type('npm pack && npm install -g ./lbd-*.tgz', { cwd: user.clone });
    copyFileSync(join(INSTALLED, 'kubectl'), join(user.tools, 'kubectl'));
    api.load([statusConfigMap({ ...EMPTY_STATE, vips: Array.from({ length: SERVICES }, vipOf) })]);
    writeFileSync(join(user.home, 'kubeconfig'), api.kubeconfigFor('admin'));
    const command = `PATH="$HOME/bin:$PATH" KUBECONFIG=kubeconfig kubectl lbd status`;
    const times: number[] = [];
    for (let round = 0; round < ROUNDS; round++) {
      const startedMs = performance.now();
      assert.match(await user.type(command), new RegExp(`ok, ${SERVICES} VIPs`));
      times.push(performance.now() - startedMs);
    }
    figures.record({
      bench: 'workstation',
      case: `kubectl lbd status with ${SERVICES} Services, median of ${ROUNDS}`,
      value: median(times),
      unit: 'ms',
      target: { atMost: 1_000 },
      against: 'the simulated API server',
    });
  } finally {
    await api.close();
    scratch.remove();
  }
}

function vipOf(_: unknown, index: number): ClusterVip {
  const ip = `10.77.${64 + (index >> 8)}.${index & 255}` as Ip;
  return {
    ip,
    services: [`default/web-${index}`],
    mode: 'layer2',
    state: 'announced',
    owner: 'node1',
    standby: 'node2',
  };
}
