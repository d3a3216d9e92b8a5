import assert from 'node:assert/strict';
import { test } from 'node:test';
import { renderStatus } from '../../../../src/cli/render/render-status.ts';
import { problem } from '../../../../src/daemon/messages/problems/problem.ts';
import { PROBLEM_KINDS } from '../../../../src/daemon/messages/problems/problem-codes.ts';
import type { Problem, ServiceStatus } from '../../../../src/daemon/types.ts';
import type { AddressStatus } from '../../../../src/iface/types.ts';
import type { ReflectorStatus } from '../../../../src/kube/types.ts';
import { colourPaint, plainPaint } from '../../../../src/lib/text/table.ts';
import { electionStatus, owner } from '../support/election-status.ts';
import { ip, statusDocument } from '../support/status-document.ts';

function address(text: string, fields: Partial<AddressStatus> = {}): AddressStatus {
  return {
    ip: ip(text),
    services: [],
    state: 'held',
    interface: 'eth0',
    prefixLength: 32,
    lifetimeLeftMs: 28_000,
    heldSinceMs: 60_000,
    kind: 'local',
    announcements: 3,
    unsentFrames: 0,
    repairs: 0,
    reason: undefined,
    ...fields,
  };
}

function reflector(fields: Partial<ReflectorStatus> = {}): ReflectorStatus {
  return {
    resource: 'services',
    phase: 'watching',
    synced: true,
    objects: 3,
    resourceVersion: '12',
    silentMs: 2_100,
    relists: 0,
    error: undefined,
    doubt: undefined,
    ...fields,
  };
}

/** The rendered text, line by line; `text` must not be longer than one screen of these tests. */
function lines(document: Parameters<typeof renderStatus>[0]): readonly string[] {
  return renderStatus(document, plainPaint).split('\n');
}

function verboseLines(document: Parameters<typeof renderStatus>[0]): readonly string[] {
  return renderStatus(document, plainPaint, { verbose: true }).split('\n');
}

test('renderStatus() says in its first line that the host is healthy, and shows the state of lbd below', () => {
  assert.deepEqual(lines(statusDocument()), [
    'edge-1: ok, no Services',
    '  lbd         0.1.0 (abc1234), pid 4242, up 3d4h',
    '  API server  https://10.0.0.10:6443, reachable',
    '  allocator   this host',
    '  config      /etc/lbd.toml (digest 3f2a91c0d1e2), loaded 1m5s ago',
    '',
  ]);
});

test('renderStatus() shows problems before everything else', () => {
  const document = statusDocument({
    problems: [
      { severity: 'error', text: 'pool default is full' },
      { severity: 'warning', text: 'eth1 is down\u001b[2J' },
    ],
  });
  const shown = lines(document);
  assert.equal(shown[0], 'edge-1: 1 error, 1 warning');
  assert.deepEqual(shown.slice(6), ['ERROR    pool default is full', 'WARNING  eth1 is down\\u{1b}[2J', '']);
});

test('renderStatus() counts warnings alone as no error', () => {
  const document = statusDocument({ problems: [{ severity: 'warning', text: 'x' }] });
  assert.equal(lines(document)[0], 'edge-1: 1 warning');
});

