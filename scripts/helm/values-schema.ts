/** The chart's values.schema.json. Every map has a closed set of keys, so that a typo anywhere is an error. */

import { configValuesSchema } from './config-schema.ts';
import { listOf, numbersFrom, type Schema, strict, text } from './json-schema.ts';
import { LABEL_KEY, LABEL_VALUE } from './string-formats.ts';

const STRING = { type: 'string' };
const BOOLEAN = { type: 'boolean' };
const NAME = '[a-z0-9](?:[-.a-z0-9]*[a-z0-9])?';

const LABELS: Schema = {
  type: 'object',
  propertyNames: text('expected the key of a label', LABEL_KEY),
  additionalProperties: text('expected the value of a label', LABEL_VALUE),
};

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
const OPERATOR_OBJECT = strict({ enabled: BOOLEAN, labels: LABELS });

export function valuesSchema(): Schema {
  const values = {
    config: configValuesSchema(),
    image: strict(
      {
        repository: text(
          'expected a name without a tag, such as registry.example/lbd',
          String.raw`(?:[-\w.:\[\]]+/)?[a-z0-9][-a-z0-9_./]*`,
        ),
        tag: text('expected a tag such as 1.2.3', String.raw`(?:\w[-\w.]{0,127}(?:@sha256:[0-9a-f]{64})?)?`),
        pullPolicy: { enum: ['IfNotPresent', 'Always', 'Never'] },
      },
      ['repository'],
    ),
    imagePullSecrets: listOf(strict({ name: text('expected the name of a Secret', NAME) }, ['name'])),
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
      'expected a URL such as https://192.0.2.1:6443',
      String.raw`(?:https://(?:[-\w.]+|\[[0-9a-fA-F:.]+\])(?::${numbersFrom(1, 65_535)})?(?:/[-\w./]*)?)?`,
    ),
    existingSecret: text('expected the name of a Secret, or namespace/name', `(?:(?:${NAME}/)?${NAME})?`),
    uninstall: BOOLEAN,
    clearVipsOnUninstall: BOOLEAN,
    prometheus: strict({ podMonitor: OPERATOR_OBJECT, rules: OPERATOR_OBJECT }, ['podMonitor', 'rules']),
    global: { type: 'object', description: 'Helm passes this to every subchart. It is not used.' },
    enabled: { const: true, description: 'For the condition of a parent chart.' },
  };
  return {
    // The newest draft that Helm 3.14 knows. All versions have it built in, so none downloads it.
    $schema: 'http://json-schema.org/draft-07/schema#',
    $comment: 'Generated from the source by "make docs". Do not edit.',
    ...strict(values, ['config', 'image', 'maxUnavailable', 'prometheus']),
  };
}
