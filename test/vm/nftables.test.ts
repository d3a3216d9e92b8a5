import assert from 'node:assert/strict';
import { after, before, describe, test } from 'node:test';
import { fileURLToPath } from 'node:url';
import { gzipSync } from 'node:zlib';
import { waitFor } from '../support/wait.ts';
import type { Machine } from './support/machine.ts';
import { MachineLab } from './support/machine-lab.ts';
import { buildRepository } from './support/package.ts';
import { SKIP } from './support/requirements.ts';
import { configure, holds, serve, VIP } from './support/story.ts';

const PRINT_SAMPLES = fileURLToPath(new URL('support/nft-samples-program.ts', import.meta.url));
const CONTROL_PLANE = '10.77.0.100';
const TOML = `[firewall]
service_ports_only = true
[gossip]
insecure = true
[[address]]
name = "control-plane"
v4 = "${CONTROL_PLANE}"
check = "tcp://:6443"
timeout = "10s"
spread = true
[[pool]]
name = "default"
addresses = ["${VIP}"]
`;

/** Labs have the kernel of the machine that runs the tests, which may accept more than Debian 12's. */
describe('lbd’s nftables rules on the kernel of Debian 12', { skip: SKIP }, () => {
  let lab: MachineLab;
  let machine: Machine;

  before(async () => {
    lab = await MachineLab.start({ installed: await buildRepository('0.1.0') });
    machine = lab.machine('m1');
  });
  after(() => lab?.close());

  test('a saved copy of all tables loads, but only once the NIC of spread exists', async () => {
    const { stdout } = await lab.client.run([process.execPath, PRINT_SAMPLES, 'br7']);
    await machine.run(`base64 -d <<<${gzipSync(stdout).toString('base64')} | gunzip >/run/saved.nft`);
    assert.match(
      (await machine.run('nft -f /run/saved.nft', { mayFail: true })).stderr,
      /No such file or directory/,
    );
    assert.equal(
      await machine.output('ip link add br7 type bridge; nft -f /run/saved.nft && nft list tables'),
      '',
    );
  });

  test('the firewall decides about an [[address]] with spread, and the port filter closes a Service’s VIP', async () => {
    // Only DNAT leads from the VIP to the servers on port 6443.
    const servers = ['127.0.0.1:6443', `${machine.ip}:6443`, '8080'];
    await machine.run('mkdir -p /run/www; echo here >/run/www/index.html');
    for (const at of servers) await machine.run(`systemd-run --quiet busybox httpd -f -p ${at} -h /run/www`);
    await configure(lab, machine, TOML);
    await machine.run('systemctl enable --now lbd');
    assert.equal(await serve(lab), VIP);
    for (const ip of [VIP, CONTROL_PLANE]) await holds(machine, ip);
    const get = async (at: string, seconds = 60) =>
      (await lab.client.run(['curl', '-s', '-m', String(seconds), `http://${at}/`], { mayFail: true }))
        .stdout;
    await waitFor(async () => (await get(`${CONTROL_PLANE}:6443`)) === 'here\n', { describe: 'an answer' });
    await machine.run(`nft 'table inet host { chain input { type filter hook input priority 10;
      ct status dnat accept; iif lo accept; tcp dport 6443 reject with tcp reset; }; }'`);
    assert.equal(await get(`${CONTROL_PLANE}:6443`), '');
    // A new VIP is unfiltered until the filter's next update, which creates the table together with its sets.
    await machine.waitFor('nft list tables', {
      describe: 'the port filter',
      predicate: (tables) => tables.includes('ip lbd-ports'),
    });
    assert.deepEqual([await get(`${machine.ip}:8080`), await get(`${VIP}:8080`, 3)], ['here\n', '']);
    assert.doesNotMatch(await machine.journal('lbd', 1_000), /kernel re(?:fuses|jected)/);
  });
});