test('renderStatus() lists Services with their addresses and interfaces, those with problems first', () => {
  const document = statusDocument({
    services: [
      {
        name: 'a/web',
        addresses: [ip('192.0.2.10'), ip('2001:db8::10')],
        state: 'announced',
        reason: undefined,
      },
      {
        name: 'b/mail',
        addresses: [ip('192.0.2.20')],
        state: 'allocated',
        reason: 'no interface has its subnet',
      },
      { name: 'c/none', addresses: [], state: 'refused', reason: 'pool default is full' },
      { name: 'd/new', addresses: [ip('192.0.2.11')], state: 'probing', reason: undefined },
    ],
    addresses: [
      address('192.0.2.10'),
      address('2001:db8::10', { interface: 'eth1', prefixLength: 128 }),
      address('192.0.2.11', { state: 'probing' }),
    ],
  });
  const shown = lines(document);
  assert.equal(shown[0], 'edge-1: ok, 4 Services: 1 refused, 1 probing, 1 allocated, 1 announced');
  assert.deepEqual(shown.slice(6), [
    'NAMESPACE/NAME  VIP           STATE      INTERFACE  REASON',
    'c/none          -             refused    -          pool default is full',
    'd/new           192.0.2.11    probing    eth0',
    'b/mail          192.0.2.20    allocated  -          no interface has its subnet',
    'a/web           192.0.2.10    announced  eth0',
    '                2001:db8::10  announced  eth1',
    '',
  ]);
});

const ANSWERED = '02:00:00:00:00:07 answers for it';

test('renderStatus() shows the state of each address when a Service is only partly announced', () => {
  const document = statusDocument({
    services: [
      {
        name: 'a/web',
        addresses: [ip('192.0.2.10'), ip('2001:db8::10')],
        state: 'partial',
        reason: ANSWERED,
        reasons: { [ip('2001:db8::10')]: ANSWERED },
      },
    ],
    addresses: [address('192.0.2.10'), address('2001:db8::10', { state: 'conflict', reason: ANSWERED })],
  });
  assert.deepEqual(lines(document).slice(7, 9), [
    'a/web           192.0.2.10    announced  eth0',
    '                2001:db8::10  conflict   eth0       02:00:00:00:00:07 answers for it',
  ]);
});

test('renderStatus() shows a remark about one address in the row of this address', () => {
  const [v4, v6] = [address('192.0.2.1'), address('2001:db8::1')];
  const silent = 'no IPv6 endpoint is ready, so connections fail';
  const web = { name: 'a/web', addresses: [v4.ip, v6.ip], state: 'announced', reason: silent } as const;
  const rows = (service: ServiceStatus) =>
    lines(statusDocument({ services: [service], addresses: [v4, v6] })).filter((line) => /eth0/.test(line));
  assert.deepEqual(
    rows({ ...web, reasons: { [v6.ip]: silent } }).map((line) => line.includes(silent)),
    [false, true],
  );
  assert.deepEqual(
    rows(web).map((line) => line.includes(silent)),
    [true, false],
  );
});

test('renderStatus() says why the API server is unavailable and where the list of Services comes from', () => {
  const kubernetes = {
    ...statusDocument().kubernetes,
    reachable: false,
    fromCache: true,
    error: 'connect ECONNREFUSED 10.0.0.10:6443',
    allocator: { holder: undefined, self: false, error: undefined },
  };
  assert.deepEqual(verboseLines(statusDocument({ kubernetes })).slice(2, 4), [
    '  API server  https://10.0.0.10:6443, unreachable: connect ECONNREFUSED 10.0.0.10:6443; using the Services cached in the state directory',
    '  allocator   none: new Services get no VIP',
  ]);
});

test('renderStatus() shows only reflectors in a state other than watching', () => {
  const reflectors = [
    reflector(),
    reflector({
      resource: 'nodes',
      phase: 'backing-off',
      silentMs: 45_000,
      error: '403: may not list nodes',
    }),
    reflector({ resource: 'endpointslices', phase: 'doubting', doubt: { missing: 60, known: 100 } }),
  ];
  const kubernetes = { ...statusDocument().kubernetes, reflectors };
  assert.deepEqual(verboseLines(statusDocument({ kubernetes })).slice(2, 5), [
    '  API server      https://10.0.0.10:6443, reachable, last response 2s ago',
    '  nodes           backing-off, last response 45s ago: 403: may not list nodes',
    '  endpointslices  60 of 100 are missing from the last list; waiting for a second list to confirm, last response 2s ago',
  ]);
});

