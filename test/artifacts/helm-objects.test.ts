/** The objects that the real Helm renders from the chart. */

import assert from 'node:assert/strict';
import { execFileSync } from 'node:child_process';
import { cpSync, mkdirSync, readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { describe, test } from 'node:test';
import { load } from 'js-yaml';
import {
  configCheckRules,
  GUARD_CONFIG_MAP,
  INSTALLER_NAME,
  installerRules,
  uninstallRules,
} from '../../src/cli/installer/permissions.ts';
import { HOST_ROOT } from '../../src/cli/installer/pod-state.ts';
import { accessManifests, DEFAULT_ACCESS } from '../../src/kube/permissions.ts';
import {
  at,
  CHART,
  environmentOf,
  find,
  HOME,
  helm,
  NO_HELM,
  ONE_POOL,
  outputOf,
  type Rendered,
  render,
  sharedTextOf,
  template,
} from '../support/helm.ts';
import { ROOT } from '../unit/docs/pages.ts';

const SMALLEST = { config: ONE_POOL };
const MONITORED = {
  ...SMALLEST,
  prometheus: { podMonitor: { enabled: true }, rules: { enabled: true, labels: { release: 'a' } } },
};
const POD = 'spec.template.spec';
const CONTAINER = `${POD}.containers.0`;

function ofComponent(objects: readonly Rendered[], component: string): readonly Rendered[] {
  return objects.filter(({ metadata }) => metadata.labels['app.kubernetes.io/component'] === component);
}

/** The rules that are bound to the ServiceAccount, each with the namespace of its role. */
function rulesOf(objects: readonly Rendered[], namespace: string, name: string): ReadonlySet<unknown> {
  const bindings = objects.filter(
    (object) => at(object, 'subjects.0.name') === name && at(object, 'subjects.0.namespace') === namespace,
  );
  const roles = bindings.map((binding) => {
    const near = objects.filter(({ metadata }) => metadata.namespace === binding.metadata.namespace);
    return find(near, String(at(binding, 'roleRef.kind')), String(at(binding, 'roleRef.name')));
  });
  return new Set(
    roles.flatMap((role) =>
      (at(role, 'rules') as object[]).map((rule) => ({
        ...rule,
        ...(role.metadata.namespace && { namespace: role.metadata.namespace }),
      })),
    ),
  );
}

describe('the chart', { skip: NO_HELM }, () => {
  test('passes helm lint, and renders the same from the tree, its archive and every run', async () => {
    const { version } = load(readFileSync(join(CHART, 'Chart.yaml'), 'utf8')) as { version: string };
    const script = [join(ROOT, 'scripts/build-chart.ts'), '--version', version, '--output', HOME];
    const archive = execFileSync(process.execPath, script, { encoding: 'utf8', stdio: 'pipe' }).trim();
    const expected = outputOf(await template(MONITORED));
    for (const chart of [CHART, archive]) {
      outputOf(await helm(['lint', '--strict', '--kube-version', '1.34.0', chart], MONITORED));
      assert.equal(outputOf(await template(MONITORED, ['--is-upgrade'], chart)), expected);
    }
  });

  test('works as a subchart, with globals and a condition', async () => {
    const parent = join(HOME, 'parent');
    mkdirSync(parent);
    cpSync(CHART, join(parent, 'charts/lbd'), { recursive: true });
    const dependencies = [
      { name: 'lbd', version: '>0.0.0-0', alias: 'balancer', condition: 'balancer.enabled' },
    ];
    writeFileSync(
      join(parent, 'Chart.yaml'),
      JSON.stringify({ apiVersion: 'v2', name: 'parent', version: '1.0.0', dependencies }),
    );
    const objects = await render(
      { global: { site: 'a' }, balancer: { enabled: true, ...MONITORED } },
      [],
      parent,
    );
    assert.deepEqual(objects, await render(MONITORED));
    assert.deepEqual(await render({ balancer: { enabled: false } }, [], parent), []);
  });

  test('refuses a typo or a bad value outside of config', async () => {
    const refused: readonly (readonly [object, RegExp])[] = [
      [{ confg: {} }, /confg/],
      [{ image: null }, /got an empty key/],
      [{ image: { repo: 'a' } }, /repo/],
      [{ image: { tag: 1.1 } }, /string/],
      [{ image: { repository: 'registry.example:5000/lbd:1.0' } }, /without a tag/],
      [{ tolerations: [{ operater: 'Exists' }] }, /operater/],
      [{ affinity: { nodeAffinity: { required: {} } } }, /required/],
      [{ resources: { limits: { memroy: '1Gi' } } }, /memroy/],
      [{ nodeSelector: { edge: true } }, /string/],
      [{ maxUnavailable: 0 }, /maxUnavailable/],
      [{ apiServer: 'http://10.0.0.1:6443' }, /expected a URL/],
      [{ existingSecret: 'a/b/c' }, /expected the name of a Secret/],
      [{ uninstall: 'false' }, /boolean/],
      [{ prometheus: { podmonitor: {} } }, /podmonitor/],
      [
        { ...MONITORED, config: { ...ONE_POOL, metrics: { listen: '127.0.0.1:7472' } } },
        /Prometheus can reach/,
      ],
    ];
    for (const [values, message] of refused)
      assert.match((await template({ ...SMALLEST, ...values })).stderr, message);
  });

  test('renders the objects of "lbctl setup" and keeps them, with the egress role only for egress', async () => {
    for (const egress of [false, true]) {
      const own = ofComponent(
        await render({ config: { ...ONE_POOL, egress: { enabled: egress } } }, ['-n', 'other']),
        'host',
      );
      for (const { metadata } of own) assert.equal(metadata.annotations?.['helm.sh/resource-policy'], 'keep');
      const access = own
        .filter(({ kind }) => kind !== 'ConfigMap' && kind !== 'Secret')
        .map(({ metadata: { labels: _, annotations: __, ...metadata }, ...rest }) => ({ ...rest, metadata }));
      assert.deepEqual(new Set(access), new Set(accessManifests({ ...DEFAULT_ACCESS, egress })));
    }
  });

  test('gives its pods exactly their permissions, in any namespace', async () => {
    for (const [namespace, existingSecret, secret] of [
      ['kube-system', '', undefined],
      ['default', 'keys', { namespace: 'default', name: 'keys' }],
      ['123', 'no/1e3', { namespace: 'no', name: '1e3' }],
    ] as const) {
      const objects = await render({ ...SMALLEST, existingSecret }, ['-n', namespace]);
      assert.deepEqual(rulesOf(objects, namespace, INSTALLER_NAME), new Set(installerRules(secret)));
      assert.deepEqual(rulesOf(objects, namespace, 'lbd-config-check'), new Set(configCheckRules(namespace)));
      assert.deepEqual(rulesOf(objects, namespace, 'lbd-uninstall'), new Set(uninstallRules(namespace)));
      assert.equal(
        environmentOf(find(objects, 'DaemonSet'))['LBD_KEY_SECRET'],
        secret && `${secret.namespace}/${secret.name}`,
      );
    }
  });

  test('runs the installer with two capabilities, and with AppArmor set as the version of Kubernetes expects', async () => {
    for (const [version, hasField] of [
      ['1.29.9', false],
      ['1.30.0-eks-1', true],
      ['v1.34.1+k3s1', true],
    ] as const) {
      const daemonSet = find(await render(SMALLEST, ['--kube-version', version]), 'DaemonSet');
      assert.deepEqual(at(daemonSet, `${CONTAINER}.securityContext`), {
        runAsUser: 0,
        runAsGroup: 0,
        allowPrivilegeEscalation: false,
        readOnlyRootFilesystem: true,
        capabilities: { drop: ['ALL'], add: ['SYS_CHROOT', 'DAC_OVERRIDE'] },
        seccompProfile: { type: 'RuntimeDefault' },
        seLinuxOptions: { type: 'spc_t' },
        ...(hasField && { appArmorProfile: { type: 'Unconfined' } }),
      });
      assert.equal(
        JSON.stringify(daemonSet).includes('apparmor.security.beta.kubernetes.io/installer":"unconfined'),
        !hasField,
      );
      for (const path of [`${POD}.hostPID`, `${CONTAINER}.lifecycle`, `${CONTAINER}.livenessProbe`])
        assert.equal(at(daemonSet, path), undefined);
    }
  });

  test("lets the check of the configuration read kubelet's server, so that it needs no Service proxy", async () => {
    const deployment = find(await render(SMALLEST), 'Deployment');
    assert.equal(at(deployment, `${CONTAINER}.securityContext.runAsUser`), 0);
    assert.deepEqual(at(deployment, `${CONTAINER}.volumeMounts`), [
      { name: 'host', mountPath: HOST_ROOT, readOnly: true, mountPropagation: 'HostToContainer' },
    ]);
  });

  test("adds the platform to each of the user's terms, and tolerates all taints", async () => {
    const platform = [
      { key: 'kubernetes.io/os', operator: 'In', values: ['linux'] },
      { key: 'kubernetes.io/arch', operator: 'In', values: ['amd64', 'arm64'] },
    ];
    const edge = { key: 'edge', operator: 'Exists' };
    const matchFields = [{ key: 'metadata.name', operator: 'In', values: ['n1'] }];
    const required = (...nodeSelectorTerms: object[]) => ({
      nodeAffinity: { requiredDuringSchedulingIgnoredDuringExecution: { nodeSelectorTerms } },
    });
    const byDefault = find(await render(SMALLEST), 'DaemonSet');
    assert.deepEqual(at(byDefault, `${POD}.affinity`), required({ matchExpressions: platform }));
    assert.deepEqual(at(byDefault, `${POD}.tolerations`), [{ operator: 'Exists' }]);
    const objects = await render({
      ...SMALLEST,
      affinity: required({ matchExpressions: [edge] }, { matchFields }),
    });
    for (const kind of ['DaemonSet', 'Deployment', 'Job'])
      assert.deepEqual(
        at(
          find(objects, kind),
          `${POD}.affinity.nodeAffinity.requiredDuringSchedulingIgnoredDuringExecution.nodeSelectorTerms`,
        ),
        [{ matchExpressions: [edge, ...platform] }, { matchFields, matchExpressions: platform }],
      );
  });

  test('renders without the optional values', async () => {
    const optional = [
      'nodeSelector',
      'affinity',
      'tolerations',
      'resources',
      'priorityClassName',
      'imagePullSecrets',
      'apiServer',
      'existingSecret',
      'uninstall',
      'prometheus',
    ];
    const objects = await render({ ...SMALLEST, ...Object.fromEntries(optional.map((key) => [key, null])) });
    assert.equal(sharedTextOf(objects), sharedTextOf(await render(SMALLEST)));
    assert.deepEqual(
      await render({ ...SMALLEST, prometheus: { podMonitor: null, rules: null } }),
      await render(SMALLEST),
    );
  });

  test('omitHooks omits all hooks and nothing else, and keeps the explicit uninstall', async () => {
    assert.deepEqual(
      await render({ ...SMALLEST, omitHooks: true }),
      (await render(SMALLEST)).filter(({ metadata }) => metadata.annotations?.['helm.sh/hook'] === undefined),
    );
    assert.deepEqual(await render({ uninstall: true, omitHooks: true }), await render({ uninstall: true }));
  });

  test('uninstalls by a guarded hook, or by ordinary objects with uninstall: true', async () => {
    const hooks = ofComponent(await render(SMALLEST), 'uninstall');
    for (const { metadata } of hooks) {
      const expected = {
        'helm.sh/hook': metadata.name === GUARD_CONFIG_MAP ? 'post-delete' : 'pre-delete',
        'argocd.argoproj.io/hook': 'Skip',
      };
      assert.partialDeepStrictEqual(metadata.annotations, expected);
    }
    assert.ok(hooks.indexOf(find(hooks, 'ConfigMap', GUARD_CONFIG_MAP)) < hooks.indexOf(find(hooks, 'Job')));
    assert.equal(environmentOf(find(hooks, 'Job'))['JOB_NAME'], "metadata.labels['job-name']");

    const explicit = await render({ uninstall: true });
    assert.deepEqual(
      explicit.filter(({ metadata }) => metadata.annotations !== undefined || metadata.name === 'lbd'),
      [],
    );
    assert.deepEqual(environmentOf(find(explicit, 'Job')), { POD_NAMESPACE: 'metadata.namespace' });
    assert.equal(at(find(explicit, 'Job'), 'spec.ttlSecondsAfterFinished'), undefined);
    assert.deepEqual(at(find(explicit, 'DaemonSet'), `${CONTAINER}.args`), ['installer', 'remove']);
    assert.equal(at(find(explicit, 'DaemonSet'), 'spec.updateStrategy.rollingUpdate.maxUnavailable'), '100%');
  });
});
