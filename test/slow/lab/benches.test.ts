import assert from 'node:assert/strict';
import { execFile } from 'node:child_process';
import { join } from 'node:path';
import { describe, test } from 'node:test';
import { promisify } from 'node:util';
import { BENCHES } from '../../../bench/benches.ts';
import { missingPrograms } from '../../support/kubernetes-programs.ts';
import { NO_RELEASED } from '../../support/released.ts';
import { SKIP } from '../../support/scenario.ts';

const ROOT = join(import.meta.dirname, '../../..');
const NAMES = Object.keys(BENCHES);
const SKIPS: Readonly<Record<string, string | false>> = {
  released: NO_RELEASED,
  cost: NO_RELEASED || missingPrograms('kube-apiserver', 'etcd'),
};

/** One round with the smallest numbers shows that a benchmark still runs. It judges no times. */
describe('one round', { skip: SKIP }, () => {
  for (const bench of NAMES) {
    // `network` runs `network-policy` as well.
    if (NAMES.some((other) => bench.startsWith(`${other}-`))) continue;
    // A real cluster needs the machine for itself. test/cluster/dead-nodes.test.ts runs the same setup.
    if (bench === 'real-cluster' || bench === 'patch-day') continue;
    test(`the benchmark "${bench}" runs`, { skip: SKIPS[bench] ?? false }, async () => {
      const env = { ...process.env, LBD_BENCH: 'trial' };
      const argv = [join(ROOT, 'bench/run.ts'), bench];
      const { stdout } = await promisify(execFile)(process.execPath, argv, { cwd: ROOT, env });
      assert.match(stdout, /^BENCH /m);
    });
  }
});
