/** What the status ConfigMap relies on: an apply that RBAC limits to one name, and that a resourceVersion makes conditional. */

import assert from 'node:assert/strict';
import { it } from 'node:test';
import type { Client } from '../support/apiserver/client.ts';
import { at } from '../support/apiserver/json.ts';
import { contract, created, ok, refused, revisionOf } from './target.ts';

const pathOf = (namespace: string, name: string) => `/api/v1/namespaces/${namespace}/configmaps/${name}`;

function apply(client: Client, namespace: string, name: string, text: string, resourceVersion?: string) {
  const metadata = { name, namespace, ...(resourceVersion !== undefined && { resourceVersion }) };
  const body = { apiVersion: 'v1', kind: 'ConfigMap', metadata, data: { status: text } };
  return client.apply(pathOf(namespace, name), 'lbd', body, '&force=true');
}

contract('applying a ConfigMap', (context) => {
  const userWith = async (namespace: string, verbs: readonly string[]): Promise<Client> => {
    const rule = { apiGroups: [''], resources: ['configmaps'], verbs, resourceNames: ['mine'], namespace };
    await context().target.createUser(namespace, { rules: [rule] });
    return context().client(namespace);
  };

  it('resourceNames limit which ConfigMap an apply may create, and allow no POST', async () => {
    const namespace = await context().namespace();
    const user = await userWith(namespace, ['create', 'patch']);
    refused(await apply(user, namespace, 'another', 'a'), 403, 'Forbidden');
    const post = await user.post(`/api/v1/namespaces/${namespace}/configmaps`, {
      metadata: { name: 'mine' },
    });
    refused(post, 403, 'Forbidden');
    const renamed = { apiVersion: 'v1', kind: 'ConfigMap', metadata: { name: 'another' } };
    refused(await user.apply(pathOf(namespace, 'mine'), 'lbd', renamed), 400, 'BadRequest');
    created(await apply(user, namespace, 'mine', 'a'));
    ok(await apply(user, namespace, 'mine', 'b'));
  });

  it('an apply needs the verb create only if the ConfigMap does not exist', async () => {
    const namespace = await context().namespace();
    const user = await userWith(namespace, ['patch']);
    refused(await apply(user, namespace, 'mine', 'a'), 403, 'Forbidden');
    created(await apply(context().admin, namespace, 'mine', 'a'));
    ok(await apply(user, namespace, 'mine', 'b'));
  });

  it('an outdated resourceVersion fails even with force, but does not prevent the creation', async () => {
    const { admin } = context();
    const namespace = await context().namespace();
    const first = revisionOf(created(await apply(admin, namespace, 'mine', 'a', '1')));
    refused(await apply(admin, namespace, 'mine', 'b', '1'), 409, 'Conflict');
    const second = revisionOf(ok(await apply(admin, namespace, 'mine', 'b', first)));
    refused(await apply(admin, namespace, 'mine', 'c', first), 409, 'Conflict');
    ok(await admin.delete(pathOf(namespace, 'mine')));
    created(await apply(admin, namespace, 'mine', 'c', second));
  });

  it("a forced apply restores an edited entry, and keeps others' entries", async () => {
    const { admin } = context();
    const namespace = await context().namespace();
    created(await apply(admin, namespace, 'mine', 'a'));
    ok(await admin.patch(pathOf(namespace, 'mine'), { data: { status: 'edited', note: 'theirs' } }));
    assert.deepEqual(at(ok(await apply(admin, namespace, 'mine', 'a')), 'data'), {
      status: 'a',
      note: 'theirs',
    });
  });
});
