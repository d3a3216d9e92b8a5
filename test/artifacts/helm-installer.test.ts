/** What the chart lets the installers and the Job do, and which changes replace the installers. */

import assert from 'node:assert/strict';
import { basename, dirname } from 'node:path';
import { describe, test } from 'node:test';
import { isDeepStrictEqual } from 'node:util';
import { GENERATED_SECRET } from '../../src/cli/installer/permissions.ts';
import { dropInText, secretEntriesOf } from '../../src/cli/installer/settings.ts';
import type { CONFIG_MAP_TABLES } from '../../src/config/config-map.ts';
import { SECRET_COPIES_DIRECTORY } from '../../src/config/defaults.ts';
import { parseConfigFiles } from '../../src/config/parse.ts';
import { RESTART_ONLY_TABLES } from '../../src/daemon/run/fixed-tables.ts';
import type { AccessRule } from '../../src/kube/permissions.ts';
import {
  at,
  environmentOf,
  find,
  NO_HELM,
  ONE_POOL,
  type Rendered,
  render,
  sharedTextOf,
} from '../support/helm.ts';

const PEER = { address: '10.0.0.1', password_secret: { name: 'tor' } };
const WITH_SECRETS = {
  pool: [{ ...ONE_POOL.pool[0], ipam: 'netbox' }],
  egress: { enabled: true },
  bgp: {
    asn: 64_512,
    peer: [PEER, { address: '10.0.0.2', password_secret: { namespace: '123', name: 'tor', key: 'MD_5' } }],
  },
  ipam: [
    {
      name: 'netbox',
      type: 'netbox',
      url: 'https://netbox.example',
      owner: 'edge',
      token_secret: { name: 'netbox' },
      ca_secret: { name: 'netbox' },
    },
  ],
};

/** Each permission of all roles, as `role verb resource namespace/name`. */
function permissionsOf(objects: readonly Rendered[]): readonly string[] {
  return objects
    .flatMap((role) =>
      ((at(role, 'rules') ?? []) as AccessRule[]).flatMap(({ verbs, resources, resourceNames = ['*'] }) =>
        verbs.flatMap((verb) =>
          resourceNames.map(
            (name) => `${role.metadata.name} ${verb} ${resources} ${role.metadata.namespace ?? '*'}/${name}`,
          ),
        ),
      ),
    )
    .sort();
}

async function podTemplateOf(config: object, values: object = {}): Promise<unknown> {
  return at(find(await render({ config, ...values }), 'DaemonSet'), 'spec.template');
}

