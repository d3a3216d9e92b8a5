import assert from 'node:assert/strict';
import { afterEach, beforeEach, test } from 'node:test';
import { ApiClient, type ApiRequest } from '../../../../src/kube/io/api-client.ts';
import { Credentials } from '../../../../src/kube/io/credentials/credentials.ts';
import { writeStatusConfigMap } from '../../../../src/kube/io/status-config-map.ts';
import { SILENT_LOGGER } from '../../../../src/lib/log/logger.ts';
import { at } from '../../../support/apiserver/json.ts';
import { LBD_RULES } from '../../../support/apiserver/types.ts';
import { Harness, now } from '../harness.ts';

const PATH = '/api/v1/namespaces/kube-system/configmaps/lbd-status';

let harness: Harness;
let client: ApiClient;
beforeEach(async () => {
  harness = await Harness.start();
  const credentials = new Credentials({
    path: harness.kubeconfig(),
    context: undefined,
    logger: SILENT_LOGGER,
    now,
  });
  harness.closeWith(async () => credentials.close());
  client = new ApiClient(credentials, now);
});
afterEach(() => harness.close());

async function write(status: string, through: Pick<ApiClient, 'request'> = client, isAllocator = true) {
  return (await writeStatusConfigMap(through, 'kube-system', { status }, () => isAllocator)).kind;
}

const stored = async () => at(await harness.admin('GET', PATH), 'data', 'status');

test('a write creates the ConfigMap, and replaces an edited entry', async () => {
  assert.equal(await write('first'), 'written');
  await harness.admin('PATCH', PATH, { data: { status: 'edited' } });
  assert.deepEqual([await write('second'), await stored()], ['written', 'second']);
});

test("a former allocator's delayed write does not replace the next one's", async () => {
  // In the first round, the ConfigMap does not exist yet.
  for (const newer of ['created', 'updated']) {
    const request = async (delayed: ApiRequest) => {
      if (delayed.verb === 'patch') await write(newer);
      return client.request(delayed);
    };
    assert.deepEqual([await write('older', { request }), await stored()], ['stale', newer]);
  }
  assert.deepEqual([await write('deposed', client, false), await stored()], ['stale', 'updated']);
});

test('only a denial by RBAC counts as forbidden', async () => {
  harness.api.faults.fail(403, { verbs: ['patch'], times: 1 }, 'Forbidden', 'exceeded quota');
  assert.equal(await write('text'), 'failed');
  await harness.api.createUser('lbd', {
    rules: LBD_RULES.filter(({ resources }) => !resources.includes('configmaps')),
  });
  assert.equal(await write('text'), 'forbidden');
});
