import assert from 'node:assert/strict';
import { test } from 'node:test';
import { lastOfEach, parseDocuments, resourcesIn } from '../../../../src/cli/import/read.ts';
import { ImportWarnings } from '../../../../src/cli/import/warnings.ts';

function namesIn(text: string): readonly string[] {
  const documents = parseDocuments(text);
  assert.ok(documents.ok, documents.ok ? '' : documents.error);
  return resourcesIn(documents.value, 'input', new ImportWarnings()).map(
    ({ type, name }) => `${type} ${name}`,
  );
}

test('parseDocuments() and resourcesIn() read the formats that kubectl prints and accepts', () => {
  const pool = (name: string) => ({
    apiVersion: 'metallb.io/v1beta1',
    kind: 'IPAddressPool',
    metadata: { name },
  });
  const [one, two] = [pool('one'), pool('two')];
  const both = ['metallb.io/IPAddressPool one', 'metallb.io/IPAddressPool two'];
  const withoutKind = [one, two].map(({ metadata }) => ({ metadata }));
  const cases: readonly (readonly [string, string])[] = [
    ['JSON documents one after the other', `${JSON.stringify(one)}\n${JSON.stringify(two)}\n`],
    ['JSON with tabs', [one, two].map((each) => JSON.stringify(each, undefined, '\t')).join('\n')],
    ['a list', JSON.stringify({ apiVersion: 'v1', kind: 'List', items: [one, two] })],
    ['a list of the API', JSON.stringify({ ...one, kind: 'IPAddressPoolList', items: withoutKind })],
    ['a list in a list', JSON.stringify({ kind: 'List', items: [one, { kind: 'List', items: [two] }] })],
    [
      'empty documents',
      `---\n---\n# a comment\n---\n${JSON.stringify(one)}\n---\n${JSON.stringify(two)}\n---\n`,
    ],
  ];
  for (const [what, text] of cases) assert.deepEqual(namesIn(text), both, what);
  assert.deepEqual(namesIn(''), []);
  assert.deepEqual(namesIn('base: &base {kind: Node}\n---\nkind: Node\nmetadata: &name {name: a}\n'), [
    'Node a',
  ]);
});

test('resourcesIn() reports documents that are not Kubernetes objects', () => {
  const leftovers = new ImportWarnings();
  const documents = [
    { 'address-pools': [] },
    'text',
    { kind: 'Node', metadata: { name: 'a' } },
    { kind: 'Node' },
  ];
  assert.equal(resourcesIn(documents, 'values.yaml', leftovers).length, 1);
  assert.deepEqual(
    leftovers.all().map(({ resource, field }) => `${resource}, ${field}`),
    ['values.yaml, document 1', 'values.yaml, document 2', 'values.yaml, document 4'],
  );
});

test('lastOfEach() takes the last of objects with the same type, namespace and name', () => {
  const object = (namespace: string, name: string, version: number) => ({
    ...{ type: 'ConfigMap', namespace, name, labels: {}, annotations: {} },
    body: version,
  });
  const objects = [object('a', 'x', 1), object('b', 'x', 2), object('a', 'x', 3), object('a', 'y', 4)];
  assert.deepEqual(
    lastOfEach(objects).map(({ body }) => body),
    [3, 2, 4],
  );
});

test('parseDocuments() refuses other texts with their line and a hint, and quotes nothing of them', () => {
  const pool = 'apiVersion: metallb.io/v1beta1\nkind: IPAddressPool\n';
  const doubled = Array.from(
    { length: 24 },
    (_, index) => `a${index + 1}: &a${index + 1} [*a${index}, *a${index}]`,
  );
  const nested = Array.from({ length: 9 }, (_, index) => {
    return `b${index + 1}: &b${index + 1} ${'['.repeat(50)}*b${index}${']'.repeat(50)}`;
  });
  const cases: readonly (readonly [string, RegExp])[] = [
    ['kind: x\nkind: secret\n', /^line 2, column 1: got a duplicate key$/],
    [`\`\`\`yaml\n${pool}\`\`\`\n`, /^line 1, .*; delete the lines with "```", which are not YAML$/],
    [`${pool}${pool}`, /^line 3, column 1: got a duplicate key; separate documents by a line "---"$/],
    ['spec:\n\taddresses: []\n', /^line 2, column 1: got a tab in the indentation/],
    ['apiVersion: v1\nkind:\u00a0ConfigMap\ndata: {}\n', /; line 2 has a no-break space/],
    ['metadata: {name: {{ .Release.Name }}}\n', /; is this a template\? Use the output of "helm template"$/],
    ['['.repeat(200), /^line 1, column 100: got lists or mappings more than 100 levels deep$/],
    [`a0: &a0 [1]\n${doubled.join('\n')}\n`, /^expected at most 2000000 values and 100 levels/],
    [`b0: &b0 1\n${nested.join('\n')}\n`, /^expected at most 2000000 values and 100 levels/],
    [`a: &a 1\nb: [${'*a,'.repeat(1_001)}]\n`, /got too many references such as "\*name"$/],
    ['a: b\u0007\n', /^line 1, column \d+: got a control character$/],
  ];
  for (const [text, message] of cases) {
    const parsed = parseDocuments(text);
    assert.match(parsed.ok ? 'taken' : parsed.error, message);
  }
});
