import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import { load } from 'js-yaml';
import { parseConfig } from '../../../../src/config/parse.ts';
import { configJsonSchema } from '../../../../src/config/schema/json-schema.ts';
import { IpamSnapshot } from '../../../../src/ipam/external/external-view.ts';
import { NO_CONTENT } from '../../../../src/ipam/external/types.ts';
import { serviceItem } from '../../../../src/kube/objects.ts';
import type { Service, ServiceKey } from '../../../../src/kube/types.ts';
import { ANNOTATIONS, type Annotation } from '../../../../src/lib/annotations.ts';
import { COMPAT_PROJECTS, DIALECTS } from '../../../../src/lib/compat.ts';
import type { Labels } from '../../../../src/lib/label-selector.ts';
import { finished } from '../../../support/finished.ts';
import { blocksOf, PAGES } from '../../docs/pages.ts';
import { ip, run } from '../fixtures.ts';

/**
 * Runs the examples of the pages about pools. Each is a block of YAML with parts of Services, and the last configuration before it.
 * A comment after a Service's name says what it gets, or the reason of `lbd.io/Allocated` with which it stays pending.
 */

const PATHS = ['pools.md', 'services.md', 'layer2.md', 'external-ipam.md'];
const TEXTS = PATHS.map((path) => PAGES.find((page) => page.path === `docs/${path}`)?.text ?? '');
const PAGE = TEXTS.join('\n');

const OUTCOME = /^ {2}name: \S+ +# (?:(?:gets|keeps) (.+)|stays pending: (\w+))$/m;

type Manifest = {
  readonly kind?: string;
  readonly metadata: { readonly name: string; readonly labels?: Labels };
  readonly spec?: { readonly ipFamilyPolicy?: string };
};

type Example = {
  readonly title: string;
  readonly toml: string;
  readonly yaml: string;
  /** The section up to the YAML, whose sentences state what else exists. */
  readonly introduction: string;
};

