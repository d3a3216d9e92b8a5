import assert from 'node:assert/strict';
import { test } from 'node:test';
import type { WatchHandlers } from '../../../../src/kube/io/api-client.ts';
import { ReflectorDriver } from '../../../../src/kube/io/reflector-driver.ts';
import { namespaceItem } from '../../../../src/kube/objects.ts';
import { SILENT_LOGGER } from '../../../../src/lib/log/logger.ts';
import { SecretFilter } from '../../../../src/lib/text/secret-filter.ts';
import { bootTimeMs } from '../../../../src/sys/clock.ts';
import { waitFor } from '../../../support/wait.ts';
import { buildApiClient } from '../../builders/api-client.ts';

test("an error within a watch is reported without lbd's token", async (t) => {
  const token = 'ab12cd34ef56';
  const error = { type: 'ERROR', object: { code: 500, message: `the proxy got ${token} from lbd` } };
  const client = {
    filter: new SecretFilter([Buffer.from(token)]),
    request: async () => ({ metadata: { resourceVersion: '1' }, items: [] }),
    watch: async (_: unknown, handlers: WatchHandlers) => {
      handlers.opened();
      handlers.line(JSON.stringify(error));
    },
  };
  const shell = new ReflectorDriver({
    client: buildApiClient(client),
    config: { resource: 'namespaces', relistIfMissing: 'most' },
    path: '/api/v1/namespaces',
    query: '',
    convert: namespaceItem,
    cached: [],
    logger: SILENT_LOGGER,
    random: () => 0.5,
    now: bootTimeMs,
    recovered: () => {},
    notify: () => {},
  });
  t.after(() => shell.stop());
  shell.start();
  const said = await waitFor(() => shell.status().error, { describe: 'the error' });
  assert.match(said, /the proxy got \(removed\) from lbd/);
});
