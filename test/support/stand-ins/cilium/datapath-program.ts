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
  readonly snat?: { readonly source: string; readonly nic: string };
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
  readonly frontends?: readonly Frontend[];
};

const BPF_PROG_QUERY = 16;
const BPF_TCX_INGRESS = 46;
const SERVICE_BYTES = 328;
const SERVICES = { type: 'hash', keyBytes: 16, valueBytes: SERVICE_BYTES, maxEntries: 256 } as const;
/** Entries never expire. The limit is above the size of any flood in a lab. */
const CONNECTIONS = { type: 'hash', keyBytes: 40, valueBytes: 44, maxEntries: 2 ** 19 } as const;

const services = EbpfMap.create({ ...SERVICES, name: 'lab_services' });
const servicesByHook = { ingress: services, egress: EbpfMap.create({ ...SERVICES, name: 'lab_none' }) };
const connections = ['lab_requests', 'lab_replies'].map((name) => EbpfMap.create({ ...CONNECTIONS, name }));
let links: readonly number[] = [];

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
    ...backends.flatMap(({ pod, snat }) => [
      addressOf(pod),
      addressOf(snat?.source ?? '::'),
      u32(snat === undefined ? 0 : indexOf(snat.nic)),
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
function attach(devices: readonly string[]): void {
  const old = links;
  links = (['ingress', 'egress'] as const).flatMap((hook) => {
    const program = loadProgram('lab_cilium', INSTRUCTIONS, [servicesByHook[hook], ...connections]);
    const attached = devices.map((nic) => attachProgram(program, indexOf(nic), hook, 'last'));
    closeSync(program);
    return attached;
  });
  for (const link of old) closeSync(link);
}

function countPrograms(nic: string): number {
  const outputs = Buffer.alloc(128);
  bpf(BPF_PROG_QUERY, { 0: indexOf(nic), 4: BPF_TCX_INGRESS }, outputs);
  return outputs.readUInt32LE(24);
}

for await (const line of createInterface({ input: process.stdin })) {
  const { id, devices, frontends }: Command = JSON.parse(line);
  if (frontends !== undefined) serve(frontends);
  if (devices !== undefined) attach(devices);
  const nics = readdirSync('/sys/class/net').filter((name) => name.startsWith('eth'));
  const all = nics.reduce((sum, nic) => sum + countPrograms(nic), 0);
  process.stdout.write(`${id} ${all - links.length / 2}\n`);
}
