import assert from 'node:assert/strict';
import { globSync, readFileSync } from 'node:fs';
import { join } from 'node:path';
import { describe, it } from 'node:test';
import { checkCycles, checkFile } from '../../../scripts/check-layers.ts';
import { DAEMON_FOR_CLI } from '../../../scripts/cli-imports.ts';

/** The findings of a file, each as `line: problem` up to the first colon of its explanation. */
function problems(path: string, source: string): string[] {
  return checkFile(path, source).map(({ line, problem }) => `${line}: ${problem}`);
}

describe('import layers', () => {
  const allowed: readonly (readonly [path: string, source: string])[] = [
    ['src/main.ts', "import { lbd } from './cli/lbd.ts';"],
    ['src/cli/lbd.ts', "const { run } = await import('../daemon/run/lifecycle/run.ts');"],
    ['src/daemon/run/run.ts', "import { Watch } from '../../kube/io/watch.ts';"],
    ['src/daemon/run/run.ts', "import { monotonicMs } from '../../sys/clock.ts';"],
    ['src/daemon/status/status.ts', "import { plan } from '../plan/plan.ts';"],
    ['src/ipam/plan.ts', "import type { Service } from '../kube/types.ts';"],
    ['src/ipam/plan.ts', "import { formatIp } from '../lib/ip.ts';"],
    ['src/ipam/plan.ts', "import { choose } from './choose.ts';"],
    ['src/iface/io/socket.ts', "import { RawSocket } from '../../sys/socket.ts';"],
    ['src/iface/io/socket.ts', "import { readFileSync } from 'node:fs';"],
    ['src/iface/codec.ts', "import type { RawSocket } from '../sys/socket.ts';"],
    ['src/iface/codec.ts', "import { AF_INET } from '../sys/constants.ts';"],
    ['src/config/schema/schema.ts', "import * as z from 'zod/mini';"],
    [
      'src/kube/io/credentials/kubeconfig.ts',
      "import { KubeConfig } from '@kubernetes/client-node/dist/config.js';",
    ],
    ['test/unit/x.test.ts', "import { x } from '../../src/iface/io/x.ts';"],
  ];
  for (const [path, source] of allowed) {
    it(`lets ${path} hold ${source}`, () => assert.deepEqual(problems(path, source), []));
  }

  const refused: readonly (readonly [path: string, source: string, problem: RegExp])[] = [
    [
      'src/lib/x.ts',
      "import { bind } from '../sys/socket.ts';",
      /^1: imports src\/sys\/socket\.ts: lib is below sys/,
    ],
    [
      'src/placement/x.ts',
      "import type { Member } from '../election/types.ts';",
      /placement is below election/,
    ],
    ['src/placement/x.ts', "import { now } from '../sys/clock.ts';", /clock\.ts in a pure core/],
    [
      'src/daemon/evidence/forwarding-test/x.ts',
      "import { y } from '../../plan/y.ts';",
      /state is below plan/,
    ],
    [
      'src/daemon/plan/x.ts',
      "import { y } from '../../features/service-probe/y.ts';",
      /plan is below features/,
    ],
    ['src/sys/x.ts', "import type { Pool } from '../ipam/types.ts';", /sys is below ipam/],
    ['src/kube/x.ts', "import { plan } from '../daemon/plan.ts';", /kube is below daemon/],
    ['src/daemon/state/x.ts', "import { y } from '../plan/y.ts';", /in the daemon, state is below plan/],
    ['src/daemon/other/x.ts', "import { y } from '../types.ts';", /is in no known folder of the daemon/],
    ['src/daemon/plan/x.ts', "import { now } from '../../sys/clock.ts';", /clock\.ts in a pure core/],
    ['src/daemon/status/x.ts', "import { y } from '../../kube/io/y.ts';", /must not import from an io/],
    [
      'src/ipam/x.ts',
      "import { y } from '../kube/y.ts';",
      /of its sibling kube, ipam may import only types\.ts/,
    ],
    ['src/ipam/io/x.ts', "export { y } from '../../kube/io/y.ts';", /of its sibling kube/],
    ['src/ipam/x.ts', "import { readFileSync } from 'node:fs';", /imports node:fs in a pure core/],
    [
      'src/iface/x.ts',
      "import { RawSocket } from '../sys/socket.ts';",
      /imports src\/sys\/socket\.ts in a pure core/,
    ],
    ['src/iface/x.ts', "import { Driver } from './io/driver.ts';", /must not import from an io/],
    ['src/iface/x.ts', "const y = await import('./io/driver.ts');", /must not import from an io/],
    ['src/iface/x.ts', "import './io/driver.ts';", /must not import from an io/],
    [
      'src/ipam/x.ts',
      "import { parse } from 'ip-address';",
      /imports ip-address, which is allowed only in src\/lib\//,
    ],
    [
      'src/daemon/x.ts',
      "import { KubeConfig } from '@kubernetes/client-node';",
      /which is allowed only in src\/kube\/io\//,
    ],
    ['src/bgp/x.ts', "import leftPad from 'left-pad';", /imports left-pad in a pure core/],
    [
      'src/daemon/x.ts',
      "import { lab } from '../../test/support/lab.ts';",
      /test\/support\/lab\.ts, outside src/,
    ],
    ['src/other/x.ts', "import { y } from '../lib/y.ts';", /is in no known part of src/],
    ['src/lib/x.ts', "import { y } from '../other/y.ts';", /which is in no known part of src/],
  ];
  for (const [path, source, problem] of refused) {
    it(`refuses in ${path} ${source}`, () => {
      const found = problems(path, source);
      assert.equal(found.length, 1);
      assert.match(found[0] ?? '', problem);
    });
  }

  it('names the first line of an import that spans several lines', () => {
    const source = "import { a } from './a.ts';\nimport {\n  b,\n  c,\n} from '../daemon/b.ts';\n";
    assert.match(problems('src/kube/x.ts', source).join(), /^2: imports src\/daemon\/b\.ts/);
  });
});

