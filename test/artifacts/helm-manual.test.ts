/** Renders each example of values in the manual. helm-config.test.ts checks that lbd accepts the resulting configuration. */

import assert from 'node:assert/strict';
import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import { describe, test } from 'node:test';
import { load } from 'js-yaml';
import { at, CHART, NO_HELM, ONE_POOL, render } from '../support/helm.ts';
import { blocksOf, PAGES, textOf } from '../unit/docs/pages.ts';

const VALUE_NAMES = Object.keys(load(readFileSync(join(CHART, 'values.yaml'), 'utf8')) as object);
/** Manifests and the values of other charts begin with other keys. */
const BEGINS_WITH_VALUE = new RegExp(`^(?:#.*\n)*(?:${VALUE_NAMES.join('|')}):`);

const EXAMPLES = PAGES.flatMap(({ path, text: page }) =>
  blocksOf(page)
    .filter(({ language, text }) => language === 'yaml' && BEGINS_WITH_VALUE.test(text))
    .map(({ line, text }) => ({ path, line, values: load(text) as { readonly config?: object } })),
);

describe("the manual's values", { skip: NO_HELM }, () => {
  for (const { path, line, values } of EXAMPLES)
    test(`Helm renders ${path}:${line}`, async () => {
      assert.notDeepEqual(await render({ ...values, config: { ...ONE_POOL, ...values.config } }), []);
    });

  for (const [page, value, key] of [
    ['docs/bgp.md', 'config.bgp.peer.0.password_secret.name', 'password'],
    ['docs/external-ipam.md', 'config.ipam.0.token_secret.name', 'token'],
  ] as const)
    test(`${page} creates the Secret that its values name`, () => {
      const name = at(EXAMPLES.find(({ path }) => path === page)?.values, value);
      const command = `kubectl -n kube-system create secret generic ${name} --from-literal=${key}=`;
      assert.ok(textOf(page).includes(command), command);
    });
});
