import assert from 'node:assert/strict';
import { test } from 'node:test';
import { PortFilter } from '../../../../../src/daemon/features/service-ports-only/io/port-filter.ts';
import { SILENT_LOGGER } from '../../../../../src/lib/log/logger.ts';
import { instant } from '../../../../../src/lib/time.ts';
import { waitFor } from '../../../../support/wait.ts';

test('a refusal by the kernel is reported, and tried again without another plan', async (t) => {
  let refusal: string | undefined = 'ENOENT';
  const filter = new PortFilter({
    currentConfig: () => ({ servicePortsOnly: true }),
    services: () => new Map(),
    driver: { update: async () => refusal, remove: async () => {}, close: async () => {} },
    logger: SILENT_LOGGER,
    // Long ago, so that the next attempt is due at once.
    now: () => instant(-1e9),
  });
  t.after(() => filter.close());
  filter.start();
  filter.plan({ addresses: [] });
  await waitFor(() => filter.codedProblems().length > 0, { describe: 'the problem' });
  assert.match(filter.codedProblems()[0]?.text ?? '', /^service_ports_only is not in effect: .*ENOENT/);
  refusal = undefined;
  await waitFor(() => filter.codedProblems().length === 0, { describe: 'the end of the problem' });
});
