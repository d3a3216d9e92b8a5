/** lbd's own code lists many objects: compressed, and in pages that grow. */

import assert from 'node:assert/strict';
import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { it } from 'node:test';
import { ApiClient, type ApiRequest } from '../../src/kube/io/api-client.ts';
import { Credentials } from '../../src/kube/io/credentials/credentials.ts';
import { now } from '../../src/kube/io/get-once.ts';
import { ReflectorDriver } from '../../src/kube/io/reflector-driver.ts';
import { serviceItem } from '../../src/kube/objects.ts';
import { SILENT_LOGGER as logger } from '../../src/lib/log/logger.ts';
import { waitFor } from '../support/wait.ts';
import { temporaryDirectory } from '../unit/cli/support/fake-daemon.ts';
import { contract, created, service, servicesPath } from './target.ts';

contract('large lists', (context) => {
  it('pages above 128 KiB are compressed, and the page size follows the decompressed size', async (t) => {
    const { admin, target, namespace } = context();
    const path = servicesPath(await namespace());
    const annotations = { padding: 'x'.repeat(50_000) };
    for (let index = 0; index < 36; index++)
      created(await admin.post(path, service(`s${index}`, {}, { annotations })));
    const kubeconfig = join(temporaryDirectory(t), 'kubeconfig');
    writeFileSync(kubeconfig, target.kubeconfigFor('admin'), { mode: 0o600 });
    const credentials = new Credentials({ path: kubeconfig, context: undefined, logger, now });
    const pages: string[] = [];
    class RecordingClient extends ApiClient {
      override request(request: ApiRequest): Promise<unknown> {
        const [, limit] = /limit=(\d+)/.exec(request.path) ?? [];
        return super.request({
          ...request,
          onResponse: ({ headers }) => pages.push(`${limit} ${headers['content-encoding'] ?? 'plain'}`),
        });
      }
    }
    const reflector = new ReflectorDriver({
      client: new RecordingClient(credentials, now),
      config: { resource: 'services', relistIfMissing: 'most', pageLimit: 2 },
      path,
      convert: serviceItem,
      cached: [],
      logger,
      random: Math.random,
      now,
      recovered: () => {},
      notify: () => {},
    });
    t.after(() => {
      reflector.stop();
      credentials.close();
    });
    reflector.start();
    await waitFor(() => reflector.synced, { describe: 'the list' });
    assert.equal(reflector.objects.size, 36);
    assert.deepEqual(pages.slice(0, 5), ['2 plain', '4 gzip', '8 gzip', '10 gzip', '10 gzip']);
  });
});
