import assert from 'node:assert/strict';
import { after, before, describe, test } from 'node:test';
import { createLab, type Lab } from '../../support/lab/lab.ts';
import { addressesOf } from '../../support/lab/lab-api.ts';
import { type Lbd, lbdCommand } from '../../support/lab/lab-lbd.ts';
import { waitForRefusal } from '../../support/outcomes.ts';
import { BINARY, held, SKIP } from '../../support/scenario.ts';
import { storedService } from '../../support/stored-service.ts';

/**
 * A pool full of addresses that the cluster and its hosts depend on. They are in no host's subnet, so no ARP reply protects them.
 * Only .0 and .7 are free for Services. Each value is the source that lbd must name.
 */
const NEEDED = {
  '192.0.2.40': 'default/kubernetes',
  '198.51.100.1': 'kubeconfig',
  '198.51.100.2': '[[bgp.peer]]',
  '198.51.100.3': '/etc/resolv.conf',
  '198.51.100.4': 'netbox ([[ipam]])',
  '198.51.100.5': 'externalIPs of default/inside',
} as const;
/** Also a DNS server, but a Service already has this address. */
const KEPT = '198.51.100.6';

const naming = (ip: string, source: string) => new RegExp(`${RegExp.escape(ip)} .*${RegExp.escape(source)}`);

const TOML = `
[[pool]]
name = "careless"
addresses = ["198.51.100.0/29", "10.96.0.0/28", "10.244.7.0/30", "192.0.2.40/32"]

[[pool]]
name = "gateways"
addresses = ["203.0.113.0/30"]
auto_assign = false

[bgp]
asn = 64512

[[bgp.peer]]
address = "198.51.100.2"

[[ipam]]
name = "netbox"
type = "http"
url = "http://198.51.100.4"
owner = "lab"
`;

