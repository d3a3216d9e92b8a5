/** The schema of the chart's values. Every map has a closed set of keys, so that a typo anywhere is an error. */

import { configValuesSchema } from './config-schema.ts';
import { listOf, numbersFrom, type Schema, strict, text } from './json-schema.ts';
import { DNS_LABEL, LABEL_KEY, LABEL_VALUE } from './string-formats.ts';

const STRING = { type: 'string' };
const BOOLEAN = { type: 'boolean' };
const NAME = '[a-z0-9](?:[-.a-z0-9]*[a-z0-9])?';

const LABELS: Schema = {
  type: 'object',
  propertyNames: text('expected the key of a label', LABEL_KEY),
  additionalProperties: text('expected the value of a label', LABEL_VALUE),
};

/** The selectors of the DaemonSet and the Job depend on the reserved labels. */
const EXTRA_LABELS: Schema = {
  ...LABELS,
  propertyNames: keyExcept(
    'a label',
    String.raw`app\.kubernetes\.io/(?:name|component)|(?:batch\.kubernetes\.io/)?(?:job-name|controller-uid)`,
  ),
};

/** The reserved annotations decide when an object is created and deleted. */
const ANNOTATIONS = annotationsExcept(String.raw`(?:meta\.)?helm\.sh/.*|argocd\.argoproj\.io/hook.*`);
const POD_ANNOTATIONS = annotationsExcept(
  String.raw`checksum/config|container\.apparmor\.security\.beta\.kubernetes\.io/.*`,
);

const REQUIREMENTS = listOf(
  strict(
    {
      key: STRING,
      operator: { enum: ['In', 'NotIn', 'Exists', 'DoesNotExist', 'Gt', 'Lt'] },
      values: listOf(STRING),
    },
    ['key', 'operator'],
  ),
);
/** An empty term selects no node, but would select all once the chart has added the platform to it. */
const SOME_REQUIREMENTS = { ...REQUIREMENTS, minItems: 1 };
const TERM = {
  ...strict({ matchExpressions: SOME_REQUIREMENTS, matchFields: SOME_REQUIREMENTS }),
  minProperties: 1,
};

const NODE_AFFINITY = strict({
  requiredDuringSchedulingIgnoredDuringExecution: strict(
    { nodeSelectorTerms: { ...listOf(TERM), minItems: 1 } },
    ['nodeSelectorTerms'],
  ),
  preferredDuringSchedulingIgnoredDuringExecution: listOf(
    strict({ weight: { type: 'integer' }, preference: TERM }, ['weight', 'preference']),
  ),
});

const TOLERATION = strict({
  key: STRING,
  operator: { enum: ['Exists', 'Equal'] },
  value: STRING,
  effect: { enum: ['', 'NoSchedule', 'PreferNoSchedule', 'NoExecute'] },
  tolerationSeconds: { type: 'integer' },
});

const QUANTITY = {
  ...text('expected a quantity such as 100m or 64Mi', String.raw`[\d.]+(?:[eE]\d+|[mkMGTPE]|[KMGTPE]i)?`),
  type: ['string', 'number'],
};
const QUANTITIES = strict({ cpu: QUANTITY, memory: QUANTITY, 'ephemeral-storage': QUANTITY });

const RELABELINGS = listOf(
  strict({
    action: STRING,
    sourceLabels: listOf(STRING),
    separator: STRING,
    regex: STRING,
    modulus: { type: 'integer', minimum: 0 },
    targetLabel: STRING,
    replacement: STRING,
  }),
);
const POD_MONITOR = strict({
  enabled: BOOLEAN,
  labels: LABELS,
  interval: text('expected a duration such as 30s', String.raw`(?:\d+h)?(?:\d+m)?(?:\d+s)?(?:\d+ms)?`),
  relabelings: RELABELINGS,
  metricRelabelings: RELABELINGS,
});
const DASHBOARD = strict({
  enabled: BOOLEAN,
  namespace: { ...text('expected the name of a namespace', `(?:${DNS_LABEL})?`), maxLength: 63 },
  labels: EXTRA_LABELS,
  annotations: ANNOTATIONS,
});

/** A new value must be optional, because `helm upgrade --reuse-values` does not add its default. */
export function valuesSchema(alertNames: readonly string[]): Schema {
  const disabled = strict(Object.fromEntries(alertNames.map((name) => [name, BOOLEAN])));
  const rules = strict({ enabled: BOOLEAN, labels: LABELS, disabled });
  const values = {
    config: configValuesSchema(),
    image: strict(
      {
        repository: text(
          'expected a name without a tag, such as registry.example/lbd',
          String.raw`(?:[-\w.:\[\]]+/)?[a-z0-9][-a-z0-9_./]*`,
        ),
        tag: text('expected a tag such as 1.2.3', String.raw`(?:\w[-\w.]{0,127}(?:@sha256:[0-9a-f]{64})?)?`),
        digest: text('expected "sha256:" and 64 hexadecimal digits', '(?:sha256:[0-9a-f]{64})?'),
        pullPolicy: { enum: ['IfNotPresent', 'Always', 'Never'] },
      },
      ['repository'],
    ),
    imagePullSecrets: listOf(strict({ name: text('expected the name of a Secret', NAME) }, ['name'])),
    commonLabels: EXTRA_LABELS,
    commonAnnotations: ANNOTATIONS,
    podLabels: EXTRA_LABELS,
    podAnnotations: POD_ANNOTATIONS,
    nodeSelector: LABELS,
    affinity: strict({ nodeAffinity: NODE_AFFINITY }),
    tolerations: listOf(TOLERATION),
    priorityClassName: text('expected the name of a PriorityClass', `(?:${NAME})?`),
    resources: strict({ requests: QUANTITIES, limits: QUANTITIES }),
    maxUnavailable: {
      ...text('expected a number, or a percentage such as 25%', `${numbersFrom(1, 100)}%`),
      type: ['integer', 'string'],
      minimum: 1,
    },
    apiServer: text(
      'expected a URL such as https://10.0.0.10:6443',
      String.raw`(?:https://(?:[-\w.]+|\[[0-9a-fA-F:.]+\])(?::${numbersFrom(1, 65_535)})?(?:/[-\w./]*)?)?`,
    ),
    existingSecret: text('expected the name of a Secret, or namespace/name', `(?:(?:${NAME}/)?${NAME})?`),
    omitWorkarounds: BOOLEAN,
    uninstall: BOOLEAN,
    omitHooks: BOOLEAN,
    clearVipsOnUninstall: BOOLEAN,
    prometheus: strict({ podMonitor: POD_MONITOR, rules }),
    grafana: strict({ dashboard: DASHBOARD }),
    global: {
      type: 'object',
      description: 'Helm passes this to every subchart. Only imageRegistry is used.',
    },
    enabled: { const: true, description: 'For the condition of a parent chart.' },
  };
  return {
    // The newest draft that Helm 3.14 knows. All versions have it built in, so none downloads it.
    $schema: 'http://json-schema.org/draft-07/schema#',
    $comment: 'Generated from the source by "make docs". Do not edit.',
    ...strict(values, ['config', 'maxUnavailable']),
  };
}

function annotationsExcept(reserved: string): Schema {
  return {
    type: 'object',
    propertyNames: keyExcept('an annotation', reserved),
    additionalProperties: STRING,
  };
}

function keyExcept(kind: string, reserved: string): Schema {
  return text(`expected the key of ${kind}`, LABEL_KEY, {
    expected: `expected ${kind} that the chart does not reserve`,
    pattern: `^(?:${reserved})$`,
    isForbidden: true,
  });
}