test('renderStatus() shows the use of each pool and its skipped addresses', () => {
  const blocked = ['192.0.2.1', '192.0.2.2', '192.0.2.3', '192.0.2.4', '192.0.2.5', '192.0.2.6'].map(
    (text) => ({
      ip: ip(text),
      reason: 'somebody answers for it',
    }),
  );
  const counts = { used: 0, reserved: 0, kept: 0, taken: 0 };
  const document = statusDocument({
    pools: [
      {
        name: 'default',
        addresses: ['192.0.2.0/28'],
        family: 'v4',
        size: '16',
        allocated: 10,
        blocked,
        families: [{ ...counts, family: 'v4', size: '16', used: 10, taken: 6, free: '0' }],
      },
      {
        name: 'six',
        addresses: ['2001:db8::/64'],
        family: 'v6',
        size: String(1n << 64n),
        allocated: 3,
        blocked: [],
        families: [
          { ...counts, family: 'v6', size: String(1n << 64n), used: 3, free: String((1n << 64n) - 3n) },
        ],
      },
      {
        name: 'both',
        addresses: ['192.0.2.32/31', '2001:db8:1::/64'],
        family: 'dual',
        size: String((1n << 64n) + 2n),
        allocated: 2,
        blocked: [],
        families: [
          { ...counts, family: 'v4', size: '2', used: 2, free: '0' },
          { ...counts, family: 'v6', size: String(1n << 64n), free: String(1n << 64n) },
        ],
      },
      {
        name: 'rest',
        addresses: ['192.0.2.16/28'],
        family: 'v4',
        size: '16',
        allocated: 2,
        withheld: '14',
        blocked: [],
        families: [{ ...counts, family: 'v4', size: '16', used: 2, free: '0' }],
      },
    ],
  });
  assert.deepEqual(verboseLines(document).slice(6), [
    'POOL     FAMILY  USED  FREE      RESERVED  TAKEN  ADDRESSES',
    'default  v4      10    0 (full)  -         6      192.0.2.0/28',
    'six      v6      3     2^64      -         -      2001:db8::/64',
    'both     v4      2     0 (full)  -         -      192.0.2.32/31, 2001:db8:1::/64',
    '         v6      0     2^64      -         -',
    'rest     v4      2     0 (full)  -         -      192.0.2.16/28',
    '  192.0.2.1 of default is taken: somebody answers for it',
    '  192.0.2.2 of default is taken: somebody answers for it',
    '  192.0.2.3 of default is taken: somebody answers for it',
    '  192.0.2.4 of default is taken: somebody answers for it',
    '  192.0.2.5 of default is taken: somebody answers for it',
    '  and 1 more of default',
    '',
  ]);
});

test('renderStatus() shows the sysctls with their values before lbd changed them', () => {
  const sysctl = { interface: 'eth0', expected: '1', current: '1', before: '0', drifts: 0, error: undefined };
  const document = statusDocument({
    sysctls: [
      { ...sysctl, key: 'arp_ignore', drifts: 2 },
      { ...sysctl, key: 'arp_announce', expected: '2', current: '0', before: undefined, error: 'EROFS' },
    ],
  });
  assert.deepEqual(verboseLines(document).slice(6), [
    'SYSCTL                VALUE           BEFORE LBD  RESTORED  ERROR',
    'arp_ignore of eth0    1               0           2',
    'arp_announce of eth0  0 (expected 2)  -           -         EROFS',
    '',
  ]);
});

