/** The values of the released chart still work. */

import assert from 'node:assert/strict';
import { cpSync, readFileSync } from 'node:fs';
import { join } from 'node:path';
import { describe, test } from 'node:test';
import { CHART_DIRECTORY } from '../../scripts/helm/generated-files.ts';
import type { Schema } from '../../scripts/helm/json-schema.ts';
import { CHART, HOME, NO_HELM, ONE_POOL, render, sharedTextOf } from '../support/helm.ts';
import { NO_RELEASED, releasedTree } from '../support/released.ts';

const EVERY_VALUE = {
  config: {
    // The hosts' own files may define this IPAM.
    pool: [{ ...ONE_POOL.pool[0], ipam: 'netbox' }],
    bgp: { asn: 64_512, peer: [{ address: '10.0.0.1', asn: 64_513 }] },
    egress: { enabled: true },
    metrics: { listen: '0.0.0.0:9100' },
  },
  image: { repository: 'localhost/lbd', tag: `1@sha256:${'a'.repeat(64)}`, pullPolicy: 'Always' },
  imagePullSecrets: [{ name: 'registry' }],
  commonLabels: { team: 'network' },
  commonAnnotations: { owner: 'network' },
  podLabels: { tier: 'edge' },
  podAnnotations: { note: 'installer' },
  nodeSelector: { edge: 'true' },
  affinity: { nodeAffinity: {} },
  tolerations: [{ key: 'edge', operator: 'Exists' }],
  priorityClassName: '',
  resources: { limits: { cpu: 1, memory: '1Gi' } },
  maxUnavailable: '50%',
  apiServer: 'https://[2001:db8::1]:6443',
  existingSecret: 'other/keys',
  uninstall: false,
  omitHooks: false,
  clearVipsOnUninstall: true,
  prometheus: {
    podMonitor: { enabled: true, labels: { 'app.kubernetes.io/name': 'other' } },
    rules: { enabled: true, labels: { release: 'a' } },
  },
  grafana: { dashboard: { enabled: true, namespace: 'monitoring' } },
  global: { imageRegistry: 'registry.example', other: [1] },
  enabled: true,
};

/** Keywords that restrict nothing, or only the format of a string. test/unit/helm compares the formats with lbd's own. */
const IGNORED = ['description', 'default', 'pattern', 'allOf', 'propertyNames', 'patternProperties'];

/** The constraints of each value, by its path. */
function constraintsOf(
  { properties = {}, items, additionalProperties, ...own }: Schema,
  path = '',
): readonly (readonly [string, Schema])[] {
  const children = Object.entries({ ...properties, '[]': items, '*': additionalProperties });
  return [
    [path, Object.fromEntries(Object.entries(own).filter(([keyword]) => !IGNORED.includes(keyword)))],
    ...children.flatMap(([key, inner]) => (inner ? constraintsOf(inner, `${path}/${key}`) : [])),
  ];
}

function schemaOf(chart: string): Schema {
  return JSON.parse(readFileSync(join(chart, 'values.schema.json'), 'utf8'));
}

describe('the values of the released chart', { skip: NO_HELM || NO_RELEASED }, () => {
  const released = () => join(releasedTree(), CHART_DIRECTORY);

  test('all exist, with the same types and limits, and no further key is required', () => {
    const present = new Map(constraintsOf(schemaOf(CHART)));
    for (const [path, { required: before, ...limits }] of constraintsOf(schemaOf(released()))) {
      const { required, ...presentLimits } = present.get(path) ?? assert.fail(path);
      const choices = presentLimits['enum'];
      // A switch may gain a further value.
      if (limits['type'] === 'boolean' && Array.isArray(choices))
        assert.ok(choices.includes(true) && choices.includes(false), path);
      else assert.deepEqual(presentLimits, limits, path);
      assert.ok(new Set(required as string[]).isSubsetOf(new Set(before as string[])), path);
    }
  });

  test('give the hosts the same configuration', async () => {
    assert.deepEqual(Object.keys(EVERY_VALUE), Object.keys(schemaOf(released()).properties ?? {}));
    assert.equal(
      sharedTextOf(await render(EVERY_VALUE)),
      sharedTextOf(await render(EVERY_VALUE, [], released())),
    );
  });

  test('render the same with the released defaults, which "helm upgrade --reuse-values" keeps', async () => {
    const reused = join(HOME, 'reused');
    cpSync(CHART, reused, { recursive: true });
    cpSync(join(released(), 'values.yaml'), join(reused, 'values.yaml'));
    for (const values of [
      { config: ONE_POOL },
      { config: ONE_POOL, grafana: { dashboard: { enabled: true } } },
      EVERY_VALUE,
      { ...EVERY_VALUE, uninstall: true },
    ])
      assert.deepEqual(await render(values, [], reused), await render(values));
  });
});
