import assert from 'node:assert/strict';
import { readFileSync } from 'node:fs';
import { test } from 'node:test';
import { loadAll } from 'js-yaml';
import {
  accessManifests,
  accessRules,
  DEFAULT_ACCESS,
  EGRESS_PERMISSIONS,
  nameOf,
  PERMISSIONS,
} from '../../../src/kube/permissions.ts';
import { LBD_RULES } from '../../support/apiserver/types.ts';

const RBAC = readFileSync(new URL('../../../packaging/kubernetes/rbac.yaml', import.meta.url), 'utf8');

test('rbac.yaml is the output of accessManifests()', () => {
  assert.deepEqual(loadAll(RBAC), accessManifests(DEFAULT_ACCESS));
});

test('rbac.yaml states the reason of each verb', () => {
  for (const { verb, reason } of PERMISSIONS) {
    assert.ok(RBAC.includes(`  # ${verb}: ${reason}\n`), `${verb}: ${reason}`);
  }
});

test('rbac-egress.yaml is what egress adds, with the reason of each verb', () => {
  const text = readFileSync(
    new URL('../../../packaging/kubernetes/rbac-egress.yaml', import.meta.url),
    'utf8',
  );
  assert.deepEqual(
    [...loadAll(RBAC), ...loadAll(text)],
    accessManifests({ ...DEFAULT_ACCESS, egress: true }),
  );
  for (const { verb, reason } of EGRESS_PERMISSIONS) assert.ok(text.includes(`  # ${verb}: ${reason}\n`));
});

test('LBD_RULES grant each required permission once, and no others', () => {
  const granted = LBD_RULES.flatMap(({ apiGroups, resources, verbs, resourceNames = [''], namespace = '' }) =>
    apiGroups.flatMap((group) =>
      resources.flatMap((resource) =>
        verbs.flatMap((verb) =>
          resourceNames.map((name) => `${verb} ${resource} ${group} ${namespace} ${name}`),
        ),
      ),
    ),
  );
  const wanted = [...PERMISSIONS, ...EGRESS_PERMISSIONS].map((permission) => {
    const { verb, resource, group, scope } = permission;
    const name = nameOf(permission, DEFAULT_ACCESS) ?? '';
    return `${verb} ${resource} ${group} ${scope === 'cluster' ? '' : 'kube-system'} ${name}`;
  });
  assert.deepEqual(granted.toSorted(), wanted.toSorted());
});

test('accessManifests() has a Role in each namespace when the Lease and the ConfigMap are in other ones', () => {
  const options = { namespace: 'lb', leaseNamespace: 'leases', configMap: 'config/all' };
  const roles = accessManifests(options).filter(({ kind }) => kind === 'Role');
  assert.deepEqual(
    roles.map(({ metadata, rules }) => [
      metadata.namespace,
      (rules as { resources: string[] }[]).map((rule) => rule.resources[0]),
    ]),
    [
      ['leases', ['leases', 'configmaps']],
      ['lb', ['serviceaccounts/token']],
      ['config', ['configmaps']],
    ],
  );
  const subjects = accessManifests(options).flatMap((manifest) => manifest['subjects'] ?? []);
  assert.deepEqual(
    new Set(subjects.map((subject) => (subject as { namespace: string }).namespace)),
    new Set(['lb']),
  );
  assert.equal(accessRules(options).length, accessRules(DEFAULT_ACCESS).length);
});
