import assert from 'node:assert/strict';
import { test } from 'node:test';
import { checkSourceRoutes } from '../../../../src/cli/check/check-source-routes.ts';
import type { Nic } from '../../../../src/iface/host/nic.ts';
import { EMPTY_HOST, type HostView } from '../../../../src/iface/host/nic-selection.ts';
import type { Service } from '../../../../src/kube/types.ts';
import type { Ip } from '../../../../src/lib/ip.ts';
import { fail, ok, type Result } from '../../../../src/lib/result.ts';
import { service } from '../../features/dead-nodes/cluster-view.ts';
import { prefix } from '../../iface/routed-kernel.ts';

const NIC = { ifIndex: 2, name: 'eth0', up: true, subnets: [prefix('10.0.0.0/24')] } as unknown as Nic;
const HOST: HostView = {
  ...EMPTY_HOST,
  nics: [NIC],
  selected: { v4: new Set([NIC.ifIndex]), v6: new Set() },
  ownAddresses: new Map([['10.0.0.1' as Ip, 'eth0']]),
};
const NFT_RULE = 'fib daddr . iif type != { local, broadcast, multicast } drop';
const nft = (rule: string, family = 'inet') => ({
  nft: `table ${family} filter {\n\tchain prerouting {\n\t\t${rule}\n\t}\n}\n`,
});
const web = (range: string, ip = '10.0.0.200') =>
  ok([service('web', { loadBalancerSourceRanges: [range] }, [{ ip }])]);

async function said(
  outputs: Readonly<Record<string, string>>,
  services: Result<readonly Service[], string> = web('10.0.0.0/8'),
  length: 'host' | 'subnet' = 'host',
  host = HOST,
): Promise<string> {
  const sources = { run: (name: string) => ok(outputs[name] ?? ''), services: async () => services };
  const { remarks } = await checkSourceRoutes({ local: { prefix: length } }, { host }, sources);
  return remarks.map(({ severity, text }) => `${severity}: ${text}`).join('\n');
}

test('checkSourceRoutes() warns about a strong-host rule, and names the Service and the fix', async () => {
  for (const rule of [
    NFT_RULE,
    'fib daddr . iif type local accept',
    'fib daddr . iif type unicast drop',
    'fib daddr . mark . iif type != local drop',
  ])
    assert.match(
      await said(nft(rule)),
      /^warning: .* clients of \w+\/web .* remove "\. iif" from it\.$/,
      rule,
    );
  const iptables =
    '*raw\n-A PREROUTING -i eth0 -m addrtype ! --dst-type LOCAL --limit-iface-in -j DROP\nCOMMIT\n';
  for (const program of ['iptables-save', 'iptables-legacy-save'])
    assert.match(await said({ [program]: iptables }), /^warning: .* remove "--limit-iface-in" from it\.$/);
});

test('checkSourceRoutes() ignores rules that a source route does not affect', async () => {
  for (const outputs of [
    nft('fib daddr type local jump nodeports'),
    nft('fib saddr . iif oif missing drop'),
    nft('fib daddr . iif type { broadcast, multicast } drop'),
    nft(`meta nfproto ipv6 ${NFT_RULE}`),
    nft(NFT_RULE, 'ip6'),
    { nft: nft('fib daddr . iif type local accept').nft.replace('filter', 'lbd-ports') },
    { 'iptables-save': '-A KUBE-SERVICES -m addrtype --dst-type LOCAL -j KUBE-NODEPORTS' },
    { 'iptables-save': '-A cali-POSTROUTING -m addrtype ! --src-type LOCAL --limit-iface-out -j MASQUERADE' },
  ])
    assert.equal(await said(outputs), '', JSON.stringify(outputs));
  assert.equal(await said(nft(NFT_RULE), undefined, 'subnet'), '');
});

test('checkSourceRoutes() does not warn unless it knows a Service whose VIP gets a route', async () => {
  assert.match(await said(nft(NFT_RULE), web('192.0.2.0/24')), /^note: /);
  assert.match(await said(nft(NFT_RULE), web('10.0.0.0/8', '198.51.100.1')), /^note: /);
  assert.match(await said(nft(NFT_RULE), fail('timeout')), /^unseen: .*: timeout\.$/);
});

test('checkSourceRoutes() reports nothing for a Wi-Fi NIC, whose VIPs need no route', async () => {
  const host: HostView = { ...HOST, nics: [{ ...NIC, isWireless: true }] };
  assert.equal(await said(nft(NFT_RULE), undefined, 'host', host), '');
});
