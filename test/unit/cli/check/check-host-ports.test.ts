import assert from 'node:assert/strict';
import { test } from 'node:test';
import { checkHostPorts, MAX_CAPTURES_SHOWN } from '../../../../src/cli/check/check-host-ports.ts';
import { parseConfig } from '../../../../src/config/parse.ts';
import type { Service } from '../../../../src/kube/types.ts';
import { fail, ok, type Result } from '../../../../src/lib/result.ts';

/** test/slow/kubernetes/host-ports.test.ts has the real programs. */

const parsed = parseConfig('[[pool]]\nname = "a"\naddresses = ["10.0.0.200-10.0.0.250"]\n', 'lbd.toml', {
  hostName: 'h1',
});
const CONFIG = parsed.ok ? parsed.value.config : assert.fail();

function service(ip: string, port = 80, more: object = {}): Service {
  return {
    key: 'default/web',
    ingress: [{ ip }],
    ports: [{ protocol: 'TCP', port }],
    ...more,
  } as unknown as Service;
}

function iptables({ first = '', condition = '', hostIp = '' } = {}) {
  const save = String.raw`*nat
-A PREROUTING -m addrtype --dst-type LOCAL -j CNI-HOSTPORT-DNAT
${first && `-A CNI-HOSTPORT-DNAT ${first}`}
-A CNI-HOSTPORT-DNAT -p tcp -m comment --comment "dnat name: \"a -p udp -j RETURN\" id: \"1\"" -m multiport --dports 80,443 ${condition} -j CNI-DN-1
-A CNI-DN-1 -s 10.244.1.0/24 -p tcp -m tcp --dport 80 -j CNI-HOSTPORT-SETMARK
-A CNI-DN-1 ${hostIp} -p tcp -m tcp --dport 80 -j DNAT --to-destination 10.244.1.2:8080
COMMIT
`;
  return { 'iptables-save': ok(save) };
}

function nftables({ first = '', condition = '', hostIp = '' } = {}) {
  const table = `table ip cni_hostport {
\tchain hostports {
\t\t${first}
\t\t${hostIp} tcp dport 80 dnat to 10.244.1.2:8080 comment "return"
\t}

\tchain prerouting {
\t\ttype nat hook prerouting priority dstnat; policy accept;
\t\t${condition} fib daddr type local jump hostports
\t}
}
`;
  return { 'nft list tables': ok('table ip cni_hostport\n'), 'nft list table ip cni_hostport': ok(table) };
}

async function check(
  mode: string | undefined,
  outputs: Readonly<Record<string, Result<string, string>>>,
  services: readonly Service[] | string = [service('10.0.0.200')],
): Promise<string> {
  const { remarks } = await checkHostPorts(CONFIG, mode, {
    run: (name, args) => outputs[[name, ...args].join(' ')],
    services: async () => (typeof services === 'string' ? fail(services) : ok(services)),
  });
  return remarks.map(({ severity, text }) => `${severity}: ${text}`).join('\n');
}

const CAPTURED = /^warning: .* 10\.0\.0\.200:80\/tcp of default\/web \(to pod 10\.244\.1\.2:8080\), /;

test('a hostPort is reported unless it shares the iptables chain with kube-proxy, or there is no kube-proxy', async () => {
  assert.match(await check('nftables', iptables()), CAPTURED);
  assert.match(
    await check(undefined, { ...iptables(), 'nft list tables': ok('table ip kube-proxy\n') }),
    CAPTURED,
  );
  for (const mode of ['nftables', 'iptables', 'ipvs']) assert.match(await check(mode, nftables()), CAPTURED);
  for (const mode of ['iptables', 'ipvs', undefined]) assert.equal(await check(mode, iptables()), '');
  assert.equal(await check(undefined, nftables()), '');
});

test('rules that exclude the VIP clear the warning, and other conditions do not', async () => {
  for (const outputs of [
    iptables({ hostIp: '-d 10.0.0.11/32' }),
    iptables({ condition: '! -d 10.0.0.192/26' }),
    iptables({ condition: '-m iprange ! --dst-range 10.0.0.200-10.0.0.250' }),
    iptables({ condition: '-m set ! --match-set vips dst' }),
    iptables({ first: '-d 10.0.0.200/32 -p tcp -m tcp --dport 1:1024 -j ACCEPT' }),
    nftables({ hostIp: 'ip daddr 10.0.0.11' }),
    nftables({ condition: 'ip daddr != { 10.0.0.5, 10.0.0.192/26 }' }),
    nftables({ condition: 'ip daddr != @vips' }),
    nftables({ first: 'ip daddr 10.0.0.200-10.0.0.250 counter packets 0 bytes 0 return' }),
  ])
    assert.equal(await check('nftables', outputs), '', JSON.stringify(outputs));
  for (const outputs of [
    iptables({ hostIp: '-d 10.0.0.200/32' }),
    iptables({ condition: '! -d 10.0.0.201/32' }),
    iptables({ condition: '! -s 10.0.0.0/24' }),
    iptables({ first: '-s 10.0.0.5/32 -d 10.0.0.200/32 -j RETURN' }),
    nftables({ condition: 'iifname != "lo"' }),
    nftables({ first: 'ip daddr 10.0.0.200 udp dport 80 return' }),
    nftables({ first: 'jump hostports' }),
  ])
    assert.match(await check('nftables', outputs), CAPTURED, JSON.stringify(outputs));
});

test('only a port that kube-proxy serves at one of lbd’s VIPs is reported', async () => {
  const others = [
    service('10.0.0.200', 8080),
    service('10.0.0.200', 80, { ports: [{ protocol: 'UDP', port: 80 }] }),
    service('10.0.0.200', 80, { labels: { 'service.kubernetes.io/service-proxy-name': 'other' } }),
    service('10.0.0.100'),
    service('not an address'),
  ];
  assert.equal(await check('nftables', iptables(), others), '');
  const outlived = service('10.0.0.100', 80, { isIngressOwn: true });
  assert.match(await check('nftables', iptables(), [outlived]), /--dst-range 10\.0\.0\.100 -j RETURN$/);
});

test('many Services make one warning, with one command for their range', async () => {
  const many = Array.from({ length: MAX_CAPTURES_SHOWN + 2 }, (_, at) => service(`10.0.0.${200 + at}`));
  assert.match(
    await check('nftables', iptables(), many),
    /^[^\n]* and 2 more, [^&\n]*10\.0\.0\.200-10\.0\.0\.250 -j RETURN$/,
  );
});

test('unreadable rules are reported as not checked', async () => {
  assert.match(await check('nftables', { 'nft list tables': fail('EPERM') }), /^unseen: .*only root/);
  assert.match(await check('nftables', { 'iptables-save': fail('denied') }), /^unseen: .*: denied$/);
  assert.match(
    await check('nftables', { 'nft list tables': ok('table ip nat\n') }),
    /^unseen: .*iptables-save is not installed/,
  );
  assert.match(await check('nftables', {}), /^unseen: .*iptables-save is not installed/);
  assert.match(await check('nftables', iptables(), 'timed out'), /^unseen: .*: timed out$/);
  assert.equal(await check('nftables', { 'iptables-save': ok('') }, 'not asked'), '');
});
