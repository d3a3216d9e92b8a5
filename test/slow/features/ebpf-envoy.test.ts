import assert from 'node:assert/strict';
import { test } from 'node:test';
import { EbpfLab } from '../../support/ebpf-lab.ts';
import { SKIP } from '../../support/scenario.ts';
import { startEnvoy } from '../../support/stand-ins/cilium/envoy.ts';

/** Connects to each VIP, and sends its requests after a line of input. */
const CLIENT = `
import socket, sys
def answer(connection):
    connection.send(b'GET')
    try: return connection.recv(100).split()[-1].decode()
    except ConnectionResetError: return 'reset'
connections = [socket.create_connection((vip, 443)) for vip in sys.argv[1:]]
print('connected', flush=True)
input()
print('answers:', *map(answer, connections), flush=True)`;

for (const [isEnabled, answer] of [
  [true, 'proxy'],
  [false, 'reset'],
] as const)
  test(`connections to Envoy ${isEnabled ? 'survive drains with' : 'are reset by a drain without'} the program`, {
    skip: SKIP,
  }, async (t) => {
    const lab = await EbpfLab.start({ enabled: isEnabled });
    t.after(() => lab.close());
    await Promise.all(lab.cluster.hosts.map(startEnvoy));
    const vips = await lab.serve('ingress', 'Cluster', { servicePort: 443 });
    for (const owner of [lab.h3, lab.h1]) await lab.moveTo(owner);
    const client = await lab.cluster.client.spawn(['python3', '-c', CLIENT, ...vips]);
    await client.waitForLine(/connected/);
    for (const owner of [lab.h2, lab.h3]) await lab.moveTo(owner);
    client.write('\n');
    assert.equal(await client.waitForLine(/answers/), `answers: ${answer} ${answer}`);
  });
