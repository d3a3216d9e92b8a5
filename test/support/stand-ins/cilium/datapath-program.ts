import assert from 'node:assert/strict';
import { closeSync, readdirSync, readFileSync } from 'node:fs';
import { createInterface } from 'node:readline';
import { type Ip, parsePrefix, writeIp } from '../../../../src/lib/ip.ts';
import { attachProgram, bpf, EbpfMap, loadProgram } from '../../../../src/sys/ebpf.ts';
import { INSTRUCTIONS } from './datapath.bpf.ts';

/**
 * A program for a host of the lab, which holds the maps and links of datapath.bpf.c. It answers each `Command` in its input
 * with its ID and the number of other programs on the ingress of the NICs.
 */

export type Backend = {
  readonly pod: string;
  /** For a pod on another node. */
  readonly snatSource?: string;
  /** Default: the kernel routes the packets. */
  readonly nic?: string | undefined;
};

/** Port 80 of TCP and UDP, which goes to port 8080 of the pods. */
export type Frontend = {
  readonly ip: string;
  readonly backends: readonly Backend[];
  readonly sourceRange?: string | undefined;
  /** The client's port modulo the number of backends selects the pod, instead of a random number. */
  readonly selectsByPort?: boolean;
};

/** Each list replaces the one before. */
export type Command = {
  readonly id: number;
  readonly devices?: readonly string[];
  /** With `devices`. */
  readonly podLink?: string | undefined;
  readonly frontends?: readonly Frontend[];
};

const BPF_PROG_QUERY = 16;
const BPF_TCX_INGRESS = 46;
const SERVICE_BYTES = 328;
const SERVICES = { type: 'hash', keyBytes: 16, valueBytes: SERVICE_BYTES, maxEntries: 256 } as const;
/** Entries never expire. The limit is above the size of any flood in a lab. */
const CONNECTIONS = { type: 'hash', keyBytes: 40, valueBytes: 44, maxEntries: 2 ** 19 } as const;

const services = EbpfMap.create({ ...SERVICES, name: 'lab_services' });
const noServices = EbpfMap.create({ ...SERVICES, name: 'lab_none' });
const connections = ['lab_requests', 'lab_replies'].map((name) => EbpfMap.create({ ...CONNECTIONS, name }));
let links: number[] = [];

const indexOf = (nic: string) => Number(readFileSync(`/sys/class/net/${nic}/ifindex`, 'utf8'));
const u32 = (value: number) => Buffer.from(Uint32Array.of(value).buffer);

function addressOf(ip: string): Buffer {
  const bytes = Buffer.alloc(16);
  writeIp(bytes, 0, ip as Ip);
  return bytes;
}

/** `struct service`. */
function serviceOf({ backends, sourceRange = '::/0', selectsByPort = false }: Frontend): Buffer {
  const range = parsePrefix(sourceRange);
  assert.ok(range.ok, sourceRange);
  const { network, length } = range.value;
  const fields = [
    addressOf(network),
    Uint8Array.from({ length: 16 }, (_, at) => 0xff00 >> Math.min(8, Math.max(0, length - 8 * at))),
    u32(Number(selectsByPort)),
    u32(backends.length),
    ...backends.flatMap(({ pod, snatSource = '::', nic }) => [
      addressOf(pod),
      addressOf(snatSource),
      u32(nic === undefined ? 0 : indexOf(nic)),
    ]),
  ];
  return Buffer.concat(fields, SERVICE_BYTES);
}

function serve(frontends: readonly Frontend[]): void {
  for (const frontend of frontends) services.set(addressOf(frontend.ip), serviceOf(frontend));
  for (const [key] of [...services.entries()])
    if (!frontends.some(({ ip }) => addressOf(ip).equals(key))) services.delete(key);
}

/** The old programs run until the new ones are attached. */
function attach(devices: readonly string[], podLink: string | undefined): void {
  const load = (map: EbpfMap) => loadProgram('lab_cilium', INSTRUCTIONS, [map, ...connections]);
  const [forAll, forReplies, old] = [load(services), load(noServices), links];
  links = devices.flatMap((nic) => [
    attachProgram(forAll, indexOf(nic), 'ingress', 'last'),
    attachProgram(forReplies, indexOf(nic), 'egress', 'last'),
  ]);
  if (podLink !== undefined) links.push(attachProgram(forReplies, indexOf(podLink), 'ingress', 'last'));
  for (const fd of [forAll, forReplies, ...old]) closeSync(fd);
}

function countPrograms(nic: string): number {
  const outputs = Buffer.alloc(128);
  bpf(BPF_PROG_QUERY, { 0: indexOf(nic), 4: BPF_TCX_INGRESS }, outputs);
  return outputs.readUInt32LE(24);
}

for await (const line of createInterface({ input: process.stdin })) {
  const { id, devices, podLink, frontends }: Command = JSON.parse(line);
  if (frontends !== undefined) serve(frontends);
  if (devices !== undefined) attach(devices, podLink);
  const nics = readdirSync('/sys/class/net').filter((name) => name.startsWith('eth'));
  const all = nics.reduce((sum, nic) => sum + countPrograms(nic), 0);
  process.stdout.write(`${id} ${all - nics.length}\n`);
}