describe('a pool that contains protected addresses', { skip: SKIP }, () => {
  let lab: Lab;
  let lbd: Lbd;

  before(async () => {
    lab = await createLab({ hosts: { api: {}, h1: {} } });
    const [api, h1] = [lab.host('api'), lab.host('h1')];
    await lab.startApiServer();
    const rule = `ip daddr 198.51.100.1 dnat to ${api.ip}`;
    await api.run([
      'nft',
      `table ip far { chain in { type nat hook prerouting priority dstnat; ${rule}; }; }`,
    ]);
    await h1.ipBatch([`route add 198.51.100.1 via ${api.ip}`]);
    await h1.writeFile('/etc/resolv.conf', `nameserver 198.51.100.3\nnameserver ${KEPT}\n`, 0o644);
    await lab.apiServer.load(
      [
        {
          ...storedService('inside'),
          spec: { type: 'ClusterIP', externalIPs: ['198.51.100.5'], ports: [{ port: 80 }] },
        },
        storedService('dns', [KEPT]),
        {
          apiVersion: 'discovery.k8s.io/v1',
          kind: 'EndpointSlice',
          metadata: { namespace: 'default', name: 'kubernetes' },
          addressType: 'IPv4',
          endpoints: [{ addresses: ['192.0.2.40'] }],
          ports: [{ port: 6_443 }],
        },
      ],
      { checked: false },
    );
    const metadata = { name: 'n1' };
    const spec = { podCIDRs: ['10.244.7.0/24'], podCIDR: '10.244.7.0/24' };
    await lab.api.expect('POST', '/api/v1/nodes', { apiVersion: 'v1', kind: 'Node', metadata, spec });
    const kubeconfig = (await lab.kubeconfig()).replace(
      /server: https:\/\/[^:]+:(\d+)/,
      `server: https://198.51.100.1:$1\n    tls-server-name: ${api.ip}`,
    );
    lbd = await lab.startLbd('h1', { binary: BINARY, toml: TOML, kubeconfig });
  });
  after(() => lab?.[Symbol.asyncDispose]());

  test('Services get the other addresses, and one keeps the protected address that it already has', async () => {
    for (const [name, expected] of [
      ['first', '198.51.100.0'],
      ['second', '198.51.100.7'],
    ] as const) {
      await lab.api.createService({ name });
      assert.deepEqual((await lab.api.waitForAddresses(name)).addresses, [expected]);
    }
    await lab.api.createService({ name: 'third' });
    const { services, pools } = await lbd.waitForStatus(
      (status) => status.services.some(({ name, state }) => name === 'default/third' && state === 'refused'),
      { describe: 'a Service without an address' },
    );
    await waitForRefusal(lab.api, 'third', 'PoolExhausted');
    assert.match(services.find(({ name }) => name === 'default/third')?.reason ?? '', /careless.*: 3 /);
    assert.deepEqual(addressesOf(await lab.api.getService('dns')), [KEPT]);
    const blocked = new Map<string, string>(pools[0]?.blocked.map(({ ip, reason }) => [ip, reason]));
    assert.deepEqual(new Set(blocked.keys()), new Set(['10.96.0.0', '10.244.7.0', ...Object.keys(NEEDED)]));
    for (const [ip, source] of Object.entries(NEEDED))
      assert.match(blocked.get(ip) ?? '', naming(ip, source));
    assert.match(blocked.get('10.96.0.0') ?? '', /10\.96\.0\.0\/12.*clusterIP/);
    assert.match(blocked.get('10.244.7.0') ?? '', /10\.244\.7\.0\/24.*spec\.podCIDRs/);
    assert.deepEqual(
      pools[0]?.families?.map(({ used, taken, free }) => ({ used, taken, free })),
      [{ used: 3, taken: 26, free: '0' }],
    );
  });

  test('a Service that requests a protected address is refused with the reason', async () => {
    await lab.api.createService({ name: 'asks', annotations: { 'lbd.io/addresses': '198.51.100.3' } });
    await waitForRefusal(lab.api, 'asks', 'AddressTaken');
    const { services } = await lbd.waitForStatus(
      (status) => status.services.some(({ name, state }) => name === 'default/asks' && state === 'refused'),
      { describe: 'a refusal' },
    );
    assert.match(
      services.find(({ name }) => name === 'default/asks')?.reason ?? '',
      /^lbd\.io\/addresses .*198\.51\.100\.3 .*\/etc\/resolv\.conf/,
    );
  });

  test('a Service that had a protected address gets it back when it is recreated, and no other one does', async () => {
    await lab.api.deleteService('dns');
    await lab.api.createService({ name: 'other' });
    await lab.api.createService({ name: 'dns' });
    assert.deepEqual((await lab.api.waitForAddresses('dns')).addresses, [KEPT]);
    assert.deepEqual(addressesOf(await lab.api.getService('other')), []);
  });

  test('a Gateway gets the address of a pool that its controller writes into spec.externalIPs', async () => {
    await lab.api.createService({ name: 'gateway', spec: { externalIPs: ['203.0.113.2'] } });
    const { addresses } = await lab.api.waitForAddresses('gateway');
    assert.deepEqual(addresses, ['203.0.113.2']);
  });

  test('the host does not take the address of its router when another host gave it to a Service', async () => {
    await lab.apiServer.load([storedService('far', ['198.51.100.2'])], { checked: false });
    const { addresses } = await lbd.waitForStatus(
      (status) => status.addresses.some(({ ip, reason }) => ip === '198.51.100.2' && reason !== undefined),
      { describe: 'the address of the router' },
    );
    const { state, reason } = addresses.find(({ ip }) => ip === '198.51.100.2') ?? {};
    assert.equal(state, 'elsewhere');
    assert.match(reason ?? '', naming('198.51.100.2', '[[bgp.peer]]'));
    await held(lbd, KEPT);
    const { stdout } = await lab.host('h1').run(['ip', '-o', 'address', 'show', 'dev', 'kube-lb0']);
    assert.match(stdout, /198\.51\.100\.6/, 'a name server may be a Service');
    assert.doesNotMatch(stdout, /198\.51\.100\.2\//);
    await lab.api.deleteService('far');
  });

  test('lbctl status, pools and explain, and lbd check, name each address with the reason', async () => {
    const status = (await lbd.lbctl(['status'], { mayFail: true })).stdout;
    const { stdout: pools } = await lbd.lbctl(['pools', 'careless']);
    const check = await lab.host('h1').run([...lbdCommand('lbd', BINARY), 'check'], { mayFail: true });
    for (const [ip, source] of Object.entries(NEEDED)) {
      const expected = naming(ip, source);
      assert.match(pools, expected);
      assert.match((await lbd.lbctl(['explain', ip])).stdout, expected);
      // Without --services, the check does not read externalIPs.
      if (!source.includes('externalIPs')) assert.match(check.stdout, expected);
    }
    assert.match(status, /10\.96\.0\.0: .*10\.96\.0\.0\/12.*clusterIP/);
    assert.match(check.stdout, /careless: 10\.96\.0\.0 .*10\.96\.0\.0\/12.*clusterIP/);
    assert.match(check.stdout, /careless: 10\.244\.7\.0 .*10\.244\.7\.0\/24.*pod/);
  });
});
