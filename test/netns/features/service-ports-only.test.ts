import assert from 'node:assert/strict';
import { test } from 'node:test';
import { drainOwner } from '../../support/clients/follow-owner.ts';
import { Cluster } from '../../support/cluster.ts';
import { NO_FAULTS } from '../../support/lab/lab-api-server.ts';
import type { LabHost } from '../../support/lab/lab-host.ts';
import { lbdCommand } from '../../support/lab/lab-lbd.ts';
import { listed } from '../../support/nft-listing.ts';
import { BINARY, POOL, SKIP } from '../../support/scenario.ts';
import { Nodes } from '../../support/stand-ins/kube-proxy.ts';
import { ServiceManager } from '../../support/stand-ins/service-manager.ts';
import { TIMEOUT_MS, waitFor } from '../../support/wait.ts';

const OFF = '[firewall]\nservice_ports_only = false\n';
const [ROUTED, STATIC] = ['192.0.2.7', '10.77.0.100'];
const SSHD = `require('node:http').createServer((_, answer) => answer.end('sshd')).listen(22, () => console.log('listening'))`;
/** lbd detects kube-proxy by its metrics. */
const METRICS = `require('node:http').createServer((_, answer) => answer.end('kubeproxy_sync_proxy_rules_last_timestamp_seconds 1'))
  .listen(10249, '127.0.0.1', () => console.log('listening'))`;
/** A hostNetwork pod. Its Service lists only port 80. */
const POD = `const serve = (options) => new Promise((resolve) => require('node:http').createServer((_, answer) => answer.end()).listen(options, resolve));
  Promise.all([
    serve({ port: 80 }),
    serve({ port: 8443 }),
    serve({ port: 8444, host: '127.0.0.1' }),
    serve({ port: 8446, host: '::', ipv6Only: true }),
    new Promise((resolve) => require('node:dgram').createSocket('udp4').bind(5140, resolve)),
  ]).then(() => console.log('listening'))`;
const CACHE = '/var/lib/lbd/services.json';

async function answers(client: LabHost, ip: string, port: number, withinS: number): Promise<boolean> {
  const url = `http://${ip.includes(':') ? `[${ip}]` : ip}:${port}/`;
  return (
    (await client.run(['curl', '-gs', '--connect-timeout', String(withinS), url], { mayFail: true })).code ===
    0
  );
}

test("the host's ports are closed at the VIPs of Services, unless service_ports_only is false", {
  skip: SKIP,
}, async (context) => {
  const cluster = await Cluster.start({
    hosts: 2,
    pool: [...POOL, 'fd77::200-fd77::220', ROUTED],
    toml: `[[address]]\nname = "control-plane"\nv4 = "${STATIC}"\n`,
  });
  context.after(() => cluster.close());
  const { hosts, client, lab } = cluster;
  const nodes = await Nodes.start(hosts);
  for (const host of hosts) await (await host.spawn([process.execPath, '-e', SSHD])).waitForLine(/listening/);
  await cluster.startAll();
  const v4 = await cluster.serve({ name: 'v4', spec: { loadBalancerIP: '10.77.0.200' } });
  const v6 = await cluster.serve({ name: 'v6', spec: { ipFamilies: ['IPv6'] } });
  await lab.api.createService({ name: 'routed', spec: { loadBalancerIP: ROUTED } });
  await client.run(['ip', 'route', 'add', ROUTED, 'via', v4.owner.ip]);
  const vips = [v4.ip, v6.ip, ROUTED];
  await nodes.serve(Object.fromEntries(vips.map((vip) => [vip, 'Cluster'])));

  const untilOpen = async (ips: readonly string[], port: number): Promise<void> => {
    for (const ip of ips)
      await waitFor(() => answers(client, ip, port, TIMEOUT_MS / 4_000), { describe: `${ip} port ${port}` });
  };
  const assertNoSsh = async (ips: readonly string[]): Promise<void> =>
    assert.deepEqual(
      await Promise.all(ips.map((ip) => answers(client, ip, 22, 0.3))),
      ips.map(() => false),
    );
  const untilRules = async (isAsWanted: (ruleset: string) => boolean): Promise<void> => {
    for (const host of hosts)
      await waitFor(
        async () =>
          isAsWanted(
            (await host.run(['nft', 'list', 'ruleset'])).stdout
              .split(/^table /m)
              .filter((table) => table.includes('lbd-ports'))
              .join(),
          ),
        {
          describe: `the filter on ${host.name}`,
        },
      );
  };
  const reload = async (toml: string): Promise<void> => {
    for (const host of hosts) await cluster.lbd(host).reload(`${toml}${cluster.toml(host)}`);
  };

  await untilRules((rules) => vips.every((vip) => rules.includes(`${vip} . tcp . 80`)));
  await untilOpen(vips, 80);
  await untilOpen([STATIC, v4.owner.ip], 22);
  await assertNoSsh(vips);

  await drainOwner(cluster, v4.ip, v4.owner);
  await untilOpen([v4.ip], 80);
  await assertNoSsh([v4.ip]);

  await lab.api.patchService('v4', { spec: { ports: [{ port: 22 }] } });
  await untilRules(
    (rules) => rules.includes(`${v4.ip} . tcp . 22`) && !rules.includes(`${v4.ip} . tcp . 80`),
  );

  for (const [namespace, port, more] of [
    ['kube-system', 23, {}],
    ['default', 24, { clusterIP: 'None' }],
    ['default', 25, {}],
  ] as const) {
    const spec = { type: 'ClusterIP', externalIPs: [v4.ip], ports: [{ port }], ...more };
    await lab.api.createService({ namespace, name: `guest-${port}`, spec });
  }
  await untilRules((rules) => rules.includes(`${v4.ip} . tcp . 25`) && !/tcp \. 2[34]/.test(rules));

  await reload(OFF);
  await untilRules((rules) => rules === '');
  await untilOpen([v6.ip], 22);
  const { stdout } = await v4.owner.run([...lbdCommand('lbd', BINARY), 'check', '--offline'], {
    mayFail: true,
  });
  assert.match(stdout, /reachable .*VIPs .*22\/tcp \(SSH\)/);
});