function examples(): readonly Example[] {
  return TEXTS.flatMap((text) => {
    const blocks = blocksOf(text);
    return blocks
      .filter(({ language, text: yaml }) => language === 'yaml' && OUTCOME.test(yaml))
      .map(({ line, text: yaml }) => {
        const toml = blocks.findLast((block) => block.language === 'toml' && block.line < line)?.text ?? '';
        const introduction = text.split('\n', line).join('\n').split(/^#+ /m).at(-1) ?? '';
        return { title: introduction.split('\n')[0] ?? '', toml, yaml, introduction };
      });
  });
}

/** Completes a manifest as the API server would, and parses it as lbd does. */
function toService({ metadata, spec, ...rest }: Manifest, index: number): Service {
  const ipFamilies = spec?.ipFamilyPolicy === 'RequireDualStack' ? ['IPv4', 'IPv6'] : ['IPv4'];
  const creationTimestamp = new Date(index * 1_000).toISOString();
  const item = serviceItem({
    ...rest,
    metadata: {
      namespace: 'default',
      uid: `uid-${index}`,
      resourceVersion: '1',
      creationTimestamp,
      ...metadata,
    },
    spec: { type: 'LoadBalancer', ipFamilies, ports: [{ port: 80 }], ...spec },
  });
  return item?.value ?? assert.fail(`expected a Service, got ${JSON.stringify(metadata)}`);
}

/** `pool-exhausted` as a condition has it: `PoolExhausted`. */
function reasonOf(code: string): string {
  return code.replaceAll(/(?:^|-)([a-z])/g, (_, letter: string) => letter.toUpperCase());
}

describe('the documentation of pools and Services', () => {
  for (const { title, toml, yaml, introduction } of examples()) {
    it(`has a correct example under "${title}"`, () => {
      const parsed = parseConfig(toml, 'lbd.toml', { hostName: 'edge' });
      assert.ok(parsed.ok, JSON.stringify(parsed));
      assert.deepEqual(parsed.value.warnings, []);
      const documents = yaml.split(/^---\n/m).map((text) => ({ text, manifest: load(text) as Manifest }));
      const shown = documents
        .filter(({ manifest }) => manifest.kind !== 'Namespace')
        .map(({ text, manifest }, index) => ({ text, service: toService(manifest, index) }));
      const services = shown.map(({ service }) => service);
      const namespaces = new Map<string, Labels>(services.map(({ namespace }) => [namespace, {}]));
      for (const { kind, metadata } of documents.map(({ manifest }) => manifest))
        if (kind === 'Namespace') namespaces.set(metadata.name, metadata.labels ?? {});
      const [, released] = /another Service had (\S+) until a few minutes ago/.exec(introduction) ?? [];
      const records = [...introduction.matchAll(/NetBox lists (\S+) for a printer/g)].map(
        ([, address = ''], id) => ({
          ip: ip(address),
          id,
          service: undefined,
          text: 'printer',
          hostName: '',
        }),
      );
      const { allocations } = run(parsed.value.config.pools, services, {
        compat: parsed.value.config.kubernetes.compat,
        namespaces,
        externalIpam: finished(
          IpamSnapshot.of({
            name: 'netbox',
            content: { ...NO_CONTENT, records },
            refusalOf: () => undefined,
            exists: () => true,
          }),
        ),
        releaseOf: (address) =>
          address === released ? { services: ['default/old' as ServiceKey], agoMs: 12 * 60_000 } : undefined,
      });
      for (const { text, service } of shown) {
        const [, addresses, reason] = OUTCOME.exec(text) ?? assert.fail(`expected an outcome in\n${text}`);
        const allocation = allocations.find((each) => each.service === service.key);
        assert.ok(allocation !== undefined, text);
        if (allocation.kind === 'refused') assert.equal(reasonOf(allocation.code), reason, text);
        else assert.deepEqual(allocation.addresses, addresses?.split(' and '), text);
      }
    });
  }

  it('shows outcomes only in the examples that run here', () => {
    const count = (texts: readonly string[]) =>
      texts.join('\n').match(/ # (?:gets|keeps|stays pending:) |^\| Service \| with \|/gm)?.length;
    assert.equal(count(PAGES.map(({ text }) => text)), count(examples().map(({ yaml }) => yaml)));
  });

  it('has each annotation and class of compat', () => {
    const columns: Annotation<unknown>[] = [ANNOTATIONS.pool, ANNOTATIONS.addresses, ANNOTATIONS.sharingKey];
    const rows = COMPAT_PROJECTS.map((project) => {
      const names = columns.map(({ aliases }) => aliases?.[project]?.slice(0, 1));
      const cells = [[project], ...names, DIALECTS[project].classes];
      return cells.map((cell) => cell?.map((name) => `\`${name}\``).join(', ') ?? '–').join(' | ');
    });
    const written = PAGE.replaceAll('| same address |', '| – |');
    assert.deepEqual(
      rows.filter((row) => !written.includes(`| ${row} |`)),
      [],
    );
  });

  it('has an example with each key of [[pool]] and each annotation', () => {
    const written = examples()
      .map(({ toml, yaml }) => `${toml}${yaml}`)
      .join('\n');
    const schema = configJsonSchema() as {
      readonly properties: { readonly pool: { readonly items: { readonly properties: object } } };
    };
    const keys = Object.keys(schema.properties.pool.items.properties);
    // These are about hosts, routers and DHCP, and have their own pages.
    const elsewhere = [
      'interfaces',
      'aggregate',
      'max_leases',
      'cilium_lb_ipam',
      'spread',
      'node_selector',
      'prefer_nodes',
      ANNOTATIONS.spread.name,
      ANNOTATIONS.egress.name,
      ANNOTATIONS.nodeSelector.name,
      ANNOTATIONS.preferNodes.name,
    ];
    const wanted = (names: readonly string[]) => names.filter((name) => !elsewhere.includes(name));
    const annotations = wanted(Object.values(ANNOTATIONS).map(({ name }) => name)).map(
      (name) => ` ${name}: `,
    );
    assert.deepEqual(
      [...wanted(keys), ...annotations].filter((word) => !written.includes(word)),
      [],
    );
  });
});
