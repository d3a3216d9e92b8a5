import assert from 'node:assert/strict';
import { test } from 'node:test';
import { convert, renderWarnings } from '../../../../../src/cli/import/import.ts';
import type { Project } from '../../../../../src/cli/import/project.ts';
import { parseDocuments, resourcesIn } from '../../../../../src/cli/import/read.ts';
import { renderTables } from '../../../../../src/cli/import/toml.ts';
import { ImportWarnings } from '../../../../../src/cli/import/warnings.ts';
import { parseConfig } from '../../../../../src/config/parse.ts';
import { parseToml } from '../../../../../src/config/toml/syntax.ts';
import { anyCharacter, fc } from '../../../fast-check.ts';

export type ImportCase = {
  readonly title: string;
  readonly input: string;
  /** Without the comment at the top, and without empty lines at both ends. */
  readonly toml: string;
  /** One on each line. */
  readonly leftovers: string;
};

/** Runs each case, and has the parser of lbd read each output. Then puts other values in place of those in the inputs. */
export function testImports(project: Project, cases: readonly ImportCase[]): void {
  for (const { title, input, toml, leftovers } of cases) {
    test(`lbctl import converts ${project.title}: ${title}`, () => {
      const output = imported(project, input);
      assert.equal(output.toml, toml.trim());
      assert.equal(output.leftovers, leftovers.trim());
      assertParses(output.toml);
    });
  }
  test(`lbctl import quotes strings from ${project.title}, whatever they contain`, async () => {
    const documents = cases.map(({ input }) => documentsOf(input));
    const change = fc.tuple(fc.nat(), ODD_VALUE);
    await fc.assert(
      fc.property(
        fc.constantFrom(...documents),
        fc.array(change, { minLength: 1, maxLength: 8 }),
        (original, changes) => {
          const changed = structuredClone(original);
          for (const [choice, value] of changes) replaceLeaf(changed, choice, value);
          const { toml, leftovers } = convertDocuments(project, changed);
          assertParses(toml);
          const parsed = parseToml(toml);
          assert.ok(parsed.ok, toml);
          assert.deepEqual(
            Object.keys(parsed.value).filter((key) => !TABLES.includes(key)),
            [],
          );
          assert.doesNotMatch(leftovers.replaceAll('\n', ''), /[\p{Cc}\p{Zl}\p{Zp}]/u);
        },
      ),
      { numRuns: 100 },
    );
  });
}

const TABLES = ['local', 'virtual', 'pool', 'bgp'];

const ODD_VALUE = fc.oneof(
  fc.constantFrom<unknown>(
    '"\n[log]\nlevel = "',
    '\u2028[log]',
    '__proto__',
    'constructor',
    '*',
    '::1',
    '0',
    '-1',
    'yes',
  ),
  fc.string({ unit: anyCharacter, maxLength: 20 }),
  fc.jsonValue({ maxDepth: 2 }),
);

/** Replaces one of the values that are no list or mapping. */
function replaceLeaf(root: unknown, choice: number, value: unknown): void {
  const leaves: (() => void)[] = [];
  const visit = (parent: unknown): void => {
    if (typeof parent !== 'object' || parent === null) return;
    const container = parent as Record<string, unknown>;
    for (const key of Object.keys(container)) {
      // Without its type a document would be no resource.
      if (key === 'kind' || key === 'apiVersion') continue;
      if (typeof container[key] === 'object') visit(container[key]);
      else leaves.push(() => Object.assign(container, { [key]: value }));
    }
  };
  visit(root);
  leaves[choice % leaves.length]?.();
}

type Output = {
  readonly toml: string;
  readonly leftovers: string;
};

function documentsOf(input: string): readonly unknown[] {
  const documents = parseDocuments(input);
  assert.ok(documents.ok, documents.ok ? '' : documents.error);
  return documents.value;
}

export function imported(project: Project, input: string): Output {
  const output = convertDocuments(project, documentsOf(input));
  assertAdviceParses(output.leftovers);
  return output;
}

const POOL = '[[pool]]\naddresses = ["192.0.2.0/24"]';
const PEER = `${POOL}\n[bgp]\nasn = 64512\n[[bgp.peer]]`;
const ADVISED_TABLES = [
  POOL,
  PEER,
  `${PEER}\n[[bgp.advertise]]`,
  `${POOL}\n[kubernetes]`,
  `${POOL}\n[firewall]`,
  `${POOL}\n[ebpf]`,
  `${POOL}\n[gossip]\ninsecure = true`,
];

/** lbd accepts each `key = value` that the notes suggest, in one of its tables. */
export function assertAdviceParses(notes: string): void {
  for (const line of new Set(notes.match(/\b\w+ = (?:"[^"]*"|\[[^\]]*\]|\w+)/g))) {
    const isAccepted = (table: string) =>
      parseConfig(`${table}\n${line}`, 'lbd.toml', { hostName: 'edge-1' }).ok;
    assert.ok(ADVISED_TABLES.some(isAccepted), line);
  }
}

export function convertDocuments(project: Project, documents: readonly unknown[]): Output {
  const leftovers = new ImportWarnings();
  const tables = convert(project, resourcesIn(documents, 'input', leftovers), leftovers);
  return {
    toml: renderTables(project.title, tables)
      .replace(/^# From .*\n/, '')
      .trim(),
    leftovers: renderWarnings(leftovers.all()).trim(),
  };
}

/** lbd accepts the text, together with a pool from another file if it has none. */
export function assertParses(toml: string): void {
  const whole = /^\[\[pool\]\]$/m.test(toml) ? toml : `${toml}\n[[pool]]\naddresses = ["192.0.2.0/24"]`;
  const parsed = parseConfig(whole, 'lbd.toml', { hostName: 'edge-1' });
  const errors = parsed.ok
    ? parsed.value.warnings.filter(({ severity }) => severity === 'error')
    : parsed.error;
  assert.deepEqual(errors, [], toml);
}