test('explain and doctor name the listening ports that are blocked at a VIP', {
  skip: SKIP,
}, async (context) => {
  const cluster = await Cluster.start({ hosts: 1, pool: [...POOL, 'fd77::200-fd77::220'] });
  context.after(() => cluster.close());
  const host = cluster.lab.host('h1');
  const nodes = await Nodes.start([host]);
  await (await host.spawn([process.execPath, '-e', POD])).waitForLine(/listening/);
  await cluster.startAll();
  const v4 = await cluster.serve({ name: 'v4' });
  const v6 = await cluster.serve({ name: 'v6', spec: { ipFamilies: ['IPv6'] } });
  await nodes.serve({ [v4.ip]: 'Cluster', [v6.ip]: 'Cluster' });
  const lbctl = async (...args: string[]) =>
    (await host.run([...lbdCommand('lbctl', BINARY), ...args], { mayFail: true })).stdout;
  const podPortsIn = (text: string) => text.match(/\b(?:80|844\d|5140)\/(?:tcp|udp)/g)?.join(' ');
  const untilListed = (element: string, family = 'ip') =>
    waitFor(async () => (await listed(host, `table ${family} lbd-ports`)).includes(element), {
      describe: element,
    });
  const reaches = (port: number) => answers(cluster.client, v4.ip, port, TIMEOUT_MS / 1_000);

  await untilListed(v4.ip);
  await untilListed(v6.ip, 'ip6');
  assert.ok(await reaches(80));
  assert.ok(!(await answers(cluster.client, v4.ip, 8443, 0.3)));
  assert.equal(podPortsIn(await lbctl('explain', 'v4')), '5140/udp 8443/tcp');
  assert.equal(podPortsIn(await lbctl('explain', 'v6')), '8443/tcp 8446/tcp');
  for (const [subject, expected] of [
    [['v4'], '5140/udp 8443/tcp'],
    [[], '5140/udp 8443/tcp 8443/tcp 8446/tcp'],
  ] as const) {
    const { sections } = JSON.parse(await lbctl('doctor', ...subject, '--json'));
    const section = sections.find(({ title }: { title: string }) => title === 'Port filter');
    assert.deepEqual([section.state, podPortsIn(section.summary)], ['ok', expected]);
  }

  const doctor = await host.run([...lbdCommand('lbctl', BINARY), 'doctor'], { mayFail: true });
  assert.equal(doctor.code, 0, doctor.stdout);

  await cluster.lab.api.patchService('v4', {
    spec: { ports: [80, 8443].map((port) => ({ name: `p${port}`, port })) },
  });
  await untilListed(`${v4.ip} . tcp . 8443`);
  assert.ok(await reaches(8443));
  assert.equal(podPortsIn(await lbctl('explain', 'v4')), '5140/udp');
});

