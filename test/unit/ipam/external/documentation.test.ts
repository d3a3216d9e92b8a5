import assert from 'node:assert/strict';
import { readFileSync } from 'node:fs';
import { describe, it } from 'node:test';
import { parseConfig } from '../../../../src/config/parse.ts';
import { configJsonSchema } from '../../../../src/config/schema/json-schema.ts';
import { IpamSnapshot } from '../../../../src/ipam/external/external-view.ts';
import { NO_CONTENT } from '../../../../src/ipam/external/types.ts';
import type { Service, ServiceKey } from '../../../../src/kube/types.ts';
import { ANNOTATIONS, type Annotation } from '../../../../src/lib/annotations.ts';
import { COMPAT_PROJECTS, DIALECTS } from '../../../../src/lib/compat.ts';
import type { Labels } from '../../../../src/lib/label-selector.ts';
import { finished } from '../../../support/finished.ts';
import { ip, run, service } from '../fixtures.ts';

/**
 * Runs the examples of the pages about pools: each is a configuration in TOML and a table of Services, with what each one
 * gets. The second column has annotations and fields of the Service in backquotes. A refusal is the reason of `lbd.io/Allocated`.
 */

const PAGE = ['docs/pools.md', 'docs/services.md', 'docs/external-ipam.md', 'docs/reference/allocation.md']
  .map((page) => readFileSync(new URL(`../../../../${page}`, import.meta.url), 'utf8'))
  .join('\n');

type Row = { readonly service: string; readonly gets: string };

type Example = { readonly title: string; readonly toml: string; readonly rows: readonly Row[] };

function examples(): readonly Example[] {
  const found = PAGE.matchAll(
    /^```toml\n((?:(?!```).*\n)+)```\n\n(?:.+:\n\n)?\| Service \| with \| gets \|\n\|---\|---\|---\|\n((?:\|.*\n)+)/gm,
  );
  return [...found].map(({ index, 1: toml = '', 2: table = '' }) => {
    const title = [...PAGE.slice(0, index).matchAll(/^#+ (.*)$/gm)].at(-1)?.[1] ?? '';
    const rows = table
      .trim()
      .split('\n')
      .map((line) => {
        const [, name = '', fields = '', gets = ''] = line.split('|').map((cell) => cell.trim());
        return { service: `${name} ${fields}`, gets };
      });
    return { title, toml, rows };
  });
}

function quoted(text: string): readonly string[] {
  return [...text.matchAll(/`([^`]+)`/g)].map(([, inner = '']) => inner);
}

function toService(text: string, createdAt: number): Service {
  const [key = '', ...fields] = quoted(text);
  const [namespace = '', name = ''] = key.split('/');
  const values = fields.map((field): readonly [string, string] => {
    const [field_ = '', value = ''] = field.split(': ');
    return [field_, value];
  });
  const given = new Map(values);
  const status = given.get('status')?.split(', ') ?? [];
  const [protocol = 'TCP', port = 80] = given.get('port')?.split('/') ?? [];
  const isDual = given.get('ipFamilyPolicy') === 'RequireDualStack';
  return {
    ...service(name, { createdAt, status, uid: key, ...(isDual ? DUAL_STACK : {}) }),
    key: key as ServiceKey,
    namespace,
    ports: [{ protocol, port: Number(port) }],
    labels: labelsIn(text, 'label'),
    annotations: Object.fromEntries(values.filter(([field]) => field.includes('/'))),
  };
}

function labelsIn(text: string, field: string): Labels {
  const found = quoted(text).filter((each) => each.startsWith(`${field}: `));
  return Object.fromEntries(found.map((each) => each.slice(field.length + 2).split('=')));
}

/** `pool-exhausted` as a condition has it: `PoolExhausted`. */
function reasonOf(code: string): string {
  return code.replaceAll(/(?:^|-)([a-z])/g, (_, letter: string) => letter.toUpperCase());
}

const DUAL_STACK = { ipFamilies: ['IPv4', 'IPv6'], ipFamilyPolicy: 'RequireDualStack' } as const;

describe('the documentation of pools and Services', () => {
  for (const { title, toml, rows } of examples()) {
    it(`has a correct example under "${title}"`, () => {
      const parsed = parseConfig(toml, 'lbd.toml', { hostName: 'edge' });
      assert.ok(parsed.ok, JSON.stringify(parsed));
      assert.deepEqual(parsed.value.warnings, []);
      const services = rows.map((row, index) => toService(row.service, index));
      const namespaces = new Map(
        rows.map((row, index) => [
          services[index]?.namespace ?? '',
          labelsIn(row.service, 'namespace label'),
        ]),
      );
      const isDeleted = (index: number) => /`deleted: /.test(rows[index]?.service ?? '');
      const records = rows.flatMap(({ service: text }, id) => {
        const [, address] = /`in NetBox: (.+?)`/.exec(text) ?? [];
        if (address === undefined) return [];
        return [{ ip: ip(address), id, service: undefined, text: 'printer', hostName: '' }];
      });
      const { allocations } = run(
        parsed.value.config.pools,
        services.filter((_, index) => !isDeleted(index)),
        {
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
          releaseOf: (address) => {
            const by = services.filter((each, index) => isDeleted(index) && each.ingress[0]?.ip === address);
            return by.length === 0 ? undefined : { services: by.map(({ key }) => key), agoMs: 12 * 60_000 };
          },
        },
      );
      for (const [index, { service: text, gets }] of rows.entries()) {
        if (isDeleted(index)) continue;
        const allocation = allocations.find((each) => each.service === services[index]?.key);
        assert.ok(allocation !== undefined, text);
        if (allocation.kind === 'refused')
          assert.equal(`no VIP: \`${reasonOf(allocation.code)}\``, gets, text);
        else assert.deepEqual(allocation.addresses, quoted(gets), text);
      }
    });
  }

  it('has a configuration before each table of Services', () => {
    assert.equal(examples().length, PAGE.match(/^\| Service \|/gm)?.length);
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
      .map(({ toml, rows }) => `${toml}${rows.map((row) => row.service).join('\n')}`)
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
      (name) => `\`${name}: `,
    );
    assert.deepEqual(
      [...wanted(keys), ...annotations].filter((word) => !written.includes(word)),
      [],
    );
  });
});