describe('cycles of imports', () => {
  const files = (circular: string) =>
    new Map([
      ['src/ipam/plan.ts', "import { b } from './b.ts';\nimport { c } from './c.ts';"],
      ['src/ipam/b.ts', "import { c } from './c.ts';"],
      ['src/ipam/c.ts', `import { ip } from '../lib/ip.ts';\n${circular}`],
      ['src/lib/ip.ts', ''],
    ]);

  it('refuses one, also of types, and names its files', () => {
    assert.deepEqual(checkCycles(files("import type { B } from './b.ts';")), [
      {
        path: 'src/ipam/c.ts',
        line: 2,
        problem: 'closes a cycle of imports: src/ipam/b.ts > src/ipam/c.ts > src/ipam/b.ts',
      },
    ]);
  });

  it('lets two files import the same one', () => assert.deepEqual(checkCycles(files('')), []));
});

describe('pure cores', () => {
  for (const code of [
    'const t = Date.now();',
    'const t = new Date();',
    'const t = performance.now();',
    'const n = Math.random();',
    'setTimeout(step, 1);',
    'setInterval(step, 1);',
    'setImmediate(step);',
    'const e = process.env;',
    `const s = \`\${process.pid}\`;`,
    `const s = \`\${{ a: \`\${Math.random()}\` }}\`;`,
    'const s = a / b; const t = Date.now() / 2;',
  ]) {
    it(`may not hold ${code}`, () => {
      assert.match(problems('src/election/step.ts', code).join(), /^1: .* in a pure core/);
      assert.deepEqual(problems('src/election/io/driver.ts', code), []);
      assert.deepEqual(problems('src/daemon/driver.ts', code), []);
    });
  }

  for (const code of [
    "// Date.now() is the driver's",
    '/* Math.random()\n setTimeout(x) */',
    "const message = 'no Date.now() here';",
    `const message = \`no \${1} process.env here\`;`,
    'const wanted = /process.env/;',
    'state.process.id = event.performance.now;',
    'const { setTimeout } = timers; timers.setTimeout(f);',
    'const at = Date.parse(text);',
    "const quote = /'/; const other = 'Math.random()';",
  ]) {
    it(`may hold ${code}`, () => assert.deepEqual(problems('src/election/step.ts', code), []));
  }
});

describe('style', () => {
  it('refuses a default export, in tests also', () => {
    assert.match(
      problems('test/support/lab/lab.ts', '\nexport default class Lab {}').join(),
      /^2: a default export/,
    );
  });

  it('allows a default export in the declaration file of another module', () => {
    assert.deepEqual(problems('src/config/parser.d.ts', 'export default parse;'), []);
  });

  it('does not limit the length of a file', () => {
    assert.deepEqual(problems('src/lib/x.ts', 'x;\n'.repeat(2_000)), []);
  });
});