test('a VIP is not filtered while another program has it on the NIC, as kube-vip has a control plane VIP', {
  skip: SKIP,
}, async (context) => {
  const cluster = await Cluster.start({ hosts: 2, toml: '[kubernetes]\ncompat = ["kube-vip"]\n' });
  context.after(() => cluster.close());
  await cluster.startAll();
  const { ip, owner } = await cluster.serve({ name: 'web' });
  const [host = assert.fail()] = cluster.others(owner);
  await (await host.spawn([process.execPath, '-e', SSHD])).waitForLine(/listening/);
  const untilFiltered = () =>
    waitFor(async () => (await listed(host, 'table ip lbd-ports')).includes(ip), { describe: 'the filter' });
  await untilFiltered();

  await host.ipBatch([`addr add ${ip}/32 dev eth0`]);
  await cluster.client.ipBatch([`route add ${ip} via ${host.ip}`]);
  await waitFor(() => answers(cluster.client, ip, 22, 1), { describe: "the host's own server" });
  await host.ipBatch([`addr del ${ip}/32 dev eth0`]);
  await untilFiltered();
});

test('a stale filter is reported, and keeps host ports and NodePorts closed, also after a restart', {
  skip: SKIP || NO_FAULTS,
}, async (context) => {
  ServiceManager.build();
  const cluster = await Cluster.start({ hosts: 1, toml: '[firewall]\nservice_ports_only = true\n' });
  context.after(() => cluster.close());
  const { client, lab } = cluster;
  const host = lab.host('h1');
  const nodes = await Nodes.start([host]);
  for (const server of [SSHD, METRICS])
    await (await host.spawn([process.execPath, '-e', server])).waitForLine(/listening/);
  const lbd = await ServiceManager.start(lab, host, cluster.toml(host));
  const ports = (...numbers: number[]) => numbers.map((port) => ({ name: `p${port}`, port }));
  const cacheWith = (vip: string) =>
    waitFor(
      async () => {
        const cache = await host.readFile(CACHE);
        return cache.includes(vip) && cache;
      },
      { describe: `${vip} in the cache` },
    );
  const olderCache = await cacheWith((await cluster.serve({ name: 'older' })).ip);
  const { ip } = await cluster.serve({ name: 'git', spec: { ports: ports(22) } });
  await cacheWith(ip);
  const lbctl = async (command: string) =>
    (await host.run([...lbdCommand('lbctl', BINARY), command], { mayFail: true })).stdout;
  const untilLogged = (name: string, count: number) =>
    waitFor(
      () =>
        lbd.logs.filter(({ event, code }) => event === name && code === 'port-filter-stale').length === count,
      { describe: name },
    );
  const assertClosed = async () =>
    assert.deepEqual(await Promise.all([22, 80, 30_080].map((port) => answers(client, ip, port, 0.3))), [
      false,
      false,
      false,
    ]);

  await lab.apiServer.fault('fail', 401, { users: ['lbd'] }, 'Unauthorized');
  await lab.apiServer.fault('closeWatches');
  await untilLogged('problem.began', 1);
  for (const command of ['status', 'doctor'])
    assert.match(await lbctl(command), /service_ports_only filter is stale/);
  // kube-proxy follows the change, so it no longer hides the host's port 22.
  await lab.api.patchService('git', { spec: { ports: ports(80) } });
  await nodes.serve({ [ip]: 'Cluster' }, { nodePorts: { [ip]: 30_080 } });
  for (const port of [22, 30_080]) assert.ok(await answers(client, host.ip, port, TIMEOUT_MS / 1_000));
  await assertClosed();

  await host.writeFile(CACHE, olderCache);
  await lbd.restart('kill');
  await untilLogged('problem.began', 2);
  assert.deepEqual(await cluster.holders(ip), [host]);
  await assertClosed();

  await lab.apiServer.fault('clear');
  await untilLogged('problem.ended', 1);
  assert.ok(await answers(client, ip, 80, TIMEOUT_MS / 1_000));
  assert.doesNotMatch(await lbctl('status'), /stale/);
});