describe("the chart's installers", { skip: NO_HELM }, () => {
  test('no account can create a Secret, or use any but the named ones', async () => {
    const permissions = permissionsOf(await render({ config: WITH_SECRETS }, ['-n', 'own']));
    assert.deepEqual(
      permissions.filter((each) => / create | secrets /.test(each)),
      [
        'lbd create configmaps kube-system/lbd-status',
        'lbd create events */*',
        'lbd create leases kube-system/lbd-allocator',
        'lbd create serviceaccounts/token kube-system/lbd',
        'lbd-installer create configmaps kube-system/lbd-installer',
        'lbd-installer create serviceaccounts/token kube-system/lbd',
        'lbd-installer get secrets 123/tor',
        'lbd-installer get secrets kube-system/lbd-generated-key',
        'lbd-installer get secrets own/netbox',
        'lbd-installer get secrets own/tor',
        'lbd-installer patch secrets kube-system/lbd-generated-key',
        'lbd-uninstall delete secrets kube-system/lbd-generated-key',
      ],
    );
  });

  test('the Secret for the key is Opaque and has no data, and is read-only with existingSecret', async () => {
    const { metadata: _, ...secret } = find(await render({ config: ONE_POOL }), 'Secret', GENERATED_SECRET);
    assert.deepEqual(secret, { apiVersion: 'v1', kind: 'Secret', type: 'Opaque' });
    const objects = await render({ config: ONE_POOL, existingSecret: 'keys' });
    assert.ok(permissionsOf(objects).every((each) => !each.includes('patch secrets')));
    assert.equal(environmentOf(find(objects, 'Job'))['LBD_KEY_SECRET'], 'kube-system/keys');
  });

  test('lbd reads each entry of a Secret from the file to which the installer copies it', async () => {
    const objects = await render({ config: WITH_SECRETS }, ['-n', 'own']);
    const env = { ...environmentOf(find(objects, 'DaemonSet')), NODE_NAME: 'node1' };
    const files = [
      { file: 'shared', text: sharedTextOf(objects), isConfigMap: true as const },
      { file: 'drop-in', text: dropInText(env) },
    ];
    const parsed = parseConfigFiles(files, { hostName: 'node1' });
    assert.ok(parsed.ok, JSON.stringify(parsed));
    const { bgp, externalIpams = [] } = parsed.value.config;
    const paths = [
      ...(bgp?.peers ?? []).map(({ passwordFile }) => passwordFile),
      externalIpams[0]?.tokenFile,
      externalIpams[0]?.caFile,
    ];
    assert.ok(paths.every((path = '') => dirname(path) === SECRET_COPIES_DIRECTORY));
    assert.deepEqual(
      paths.map((path = '') => secretEntriesOf(env).get(basename(path))),
      [
        { namespace: 'own', name: 'tor', key: 'password' },
        { namespace: '123', name: 'tor', key: 'MD_5' },
        { namespace: 'own', name: 'netbox', key: 'token' },
        { namespace: 'own', name: 'netbox', key: 'ca.crt' },
      ],
    );
  });

  test('NetBox without a token is refused with the name of the value', async () => {
    const ipam = [{ ...WITH_SECRETS.ipam[0], token_secret: undefined }];
    await assert.rejects(
      render({ config: { ...ONE_POOL, ipam } }),
      /config\.ipam\[0\]\.token_secret: expected/,
    );
  });

  test('a table of the ConfigMap replaces the pods only if it needs a restart or another Secret', async () => {
    const config = { ...ONE_POOL, bgp: { asn: 64_512, peer: [PEER] } };
    const changes: Record<(typeof CONFIG_MAP_TABLES)[number], unknown> = {
      pool: [{ addresses: ['10.0.1.0/28'] }],
      address: [{ name: 'api', v4: '10.0.0.10' }],
      local: { lifetime: '1m' },
      virtual: { interface: 'vips' },
      egress: { enabled: true },
      bgp: { asn: 64_513, peer: [{ ...PEER, address: '10.0.0.2' }, PEER] },
    };
    const before = await podTemplateOf(config);
    for (const [table, value] of Object.entries(changes)) {
      const isReplaced = !isDeepStrictEqual(await podTemplateOf({ ...config, [table]: value }), before);
      assert.equal(
        isReplaced,
        RESTART_ONLY_TABLES.some((name) => name === table),
        table,
      );
    }
    assert.notDeepEqual(await podTemplateOf({ ...config, bgp: WITH_SECRETS.bgp }), before);
    assert.deepEqual(await podTemplateOf(config, { clearVipsOnUninstall: true }), before);
  });

  test('each change of the configuration, and no other value, starts a new check', async () => {
    const checkOf = async (values: object) =>
      at(find(await render({ config: ONE_POOL, ...values }), 'Deployment'), 'spec.template');
    const before = await checkOf({});
    for (const change of [{ local: { lifetime: '1m' } }, { log: { level: 'debug' } }])
      assert.notDeepEqual(await checkOf({ config: { ...ONE_POOL, ...change } }), before);
    assert.deepEqual(await checkOf({ maxUnavailable: 2 }), before);
    // "kubectl drain" refuses to evict a pod with an emptyDir.
    assert.equal(at(before, 'spec.volumes'), undefined);
  });

  test('the installers write the workarounds unless omitWorkarounds is set', async () => {
    for (const omitWorkarounds of [undefined, true]) {
      const daemonSet = find(await render({ config: ONE_POOL, omitWorkarounds }), 'DaemonSet');
      assert.equal(environmentOf(daemonSet)['LBD_OMIT_WORKAROUNDS'], omitWorkarounds && 'true');
    }
  });

  test('the Job prefers a control plane node, and clears the VIPs only when asked', async () => {
    for (const clearVipsOnUninstall of [undefined, true]) {
      const job = find(await render({ config: ONE_POOL, clearVipsOnUninstall }), 'Job');
      assert.equal(environmentOf(job)['LBD_CLEAR_VIPS'], clearVipsOnUninstall && 'true');
      const preferred = at(
        job,
        'spec.template.spec.affinity.nodeAffinity.preferredDuringSchedulingIgnoredDuringExecution',
      );
      assert.equal(
        at(preferred, '0.preference.matchExpressions.0.key'),
        'node-role.kubernetes.io/control-plane',
      );
    }
  });
});
