import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import {
  checkFirewall,
  checkInvitePort,
  type FirewallSources,
} from '../../../../src/cli/check/check-firewall.ts';
import { parseConfig } from '../../../../src/config/parse.ts';
import type { Ip } from '../../../../src/lib/ip.ts';

const ETH0 = { name: 'eth0', subnets: [{ network: '10.0.0.0' as Ip, length: 24 }] };

/** As firewalld 1.3 prints them. */
const ROCKY = `public (active)
  target: default
  icmp-block-inversion: no
  interfaces: eth0
  sources: 
  services: cockpit dhcpv6-client ssh
  ports: 
  protocols: 
  forward: yes
  rich rules: 
`;
const FEDORA_WORKSTATION = ROCKY.replace('ports: ', 'ports: 1025-65535/udp 1025-65535/tcp');

function firewalld(zone: string): FirewallSources {
  const answers: Readonly<Record<string, string>> = {
    '--get-zone-of-interface=eth0': 'public\n',
    '--zone=public --list-all': zone,
  };
  return {
    run: (program, args) => (program === 'firewall-cmd' ? answers[args.join(' ')] : undefined),
    readFile: () => undefined,
  };
}

/** As ufw 0.36 writes them for `ufw allow ssh` and the given command. */
function ufw(...tuples: readonly string[]): FirewallSources {
  const files: Readonly<Record<string, string>> = {
    '/etc/ufw/ufw.conf': '# comment\nENABLED=yes\nLOGLEVEL=low\n',
    '/etc/default/ufw': 'IPV6=yes\nDEFAULT_INPUT_POLICY="DROP"\n',
    '/etc/ufw/user.rules': ['allow tcp 22 0.0.0.0/0 any 0.0.0.0/0 in', ...tuples]
      .map((tuple) => `### tuple ### ${tuple}\n-A ufw-user-input -j ACCEPT\n`)
      .join('\n'),
  };
  return { run: () => undefined, readFile: (path) => files[path] };
}

function told(sources: FirewallSources, port = 7946, nics = [ETH0]): readonly string[] {
  const text = `[gossip]\ninsecure = true\nport = ${port}\nseeds = ["10.1.0.11", "edge-2"]\n`;
  const parsed = parseConfig(text, 'f', { hostName: 'edge-1' });
  assert.ok(parsed.ok);
  return checkFirewall(parsed.value.config.gossip, nics, sources).remarks.map((remark) => remark.text);
}

