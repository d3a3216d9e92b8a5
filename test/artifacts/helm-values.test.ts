/** The chart's values for the image and for metadata, and its messages for invalid values. */

import assert from 'node:assert/strict';
import { describe, test } from 'node:test';
import { at, CHART, find, helm, NO_HELM, ONE_POOL, render, template } from '../support/helm.ts';

const DIGEST = `sha256:${'a'.repeat(64)}`;
const WORKLOADS = ['DaemonSet', 'Deployment', 'Job'];
const PASSWORD = 'Do-Not-Print';

describe("the chart's image", { skip: NO_HELM }, () => {
  const CASES: readonly (readonly [image: object, registry: unknown, name: string, policy: string])[] = [
    [{}, undefined, 'localhost/lbd:1', 'Never'],
    [{ pullPolicy: 'Always' }, '', 'localhost/lbd:1', 'Never'],
    [{ repository: 'LocalHost/a/b' }, null, 'LocalHost/a/b:1', 'Never'],
    [{ repository: 'a.example/lbd' }, 'localhost', 'localhost/lbd:1', 'Never'],
    [{ repository: 'localhost:32000/lbd', pullPolicy: 'Always' }, '', 'localhost:32000/lbd:1', 'Always'],
    [{}, 'b.example/', 'b.example/lbd:1', 'IfNotPresent'],
    [{}, { url: 'b.example' }, 'localhost/lbd:1', 'Never'],
    [{ repository: 'a:5000/team/lbd' }, 'b.example/cache', 'b.example/cache/team/lbd:1', 'IfNotPresent'],
    [{ repository: 'team/lbd' }, 'b.example', 'b.example/team/lbd:1', 'IfNotPresent'],
    [{ repository: 'b.example/cache/lbd' }, 'b.example/cache', 'b.example/cache/lbd:1', 'IfNotPresent'],
    [{ digest: DIGEST }, 'b.example', `b.example/lbd:1@${DIGEST}`, 'IfNotPresent'],
    [{ digest: DIGEST, tag: `2@sha256:${'b'.repeat(64)}` }, '', `localhost/lbd:2@${DIGEST}`, 'Never'],
  ];
  for (const [image, imageRegistry, name, imagePullPolicy] of CASES) {
    test(`is ${name} (${imagePullPolicy}) with ${JSON.stringify({ ...image, imageRegistry })}`, async () => {
      const objects = await render({
        config: ONE_POOL,
        image: { tag: '1', ...image },
        global: { imageRegistry },
      });
      for (const kind of WORKLOADS)
        assert.partialDeepStrictEqual(at(find(objects, kind), 'spec.template.spec.containers.0'), {
          image: name,
          imagePullPolicy,
        });
    });
  }
});

test("labels and annotations reach every object unchanged, and do not replace the chart's", {
  skip: NO_HELM,
}, async () => {
  const texts = { a: '{{ .Release.Name }} <no value>', no: 'true', z: ' "é": #\n---\nb\n\n' };
  const extra = {
    commonLabels: { team: '1e3', tier: 'a', 'app.kubernetes.io/managed-by': 'other' },
    commonAnnotations: { ...texts, 'argocd.argoproj.io/sync-options': 'Prune=true' },
    podLabels: { tier: '', '123': 'null' },
    podAnnotations: texts,
  };
  const on = { enabled: true };
  const values = { config: ONE_POOL, prometheus: { podMonitor: on, rules: on }, grafana: { dashboard: on } };
  const [before, after] = [await render(values), await render({ ...values, ...extra })];
  for (const [index, { metadata }] of before.entries()) {
    assert.deepEqual(after[index]?.metadata.labels, { ...extra.commonLabels, ...metadata.labels });
    assert.deepEqual(after[index]?.metadata.annotations, {
      ...extra.commonAnnotations,
      ...metadata.annotations,
    });
  }
  for (const kind of WORKLOADS) {
    const own = at(find(before, kind), 'spec.template.metadata') as Record<string, object>;
    assert.deepEqual(at(find(after, kind), 'spec.template.metadata'), {
      labels: { ...extra.commonLabels, ...extra.podLabels, ...own['labels'] },
      annotations: { ...texts, ...own['annotations'] },
    });
    assert.deepEqual(at(find(after, kind), 'spec.selector'), at(find(before, kind), 'spec.selector'));
  }
});