describe('nftables', () => {
  it('keeps registers and kernel expressions inside src/nft', () => {
    const importing = (path: string, target: string) =>
      problems(path, `import { x } from '${target}';`).join();
    const table = 'src/features/egress/x.ts';
    assert.match(importing(table, '../../nft/constants.ts'), /outside src\/nft/);
    assert.match(importing(table, '../../nft/expressions.ts'), /outside src\/nft/);
    assert.equal(importing(table, '../../nft/fields.ts'), '');
    assert.equal(importing('src/nft/sets.ts', './constants.ts'), '');
  });
});

describe('the CLI', () => {
  it('imports only the listed files of the daemon', () => {
    const importing = (file: string) => problems('src/cli/x.ts', `await import('../daemon/${file}');`).join();
    assert.equal(importing('types.ts') + importing('messages/problems/problem.ts'), '');
    assert.match(importing('controllers/reconciler.ts'), /cli-imports\.ts does not list/);
  });

  it('uses every entry of that list', () => {
    const files = globSync(join(import.meta.dirname, '../../../src/cli/**/*.ts'));
    const sources = files.map((file) => readFileSync(file, 'utf8')).join();
    assert.deepEqual(
      DAEMON_FOR_CLI.filter((entry) => !sources.includes(`/${entry}`)),
      [],
    );
  });
});

describe("the election's internals", () => {
  const FOLDERS = [
    '../features/egress',
    'controllers',
    'controllers/gossip',
    'status',
    'plan',
    'state',
    'run',
  ];
  const allowedIn = (source: string) =>
    FOLDERS.filter((folder) => problems(join('src/daemon', folder, 'x.ts'), source).length === 0);

  it('are for status, and SWIM also for the code that runs gossip', () => {
    assert.deepEqual(allowedIn('election.swim.members();'), ['controllers/gossip', 'status']);
    assert.deepEqual(allowedIn('const { swim } = election;'), ['controllers/gossip', 'status']);
    assert.deepEqual(allowedIn('election.ownership\n  .inspect();'), ['status']);
  });

  it('may be named in comments and texts', () => {
    assert.deepEqual(allowedIn("// swim.inspect()\nlog('swim', util.inspect(value));"), FOLDERS);
  });
});

describe('optional features', () => {
  const importing = (path: string, target: string): string =>
    problems(`src/${path}`, `import { x } from '${target}';`).join();

  it('are imported only by the list, except DHCP', () => {
    assert.equal(importing('daemon/run/features.ts', '../../features/egress/feature.ts'), '');
    assert.equal(importing('daemon/run/daemon.ts', '../../features/dhcp/io/subsystem.ts'), '');
    assert.match(
      importing('daemon/run/daemon.ts', '../../features/egress/feature.ts'),
      /only through .*features\.ts/,
    );
    assert.match(
      importing('daemon/controllers/reconciler.ts', '../../features/dhcp/leases.ts'),
      /controllers is below features/,
    );
  });

  it('share only forwarding and kept connections', () => {
    assert.equal(importing('features/egress/x.ts', '../keep-connections/owner-history.ts'), '');
    assert.equal(importing('features/egress/x.ts', './tags.ts'), '');
    assert.match(importing('features/egress/x.ts', '../spread/tags.ts'), /may use spread only through/);
  });

  it("import the election's views and stateless functions, but not its machines", () => {
    const fromElection = (file: string, how = 'import') =>
      problems('src/features/egress/x.ts', `${how} { x } from '../../election/${file}';`).join();
    for (const file of ['peers.ts', 'election-view.ts', 'attachments.ts'])
      assert.equal(fromElection(file), '');
    assert.equal(fromElection('ownership/eligibility.ts', 'import type'), '');
    assert.match(fromElection('ownership/eligibility.ts'), /only through Peers/);
    for (const file of ['election.ts', 'membership/swim.ts', 'member-segments.ts', 'explain.ts'])
      assert.match(fromElection(file, 'import type'), /only through Peers/);
  });

  it('are pure outside io/ and feature.ts', () => {
    const found = ['x.ts', 'io/x.ts', 'feature.ts'].map(
      (file) => problems(`src/features/egress/${file}`, 'Date.now();').length,
    );
    assert.deepEqual(found, [1, 0, 0]);
  });
});