describe('checkFirewall()', () => {
  it('reports a port that firewalld blocks, and the command that opens it', () => {
    const [text = '', ...others] = told(firewalld(ROCKY));
    assert.deepEqual(others, []);
    assert.match(text, /^firewalld blocks port 7946, .* To open it: /);
    assert.match(
      text,
      /: firewall-cmd --permanent --zone=public --add-service=lbd && firewall-cmd --reload$/,
    );
    assert.match(told(firewalld(ROCKY), 7000)[0] ?? '', /--add-port=7000\/udp --add-port=7000\/tcp/);
    const onlyUdp = ROCKY.replace('ports: ', 'ports: 7946/udp');
    assert.match(told(firewalld(onlyUdp))[0] ?? '', /^firewalld blocks port 7946/);
  });

  it('accepts a zone that opens the port by its service, a range or its target', () => {
    assert.deepEqual(told(firewalld(ROCKY.replace('cockpit', 'lbd'))), []);
    assert.deepEqual(told(firewalld(FEDORA_WORKSTATION)), []);
    assert.deepEqual(told(firewalld(ROCKY.replace('default', 'ACCEPT'))), []);
  });

  it('names the command for ufw, unless a rule allows the port', () => {
    assert.match(told(ufw())[0] ?? '', /^ufw blocks port 7946, .* To open it: ufw allow 7946$/);
    assert.match(told(ufw(), 7000)[0] ?? '', /ufw allow 7000$/);
    assert.deepEqual(told(ufw('allow any 7946 0.0.0.0/0 any 0.0.0.0/0 lbd - in')), []);
    assert.deepEqual(told(ufw('allow any any 0.0.0.0/0 any 10.0.0.0/24 in')), []);
    const udp = 'allow udp 7000:8000 0.0.0.0/0 any 0.0.0.0/0 in';
    assert.deepEqual(told(ufw(udp, 'allow tcp 7946 0.0.0.0/0 any 0.0.0.0/0 in')), []);
    assert.match(told(ufw(udp))[0] ?? '', /^ufw blocks port 7946/);
  });

  for (const [command, tuple, isOpen] of [
    ['allow from 10.42.0.0/16 to any', 'allow any any 0.0.0.0/0 any 10.42.0.0/16 in', false],
    ['allow to 10.43.0.0/16', 'allow any any 10.43.0.0/16 any 0.0.0.0/0 in', false],
    ['allow from any port 53', 'allow any any 0.0.0.0/0 53 0.0.0.0/0 in', false],
    ['allow in on cni0', 'allow any any 0.0.0.0/0 any 0.0.0.0/0 in_cni0', false],
    ['allow in on cali+', 'allow any any 0.0.0.0/0 any 0.0.0.0/0 in_cali+', false],
    ['allow out 7946', 'allow any 7946 0.0.0.0/0 any 0.0.0.0/0 out', false],
    ['allow out on eth0', 'allow any any 0.0.0.0/0 any 0.0.0.0/0 out_eth0', false],
    ['route allow in on eth0', 'route:allow any any 0.0.0.0/0 any 0.0.0.0/0 in_eth0', false],
    ['allow in on eth0', 'allow any any 0.0.0.0/0 any 0.0.0.0/0 in_eth0', true],
    ['allow in on eth+', 'allow any any 0.0.0.0/0 any 0.0.0.0/0 in_eth+', true],
    ['allow from 10.0.0.0/8', 'allow any any 0.0.0.0/0 any 10.0.0.0/8 in', true],
    ['allow from 10.0.0.12 to 10.0.0.11', 'allow any any 10.0.0.11 any 10.0.0.12 in', true],
    ['allow from 10.1.0.0/24 # has a seed', 'allow any any 0.0.0.0/0 any 10.1.0.0/24 in', true],
    ['allow log 7946 comment lbd', 'allow_log any 7946 0.0.0.0/0 any 0.0.0.0/0 in comment=6c6264', true],
  ] as const)
    it(`finds the port ${isOpen ? 'open' : 'closed'} after "ufw ${command}"`, () => {
      assert.equal(told(ufw(tuple)).length, isOpen ? 0 : 1);
    });

  it('requires a ufw rule for each NIC, or a general one on a host without a NIC in use', () => {
    const onEth0 = ufw('allow any 7946 0.0.0.0/0 any 0.0.0.0/0 in_eth0');
    assert.equal(told(onEth0, 7946, [ETH0, { ...ETH0, name: 'eth1' }]).length, 1);
    assert.equal(told(ufw(), 7946, []).length, 1);
    assert.deepEqual(told(ufw('allow any 7946 0.0.0.0/0 any 0.0.0.0/0 in'), 7946, []), []);
  });

  it('reads the rules of ufw for IPv6 for a NIC without IPv4', () => {
    const nics = [{ name: 'eth0', subnets: [{ network: '2001:db8::' as Ip, length: 64 }] }];
    const from = (source: string): FirewallSources => ({
      ...ufw(),
      readFile: (path) =>
        path === '/etc/ufw/user6.rules'
          ? `### tuple ### allow any 7946 ::/0 any ${source} in\n`
          : ufw().readFile(path),
    });
    assert.deepEqual(told(from('2001:db8::/64'), 7946, nics), []);
    assert.equal(told(from('2001:db8:42::/56'), 7946, nics).length, 1);
  });

  it('reports the check as skipped when only root may query the firewall', () => {
    const text = (firewall: string) => `whether ${firewall} blocks port 7946: only root can read its rules`;
    const files = ufw();
    const isHidden = (path: string) => path === '/etc/ufw/user.rules';
    assert.deepEqual(
      told({ ...files, readFile: (path) => (isHidden(path) ? undefined : files.readFile(path)) }),
      [text('ufw')],
    );
    const state = (_: string, args: readonly string[]) => (args[0] === '--state' ? 'running\n' : undefined);
    assert.deepEqual(told({ run: state, readFile: () => undefined }), [text('firewalld')]);
  });

  it('names the command that opens the port of lbctl invite for as long as it waits', () => {
    const toldOf = (sources: FirewallSources) =>
      checkInvitePort(7947, ETH0, 10, sources).map((remark) => remark.text);
    const [text = ''] = toldOf(firewalld(ROCKY));
    assert.match(text, /^firewalld blocks port 7947, so no host can join\. /);
    assert.match(text, /: firewall-cmd --zone=public --add-port=7947\/tcp --timeout=10m$/);
    assert.match(
      toldOf(ufw())[0] ?? '',
      /: ufw allow 7947\/tcp \(and afterwards: ufw delete allow 7947\/tcp\)$/,
    );
    // The service opens the port of gossip only.
    assert.equal(toldOf(firewalld(ROCKY.replace('cockpit', 'lbd'))).length, 1);
    assert.deepEqual(toldOf(firewalld(FEDORA_WORKSTATION)), []);
    assert.deepEqual(toldOf(ufw('allow tcp 7947 0.0.0.0/0 any 0.0.0.0/0 in')), []);
  });

  it('says nothing without a firewall, and without [gossip]', () => {
    assert.deepEqual(told({ run: () => undefined, readFile: () => undefined }), []);
    assert.deepEqual(checkFirewall(undefined, [ETH0], firewalld(ROCKY)).remarks, []);
  });
});