test('renderStatus() keeps its columns aligned when the output has colours', () => {
  const document = statusDocument({
    problems: [{ severity: 'error', text: 'x' }],
    services: [{ name: 'a/web', addresses: [ip('192.0.2.10')], state: 'announced', reason: undefined }],
    addresses: [address('192.0.2.10')],
  });
  const coloured = renderStatus(document, colourPaint);
  assert.ok(coloured.includes('\u001b[31mERROR\u001b[39m'));
  // biome-ignore lint/suspicious/noControlCharactersInRegex: the codes are what is taken away.
  assert.equal(coloured.replaceAll(/\u001b\[\d+m/g, ''), renderStatus(document, plainPaint));
});

test('renderStatus() has a row for a token that expires', () => {
  const token = {
    account: 'kube-system/lbd',
    expiresInMs: 29 * 86_400_000,
    renewsInMs: 14 * 86_400_000,
    isLate: false,
    error: undefined,
  };
  const cases = [
    [token, 'of kube-system/lbd, renewed in 14d, expires in 29d'],
    [{ ...token, renewsInMs: -1 }, 'of kube-system/lbd, renewal is due, expires in 29d'],
    [{ ...token, expiresInMs: -3_600_000 }, 'of kube-system/lbd, expired 1h ago'],
  ] as const;
  for (const [one, expected] of cases) {
    const { kubernetes } = statusDocument();
    const text = renderStatus(statusDocument({ kubernetes: { ...kubernetes, token: one } }), plainPaint, {
      verbose: true,
    });
    assert.match(text, new RegExp(`^  token +${expected}$`, 'm'));
  }
});

const DOWN: Problem = {
  severity: 'error',
  text: 'eth0 is down: this host cannot serve VIPs in 192.0.2.0/24',
  code: 'nic-down',
  remedy: 'ip link set eth0 up',
};

test('renderStatus() adds to each problem its code, and prints a command that several share once', () => {
  const suspect = (name: string): Problem => {
    return {
      severity: 'warning',
      text: `${name} is suspected`,
      code: 'member-suspected',
      remedy: 'lbctl members',
    };
  };
  const document = statusDocument({ problems: [DOWN, suspect('edge-2'), suspect('edge-3')] });
  assert.deepEqual(renderStatus(document, plainPaint, { columns: 60 }).split('\n').slice(-7), [
    'ERROR    eth0 is down: this host cannot serve VIPs in',
    '         192.0.2.0/24 [nic-down]',
    '         ip link set eth0 up',
    'WARNING  edge-2 is suspected [member-suspected]',
    'WARNING  edge-3 is suspected [member-suspected]',
    '         lbctl members',
    '',
  ]);
});

test('renderStatus() prints the command of every problem code, for each subject, with and without a terminal', () => {
  for (const [code, kind] of Object.entries(PROBLEM_KINDS)) {
    const placeholders = Array.from(kind.remedy.matchAll(/\{(\w+)\}/g), ([, name = '']) => name);
    const problems = ['one', 'two'].map((value) => {
      const subjects = Object.fromEntries(placeholders.map((name) => [name, value]));
      return { ...problem(code as 'drained', subjects), text: `a problem of ${value}` };
    });
    for (const options of [{}, { verbose: true }, { columns: 400 }]) {
      const text = renderStatus(statusDocument({ problems }), plainPaint, options);
      for (const value of ['one', 'two']) {
        const command = kind.remedy.replaceAll(/\{\w+\}/g, value);
        assert.ok(text.includes(`a problem of ${value} [${code}]\n`), text);
        assert.ok(text.includes(`  ${command}\n`), text);
      }
    }
  }
});

/** A host with `count` Services, of which the second has a reason and the third no address. */
function busyHost(count: number): Parameters<typeof renderStatus>[0] {
  const services = Array.from({ length: count }, (_, index) => {
    const name = `a/web-${String(index).padStart(4, '0')}`;
    const common = {
      name,
      addresses: [ip(`10.0.${index >> 8}.${index & 255}`)],
      state: 'announced',
    } as const;
    if (index === 1) return { ...common, reason: 'no pool q' };
    return index === 2
      ? { name, addresses: [], state: 'refused' as const, reason: 'the pool is full' }
      : { ...common, reason: undefined };
  });
  const sysctl = { interface: 'eth0', expected: '1', current: '1', before: '0', drifts: 0, error: undefined };
  const sysctls = ['arp_ignore', 'arp_announce'].map((key) => ({ ...sysctl, key }));
  return statusDocument({ problems: [DOWN], services, sysctls });
}

test('renderStatus() shows as much as fits the terminal, and counts the remaining healthy rows', () => {
  const shown = renderStatus(busyHost(1_000), plainPaint, { columns: 80, rows: 18 }).split('\n').slice(0, -1);
  assert.equal(shown.length, 18);
  assert.deepEqual(shown.slice(9), [
    'NAMESPACE/NAME  VIP       STATE      INTERFACE  REASON',
    'a/web-0002      -         refused    -          the pool is full',
    'a/web-0000      10.0.0.0  announced  -',
    'a/web-0001      10.0.0.1  announced  -          no pool q',
    'a/web-0003      10.0.0.3  announced  -',
    'a/web-0004      10.0.0.4  announced  -',
    'a/web-0005      10.0.0.5  announced  -',
    '',
    'Healthy and not shown: 994 Services (--all shows them)',
  ]);
});

test('renderStatus() never leaves out a problem, and with verbose no row at all', () => {
  const rowsAt = (rows: number) => renderStatus(busyHost(5), plainPaint, { columns: 80, rows });
  const all = renderStatus(busyHost(5), plainPaint, { columns: 80 });
  assert.equal(rowsAt(all.split('\n').length - 1), all);
  assert.match(
    renderStatus(busyHost(5), plainPaint, { columns: 80, rows: 1, verbose: true }),
    /web-0004.*arp_announce/s,
  );
  for (const rows of [1, 0, -5]) {
    const text = rowsAt(rows);
    assert.match(text, /nic-down.*the pool is full.*no pool q.*Healthy and not shown: 3 Services/s);
  }
});

test('renderStatus() shows which revision of the ConfigMap is in use', () => {
  const shown = (configMap: NonNullable<ReturnType<typeof statusDocument>['config']['configMap']>) => {
    const document = statusDocument();
    const text = lines({ ...document, config: { ...document.config, configMap } });
    return text.find((line) => line.startsWith('  ConfigMap'));
  };
  const name = 'kube-system/lbd';
  assert.equal(shown({ name }), '  ConfigMap   kube-system/lbd, not read yet');
  assert.equal(shown({ name, revision: '1a2b3c4d' }), '  ConfigMap   kube-system/lbd, revision 1a2b3c4d');
  assert.equal(
    shown({ name, revision: '1a2b3c4d', refused: '5e6f7081' }),
    '  ConfigMap   kube-system/lbd, revision 5e6f7081 refused, 1a2b3c4d in use',
  );
});

test('renderStatus() fits a healthy host into 80 columns and 24 lines, and has the details only with verbose', () => {
  const names = ['ingress-nginx/controller', 'kube-system/dns', 'mail/postfix', 'shop/web', 'shop/api'];
  const ips = names.map((_, index) => `192.0.2.${200 + index}`);
  const sysctl = { interface: 'eth0', expected: '1', current: '1', before: '0', drifts: 0, error: undefined };
  const token = {
    account: 'kube-system/lbd',
    expiresInMs: 1e9,
    renewsInMs: 1e8,
    isLate: false,
    error: undefined,
  };
  const peer = {
    name: 'tor',
    address: ip('192.0.2.1'),
    asn: 64513,
    sinceMs: 1,
    sessions: 1,
    reason: undefined,
  };
  const document = statusDocument({
    kubernetes: { ...statusDocument().kubernetes, token, reflectors: [reflector()] },
    services: names.map((name, at) => ({
      name,
      addresses: [ip(ips[at] ?? '')],
      state: 'announced',
      reason: undefined,
    })),
    addresses: ips.map((each) => address(each)),
    election: electionStatus({ owners: ips.map((each) => owner(each)) }),
    bgp: { peers: [{ ...peer, state: 'established', advertised: { v4: 1, v6: 0 } }] },
    pools: [
      {
        name: 'default',
        addresses: ['192.0.2.200/29'],
        family: 'v4',
        size: '8',
        allocated: 5,
        blocked: [],
        families: [],
      },
    ],
    virtual: {
      interface: 'kube-lb0',
      type: 'bridge',
      addresses: 1,
      repairs: 0,
      obstacle: undefined,
      note: 'modprobe dummy',
    },
    sysctls: [{ ...sysctl, key: 'arp_ignore' }],
  });
  const shown = lines(document);
  assert.ok(shown.length <= 24 && shown.every(({ length }) => length <= 80), shown.join('\n'));
  assert.deepEqual(renderStatus(document, plainPaint, { columns: 80, rows: 23 }).split('\n'), shown);
  for (const detail of [/modprobe/, /arp_ignore/, /token/, /SINCE/]) {
    assert.doesNotMatch(shown.join('\n'), detail);
    assert.match(verboseLines(document).join('\n'), detail);
  }
});

test('renderStatus() prints no problem twice', () => {
  const [refused, full, printer, link] = ['ECONNREFUSED', 'the pool is full', 'a printer answers', 'no link'];
  const document = statusDocument({
    kubernetes: {
      ...statusDocument().kubernetes,
      reachable: false,
      error: refused,
      reflectors: [reflector({ phase: 'backing-off', error: `watch: ${refused}` })],
      allocator: { holder: undefined, self: false, error: `leases: ${refused}` },
    },
    services: [{ name: 'a/web', addresses: [], state: 'refused', reason: full }],
    pools: [
      {
        name: 'p',
        addresses: ['192.0.2.1'],
        family: 'v4',
        families: [],
        size: '1',
        allocated: 0,
        blocked: [{ ip: ip('192.0.2.1'), reason: printer }],
      },
    ],
    virtual: {
      interface: 'kube-lb0',
      type: undefined,
      addresses: 0,
      repairs: 0,
      obstacle: link,
      note: undefined,
    },
    problems: [
      problem('api-unreachable', { reason: refused }),
      problem('virtual-link', { reason: link }),
      problem('service-refused', { service: 'a/web', reason: full }),
      problem('pool-skips', { pool: 'p', address: '192.0.2.1', reason: printer }),
    ],
  });
  const text = renderStatus(document, plainPaint);
  for (const cause of [refused, full, printer, link])
    assert.equal(text.split(cause).length, 2, `${cause} in\n${text}`);
  assert.match(text, /^a\/web .* refused .* see warning above$/m);
});

test('renderStatus() keeps each part of the reason of a Service that no problem about that Service contains', () => {
  const refused = (name: string, reason: string) =>
    ({ name, addresses: [], state: 'refused', reason }) as const;
  const document = statusDocument({
    services: [refused('a/web', 'full'), refused('a/web-2', 'full; and more')],
    problems: [problem('service-refused', { service: 'a/web-2', reason: 'full' })],
  });
  const reasons = lines(document).flatMap((line) => /refused +- +(.*)/.exec(line)?.[1] ?? []);
  assert.deepEqual(reasons, ['full', 'see warning above; and more']);
  const ofOlderDaemon = { ...document, problems: document.problems.map(({ args: _, ...rest }) => rest) };
  assert.match(lines(ofOlderDaemon).join('\n'), /^a\/web-2 .* full; and more$/m);
});

test('a Service that waits for the allocator is pending, not allocated', () => {
  const services: ServiceStatus[] = [
    { name: 'default/shop', addresses: [], state: 'allocated', reason: 'waiting' },
  ];
  const text = renderStatus(statusDocument({ services }), plainPaint);
  assert.match(text, /1 Service: 1 pending$/m);
  assert.match(text, /^default\/shop +- +pending /m);
});
