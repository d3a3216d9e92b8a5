import assert from 'node:assert/strict';
import { test } from 'node:test';
import { ANNOTATIONS, type Annotation, annotationValue } from '../../../src/lib/annotations.ts';
import { COMPAT_PROJECTS, HOST_NAME_ANNOTATIONS } from '../../../src/lib/compat.ts';
import { allocationOf, brief, pool, run, service } from './fixtures.ts';

/** Null: every value is valid. */
const INVALID_VALUES: Readonly<Record<keyof typeof ANNOTATIONS, string | null>> = {
  pool: ',',
  addresses: '192.0.2',
  multi: 'yes',
  sharingKey: null,
  spread: 'yes',
  egress: 'yes',
  nodeSelector: 'rack: 2',
  preferNodes: 'rack=1; rack: 2',
};

function allocateWith(annotations: Readonly<Record<string, string>>, status: readonly string[] = []) {
  const services = [service('web', { annotations, status })];
  const result = run([pool('lan', ['192.0.2.1-192.0.2.9'])], services, { compat: COMPAT_PROJECTS });
  const allocation = allocationOf(result, 'web');
  const refusal = 'unmet' in allocation ? allocation.unmet : undefined;
  const reason = allocation.kind === 'refused' ? allocation.reason : (refusal?.reason ?? '');
  return { outcome: brief(allocation), reason };
}

for (const key of Object.keys(ANNOTATIONS) as (keyof typeof ANNOTATIONS)[]) {
  const annotation: Annotation<unknown> = ANNOTATIONS[key];
  const value = INVALID_VALUES[key];

  test(`${annotation.name} is validated under each of its names`, () => {
    for (const name of [annotation.name, ...Object.values(annotation.aliases ?? {}).flat()]) {
      const annotations = { [name]: value ?? ',; any "text"' };
      const { outcome, reason } = allocateWith(annotations);
      const parsed = annotationValue({ annotations }, annotation, COMPAT_PROJECTS);
      if (value === null) {
        assert.deepEqual([outcome, parsed], ['assign 192.0.2.1', annotations[name]]);
        continue;
      }
      assert.equal(parsed, undefined);
      const expected =
        name === annotation.name || key === 'pool'
          ? 'refused annotation-misspelt'
          : 'assign 192.0.2.1 !annotation-ignored';
      assert.equal(outcome, key === 'addresses' ? 'refused address-invalid' : expected);
      assert.match(allocateWith(annotations, ['192.0.2.5']).outcome, /^settled 192\.0\.2\.5 !/);
      assert.ok(reason.startsWith(`${name}: expected `) && reason.includes(`, got "${value}"`), reason);
    }
  });

  test(`a misspelt ${annotation.name} blocks the allocation`, () => {
    const { outcome, reason } = allocateWith({ [`${annotation.name}x`]: 'true' });
    assert.equal(outcome, 'refused annotation-misspelt');
    assert.ok(reason.endsWith(`did you mean ${annotation.name}?`), reason);
  });
}

test('a misspelt name that is closer to another annotation gets the one with its first letter', () => {
  for (const name of ['lbd.io/adress', 'lbd.io/Adress', 'lbd.io/adresses', 'lbd.io/address']) {
    const { reason } = allocateWith({ [name]: '' });
    assert.ok(reason.endsWith('did you mean lbd.io/addresses?'), reason);
  }
});

test('one warning names all annotations that have no effect', () => {
  const annotations = {
    'lbd.io/multi': 'yes',
    'lbd.io/egress': 'yes',
    'lbd.io/node-selector': 'rack: 2',
    'lbd.io/weather': 'fine',
    'kube-vip.io/egress-source-ports': '80',
    'lbd.io/pool': 'lan,wan',
  };
  const { reason } = allocateWith(annotations, ['192.0.2.5']);
  for (const part of ['multi: ', 'egress: ', 'node-selector: ', 'weather', 'egress-source-ports', '"wan"'])
    assert.ok(reason.includes(part), `expected ${part} in ${reason}`);
});

test('booleans ignore case and surrounding spaces, and a blank value counts as absent', () => {
  for (const [text, expected] of [
    [' True ', true],
    ['FALSE', false],
    [' ', undefined],
  ] as const) {
    const annotations = { 'lbd.io/egress': text };
    assert.equal(annotationValue({ annotations }, ANNOTATIONS.egress), expected);
    assert.equal(allocateWith(annotations).outcome, 'assign 192.0.2.1');
  }
});

test('the host name annotations of external-dns cause no warning', () => {
  for (const name of HOST_NAME_ANNOTATIONS)
    assert.equal(allocateWith({ [name]: 'web.example.com' }).outcome, 'assign 192.0.2.1');
});