describe('an invalid value', { skip: NO_HELM }, () => {
  const pool = (keys: object) => ({ config: { pool: [{ ...ONE_POOL.pool[0], ...keys }] } });
  const peer = (keys: object) => ({ config: { bgp: { asn: 1, peer: [keys] } } });
  const ipam = (keys: object) => ({
    config: { ipam: [{ name: 'a', type: 'http', url: 'https://a.example', owner: 'a', ...keys }] },
  });
  const SHORT_RANGE = pool({ addresses: ['10.0.0.200-220'] });

  const CASES: readonly (readonly [values: object, message: string])[] = [
    [
      SHORT_RANGE,
      'config.pool[0].addresses[0]: expected a range of two full addresses, got "10.0.0.200-220"; did you mean "10.0.0.200-10.0.0.220"?',
    ],
    [pool({ subnets: ['10.0.0.200-220'] }), 'got "10.0.0.200-220"\n'],
    [pool({ node_selector: 'app: web' }), 'node_selector: expected'],
    [pool({ reserve: { 'a/b': ['c'] } }), 'reserve.a/b[0]: expected'],
    [{ config: { virtual: { interface: 'all' } } }, 'virtual.interface: expected'],
    [{ uninstall: true, apiServer: 'a' }, 'apiServer: expected a URL'],
    [{ pools: [] }, 'did you mean config.pool?'],
    [{ peers: [] }, 'did you mean config.bgp.peer?'],
    [{ config: { pools: [] } }, 'config.pools: unknown key; did you mean config.pool?'],
    [{ config: { bgp: { asn: 1, peers: [] } } }, 'did you mean "peer"?'],
    [pool({ autoAssign: false }), 'did you mean "auto_assign"?'],
    [peer({ myASN: 1 }), 'set "asn" in config.bgp,'],
    [peer({ password: PASSWORD }), 'set password_secret'],
    [peer({ passwordSecret: { name: 'a' } }), 'set password_secret'],
    [peer({ password_file: '/a' }), 'set password_secret'],
    [peer({ password_secret: PASSWORD }), 'object'],
    [peer({ password_secret: {} }), 'name'],
    [peer({ password_secret: { name: PASSWORD } }), 'expected the name of a Secret'],
    [peer({ password_secret: { name: 'a', key: '..' } }), 'expected the key of an entry'],
    [peer({ password_secret: { name: 'a', namespace: 'a.b' } }), 'expected the name of a namespace'],
    [ipam({ token: PASSWORD }), 'set token_secret'],
    [ipam({ token_file: '/a' }), 'set token_secret'],
    [ipam({ ca_file: '/a' }), 'set ca_secret'],
    [ipam({ url: `https://a:${PASSWORD}@a.example` }), 'expected a URL'],
    [{ image: { digest: 'abc' } }, '64 hexadecimal digits'],
    [{ podLabels: { 'app.kubernetes.io/name': 'a' } }, 'does not reserve'],
    [{ commonLabels: { 'job-name': 'a' } }, 'does not reserve'],
    [{ commonAnnotations: { 'helm.sh/hook': 'pre-install' } }, 'does not reserve'],
    [{ commonAnnotations: { 'helm.sh/resource-policy': 'keep' } }, 'does not reserve'],
    [{ podAnnotations: { 'checksum/config': 'a' } }, 'does not reserve'],
    [{ prometheus: { podMonitor: { interval: '30' } } }, 'expected a duration'],
    [{ prometheus: { rules: { disabled: { LbdPoolFul: true } } } }, 'LbdPoolFul'],
  ];
  for (const [values, message] of CASES) {
    test(`gets a short message: ${JSON.stringify(values)}`, async () => {
      const { ok, stderr } = await template(values);
      assert.equal(ok, false);
      assert.ok(stderr.includes(message) && stderr.length < 350, stderr);
      assert.ok(!stderr.includes(PASSWORD), stderr);
    });
  }

  test('fails helm lint', async () => {
    const { ok, stdout, stderr } = await helm(
      ['lint', '--kube-version', '1.34.0', CHART],
      pool({ autoAssign: false }),
    );
    assert.equal(ok, false);
    assert.match(stdout + stderr, /auto_assign/);
  });
});
