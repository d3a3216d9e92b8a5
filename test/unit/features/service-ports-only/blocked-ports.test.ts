import assert from 'node:assert/strict';
import { test } from 'node:test';
import { diagnoseBlockedPorts } from '../../../../src/cli/doctor/blocked-ports.ts';
import { hasErrors, renderDiagnoses } from '../../../../src/cli/doctor/findings.ts';
import type { Resource } from '../../../../src/cli/import/types.ts';
import { describeBlockedPorts } from '../../../../src/cli/setup/blocked-ports.ts';
import { parseConfig } from '../../../../src/config/parse.ts';
import { blockedPortsAt, type VipPorts } from '../../../../src/features/service-ports-only/vip-ports.ts';
import {
  blockedPortsText,
  type ListeningSocket,
  MAX_PORTS_NAMED,
  shortlistText,
} from '../../../../src/lib/listening-ports.ts';
import { plainPaint } from '../../../../src/lib/text/table.ts';
import { IPPROTO_TCP } from '../../../../src/sys/constants.ts';
import { ip } from '../../ipam/fixtures.ts';

const [V4, V6] = [ip('192.0.2.1'), ip('2001:db8::1')];

function socket(bound: string, port: number, more: Partial<ListeningSocket> = {}): ListeningSocket {
  return { protocol: 'TCP', ip: ip(bound), port, isV6Only: false, isBoundToLoopback: false, ...more };
}

function blocked(sockets: readonly ListeningSocket[], vip = V4, ports: VipPorts = []): string | undefined {
  const shortlist = blockedPortsAt(vip, { ports }, sockets);
  return shortlist && shortlistText(shortlist);
}

test('only sockets that a client of the VIP could reach count as blocked', () => {
  const sockets = [
    socket('0.0.0.0', 1),
    socket('::', 2),
    socket('0.0.0.0', 2),
    socket('::', 3, { isV6Only: true }),
    socket(V4, 4, { protocol: 'UDP' }),
    socket(V6, 5),
    socket('::ffff:c000:201', 6),
    socket('::ffff:0:0', 7),
    socket('::', 8),
    ...['127.0.0.1', '::1', '192.0.2.2', '2001:db8::2', '::ffff:7f00:1'].map((bound) => socket(bound, 9)),
    socket('::', 10, { isBoundToLoopback: true }),
  ];
  assert.equal(blocked(sockets), '1/tcp, 2/tcp, 4/udp, 6/tcp, 7/tcp, 8/tcp');
  assert.equal(blocked(sockets, V6), '2/tcp, 3/tcp, 5/tcp, 8/tcp');
});

test("the filter's list decides, by protocol and port", () => {
  const [tcp, udp] = [socket('::', 53), socket('::', 53, { protocol: 'UDP' })];
  const listed = [{ protocol: IPPROTO_TCP, port: 53 }];
  assert.equal(blocked([tcp, udp], V4, listed), '53/udp');
  assert.equal(blocked([tcp], V4, listed), undefined);
  assert.equal(blocked([tcp, udp], V4, 'all'), undefined);
  assert.equal(blocked([tcp, udp], V4, 'unlisted'), '53/tcp, 53/udp');
});

test("the list is bounded, and names applications before the node's servers and UDP clients", () => {
  const clients = Array.from({ length: 1_000 }, (_, at) => socket('::', 40_000 + at, { protocol: 'UDP' }));
  const sockets = [
    ...clients,
    socket('::', 22),
    socket('::', 50_000),
    socket('::', 514, { protocol: 'UDP' }),
  ];
  assert.equal(blockedPortsAt(V4, { ports: [] }, sockets)?.ports.length, MAX_PORTS_NAMED);
  assert.match(
    blocked(sockets) ?? '',
    /^514\/udp, 50000\/tcp, 22\/tcp \(SSH\), 40000\/udp, .* and 991 more$/,
  );
});

test('the text about many VIPs is bounded', () => {
  const vips = Array.from({ length: 200 }, (_, at) => ({
    ip: ip(`192.0.2.${at}`),
    blockedPorts: { ports: [socket('::', Math.max(at, 100))], count: 1 },
  }));
  assert.equal(
    blockedPortsText(vips),
    'at 192.0.2.0, 192.0.2.1, 192.0.2.2 and 98 more: 100/tcp; at 192.0.2.101: 101/tcp; at 192.0.2.102: 102/tcp; ' +
      'and some at 192.0.2.103, 192.0.2.104, 192.0.2.105 and 94 more',
  );
});

test('doctor reports blocked ports as healthy, and has no section without any', () => {
  const diagnoses = diagnoseBlockedPorts([
    { ip: V4, blockedPorts: { ports: [socket('::', 22)], count: 1 } },
    { ip: V6 },
  ]);
  assert.match(
    renderDiagnoses(diagnoses, plainPaint),
    /^ok +Port filter .* at 192\.0\.2\.1: 22\/tcp \(SSH\)\n$/,
  );
  assert.ok(!hasErrors(diagnoses));
  assert.deepEqual(diagnoseBlockedPorts([{ ip: V6 }]), []);
});

test('setup lists what no Service on a VIP of the imported pools has opened, unless the filter is off', async () => {
  const service = (name: string, vip: string, port: number) => {
    const body = {
      metadata: { namespace: 'a', name, resourceVersion: '1' },
      spec: { type: 'LoadBalancer', ports: [{ protocol: 'TCP', port }] },
      status: { loadBalancer: { ingress: [{ ip: vip }] } },
    };
    return { type: 'Service', body } as unknown as Resource;
  };
  const services = [service('web', V4, 80), service('tls', V4, 443), service('foreign', '198.51.100.1', 80)];
  const describe = (more: string) => {
    const parsed = parseConfig(`[[pool]]\naddresses = ["192.0.2.0/28"]\n${more}`, '', { hostName: 'h1' });
    assert.ok(parsed.ok);
    return describeBlockedPorts(
      parsed.value.config,
      services,
      [80, 443, 8_443].map((port) => socket('::', port)),
    );
  };
  const [section] = await describe('');
  assert.match(section?.remarks[0]?.text ?? '', /ports at 192\.0\.2\.1: 8443\/tcp\.$/);
  assert.deepEqual(await describe('[firewall]\nservice_ports_only = false'), []);
});
