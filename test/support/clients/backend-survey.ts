import type { LabHost } from '../lab/lab-host.ts';
import { favoured } from '../lab/lab-process.ts';

/**
 * Finds which backends a client reaches at many addresses and ports, by TCP, UDP and SCTP. SCTP uses raw sockets, so that it needs no kernel
 * module: an INIT gets an ABORT, which conntrack translates like any reply.
 */

export type Target = { readonly ip: string; readonly protocol: string; readonly port: number };

export type Reached = {
  /** Sorted, as in `h1:9000 masqueraded`. */
  readonly backends: readonly string[];
  /** Whether every connection got an answer. The first one without an answer is the last. */
  readonly isComplete: boolean;
};

const COMMON = `
import json, resource, selectors, socket, struct, sys, time
from socket import AF_INET, AF_INET6, SOCK_DGRAM, SOCK_RAW, SOCK_STREAM
SCTP, INIT, ABORT = 132, 1, 6
resource.setrlimit(resource.RLIMIT_NOFILE, (resource.getrlimit(resource.RLIMIT_NOFILE)[1],) * 2)
events = selectors.DefaultSelector()
def opened(family, kind, protocol=0):
    new = socket.socket(family, kind, protocol); new.setblocking(False); return new
def watch(each, handle): events.register(each, selectors.EVENT_READ, handle)
def close(each): events.unregister(each); each.close()
def crc_of_byte(crc):
    for _ in range(8): crc = crc >> 1 ^ (0x82f63b78 if crc & 1 else 0)
    return crc
CRC32C = [crc_of_byte(byte) for byte in range(256)]
def sctp(source, destination, tag, kind, body):
    head = struct.pack('!HHI', source, destination, tag)
    chunk = struct.pack('!BBH', kind, 0, 4 + len(body)) + body + bytes(-len(body) % 4)
    crc = 0xffffffff
    for byte in head + bytes(4) + chunk: crc = crc >> 8 ^ CRC32C[(crc ^ byte) & 255]
    return head + struct.pack('<I', crc ^ 0xffffffff) + chunk
def read_sctp(raw):
    data, sender = raw.recvfrom(999)
    if raw.family == AF_INET: data = data[20:]
    return (sender[0], *struct.unpack('!HH', data[:4]), data[12], data[16:])
`;

/** Answers with its name, its port, and the client's address as it sees it. The client resets each connection, so no TIME_WAIT remains. */
const SERVER = `${COMMON}
name, ports = sys.argv[1], [int(port) for port in sys.argv[2:]]
def answer(port, peer): return f'{name}:{port} {peer}'.encode()
def on_tcp(listener):
    connection, peer = listener.accept()
    try: connection.send(answer(listener.getsockname()[1], peer[0]))
    except OSError: pass
    watch(connection, close)
def on_udp(udp):
    peer = udp.recvfrom(9)[1]; udp.sendto(answer(udp.getsockname()[1], peer[0]), peer)
def on_sctp(raw):
    peer, source, port, kind, body = read_sctp(raw)
    if kind == INIT and port in ports: raw.sendto(sctp(port, source, int.from_bytes(body[:4]), ABORT, answer(port, peer)), (peer, 0))
for family in AF_INET, AF_INET6:
    watch(opened(family, SOCK_RAW, SCTP), on_sctp)
    for port in ports:
        tcp, udp = opened(family, SOCK_STREAM), opened(family, SOCK_DGRAM)
        for each in tcp, udp:
            if family == AF_INET6: each.setsockopt(socket.IPPROTO_IPV6, socket.IPV6_V6ONLY, 1)
            each.bind(('', port))
        tcp.listen(4096); watch(tcp, on_tcp); watch(udp, on_udp)
print('listening', flush=True)
while True:
    for key, _ in events.select(): key.data(key.fileobj)
`;

/** Each target has one connection at a time. The survey ends after QUIET_ROUNDS waits without any answer. */
const CLIENT = `${COMMON}
ROUND_S, QUIET_ROUNDS = 0.5, 7
targets, next_port = json.load(sys.stdin), int(sys.argv[1])
waiting, quiet = {}, 0
raws = {family: opened(family, SOCK_RAW, SCTP) for family in (AF_INET, AF_INET6)}
def begin(target):
    global next_port
    family, to = AF_INET6 if ':' in target['ip'] else AF_INET, (target['ip'], target['port'])
    each = opened(family, SOCK_STREAM if target['protocol'] == 'TCP' else SOCK_DGRAM)
    if target['protocol'] == 'TCP': each.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack('ii', 1, 0))
    else: next_port += 1; each.bind(('', next_port))
    each.connect_ex(to)
    waiting[each] = target; watch(each, on_answer); send(each)
def send(each):
    target = waiting[each]
    try:
        if target['protocol'] == 'UDP': each.send(b'?')
        if target['protocol'] == 'SCTP':
            init = struct.pack('!IIHHI', 1, 65535, 1, 1, 1)
            raws[each.family].sendto(sctp(each.getsockname()[1], target['port'], 0, INIT, init), (target['ip'], 0))
    except OSError: pass
def end(each, answer):
    global quiet
    quiet = 0
    target, own = waiting.pop(each), each.getsockname()[0]
    close(each)
    if not answer: return
    backend, seen = answer.decode().split()
    target['answers'].append(backend if seen == own else backend + ' masqueraded')
    if len(target['answers']) < target['count']: begin(target)
def on_answer(each):
    try: answer = each.recv(99)
    except OSError: answer = None
    end(each, answer)
def on_sctp(raw):
    _, _, port, kind, body = read_sctp(raw)
    for each, target in list(waiting.items()):
        if kind == ABORT and target['protocol'] == 'SCTP' and each.getsockname()[1] == port: end(each, body.rstrip(bytes(1)))
for raw in raws.values(): watch(raw, on_sctp)
for target in targets: target['answers'] = []; begin(target)
while waiting and quiet < QUIET_ROUNDS:
    ready = events.select(ROUND_S)
    for key, _ in ready: key.data(key.fileobj)
    if not ready:
        quiet += 1
        for each in waiting: send(each)
print(json.dumps([{'backends': sorted(set(each['answers'])), 'isComplete': len(each['answers']) == each['count']} for each in targets]))
`;

/** `prefix` enters the network namespace of a pod. */
export async function startBackend(
  host: LabHost,
  prefix: readonly string[],
  name: string,
  ports: readonly number[],
): Promise<void> {
  const server = await host.spawn([
    ...prefix,
    ...favoured(['python3', '-c', SERVER, name, ...ports.map(String)]),
  ]);
  await server.waitForLine(/listening/);
}

export class SurveyClient {
  readonly name: string;
  readonly #host: LabHost;
  readonly #prefix: readonly string[];
  /** No UDP or SCTP flow reuses a source port: conntrack would send it where the earlier one went. They are below the ephemeral ports. */
  #lastPort = 10_300;

  constructor(name: string, host: LabHost, prefix: readonly string[] = []) {
    this.name = name;
    this.#host = host;
    this.#prefix = prefix;
  }

  /** Opens `count` connections to each target. */
  async survey(targets: readonly (Target & { readonly count: number })[]): Promise<readonly Reached[]> {
    const argv = [...this.#prefix, 'python3', '-c', CLIENT, String(this.#lastPort)];
    for (const { protocol, count } of targets) if (protocol !== 'TCP') this.#lastPort += count;
    const stdin = JSON.stringify(
      targets.map(({ ip, protocol, port, count }) => ({ ip, protocol, port, count })),
    );
    return JSON.parse((await this.#host.run(argv, { stdin })).stdout);
  }
}
