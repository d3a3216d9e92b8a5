/**
 * Finds a BIRD or FRR on this host that is configured with one of lbd's sessions. The daemon cannot see such a program while the router
 * refuses it, because its connections last only milliseconds.
 */

import { BGP_PORT } from '../../bgp/io/other-programs.ts';
import { mayBePredecessor, programOf } from '../../bgp/io/program-names.ts';
import type { Compat } from '../../lib/compat.ts';
import { BOTH_FAMILIES, type Ip, parseIp } from '../../lib/ip.ts';
import { readStateFile } from '../../sys/files/state-file.ts';
import { socketsOf } from '../../sys/sockets/socket-queries.ts';
import { ownerOf, type Program, runningPrograms } from '../doctor/processes.ts';
import { type Remark, unseen, warning } from './check-report.ts';

const MAX_CONFIG_BYTES = 16 * 1024 * 1024;

/** Without `source`, the kernel chooses it. */
type Neighbour = { readonly router: Ip; readonly source: Ip | undefined };
type SpeakerConfig = { readonly file: string; readonly neighbours: readonly Neighbour[] };
type OtherSpeaker = { readonly program: string; readonly config: SpeakerConfig | undefined };
type OwnSession = Neighbour & { readonly name: string; readonly defaultSource: Ip | undefined };

export function describeOtherSpeaker(
  { program, config }: OtherSpeaker,
  sessions: readonly OwnSession[],
): readonly Remark[] {
  if (config === undefined)
    return [
      unseen(
        `whether ${program}, which listens on port ${BGP_PORT}, has the same peer and source IP as lbd: lbctl reads only the files of BIRD and FRR, and only as root.`,
      ),
    ];
  return sessions.flatMap(({ name, router, defaultSource, source = defaultSource }) => {
    const isSame = (other: Neighbour) =>
      other.router === router && (other.source ?? defaultSource) === source;
    if (source === undefined || !config.neighbours.some(isSame)) return [];
    return warning(
      `${name}: ${program} also has this peer, in its ${config.file}. The router accepts only one session from ${source}, ` +
        "so it refuses that program or drops lbd's session. Set a different source in [[bgp.peer]], or remove the peer from that program.",
    );
  });
}

/** The programs that listen on the BGP port, without the load balancer that lbd replaces. */
export function findOtherSpeakers(compat: Compat): readonly OtherSpeaker[] {
  const speakers = new Map<string, OtherSpeaker>();
  for (const family of BOTH_FAMILIES)
    for (const socket of socketsOf({ protocol: 'tcp', family, port: BGP_PORT })) {
      const program = programOf(socket);
      if (mayBePredecessor(program, compat)) continue;
      const owner = ownerOf(String(socket.inode), runningPrograms());
      const config = owner && readSpeakerConfig(owner);
      speakers.set(`${program} ${config?.file}`, { program, config });
    }
  return [...speakers.values()];
}

/** Reads the main configuration file as the process sees it, which may be in a container. `root` replaces /proc. */
export function readSpeakerConfig(
  { pid, name, command }: Program,
  root = '/proc',
): SpeakerConfig | undefined {
  const isBird = name === 'bird' || name === 'bird6';
  if (!isBird && name !== 'bgpd') return undefined;
  const named = (isBird ? / -c ?(\S+)/ : / (?:-f ?|--config_file[= ])(\S+)/).exec(command)?.[1];
  const defaults = isBird
    ? [`/etc/bird/${name}.conf`, `/etc/${name}.conf`]
    : ['/etc/frr/frr.conf', '/etc/frr/bgpd.conf'];
  for (const file of named === undefined ? defaults : [named])
    try {
      const text = readStateFile(
        `${root}/${pid}/${file.startsWith('/') ? 'root' : 'cwd'}/${file}`,
        MAX_CONFIG_BYTES,
      );
      return { file, neighbours: isBird ? birdNeighbours(text) : frrNeighbours(text) };
    } catch {
      // Try the next file. The report says if none was readable.
    }
  return undefined;
}

/** What a BGP protocol or template of BIRD sets. Another one can inherit it with `from`. */
type BirdOptions = {
  readonly router: Ip | undefined;
  readonly source: string | undefined;
  readonly isDisabled: boolean;
  readonly isInVrf: boolean;
};

function birdNeighbours(text: string): readonly Neighbour[] {
  const optionsByName = new Map<string | undefined, BirdOptions>();
  const blocks = text
    .replaceAll(/"[^"\n]*"|#.*|\/\*[\s\S]*?(?:\*\/|$)/g, '')
    .split(/\b(?=protocol\s|template\s)/);
  return blocks.flatMap((block) => {
    const [, kind, head = ''] = /^(protocol|template)\s+bgp\b([^{]*)/.exec(block) ?? [];
    if (kind === undefined) return [];
    const options = birdOptions(block, optionsByName.get(/\sfrom\s+(\w+)/.exec(head)?.[1]));
    optionsByName.set(/\w+/.exec(head)?.[0] ?? '', options);
    const { router, source, isDisabled, isInVrf } = options;
    return kind !== 'protocol' || router === undefined || isDisabled || isInVrf
      ? []
      : neighbourOf(router, source);
  });
}

function birdOptions(block: string, inherited: BirdOptions | undefined): BirdOptions {
  // A neighbour's IP, AS and port may each have a statement of their own.
  const [router = inherited?.router] = [...block.matchAll(/\bneighbor\s+([\w.:]+)/g)].flatMap(
    ([, word = '']) => parseIp(word) ?? [],
  );
  const [, source = inherited?.source] =
    /\b(?:source\s+address|local)\s+(?!as\b|port\b|role\b)([\w.:]+)/.exec(block) ?? [];
  const [, disabled] = /\bdisabled(\s*|\s+\w+\s*);/.exec(block) ?? [];
  // The VRF's name was a string, which is removed by now.
  const [, vrf] = /\bvrf\b(\s*|\s+default\s*);/.exec(block) ?? [];
  return {
    router,
    source,
    isDisabled:
      disabled === undefined ? inherited?.isDisabled === true : /^(?:|on|yes|1)$/.test(disabled.trim()),
    isInVrf: vrf === undefined ? inherited?.isInVrf === true : vrf.trim() === '',
  };
}

/** The running BGP instances of the default VRF. Other protocols have `neighbor` lines too, and indentation is optional. */
function frrBgpSections(text: string): readonly string[] {
  return text
    .split(/^[ \t]*(?=(?:router|mpls ldp|l2vpn)\s)/m)
    .filter((section) => /^router bgp\b(?!.* vrf (?!default\s))/.test(section))
    .filter((section) => !/^[ \t]*bgp shutdown\b/m.test(section));
}

function frrNeighbours(text: string): readonly Neighbour[] {
  const bgpText = frrBgpSections(text).join('');
  // `shutdown rtt` only takes down a peer that is slow.
  const lines = [...bgpText.matchAll(/^[ \t]*neighbor (\S+) (?!shutdown rtt )(\S+) ?(\S*)/gm)];
  const options = new Map(lines.map(([, peer, option, value]) => [`${peer} ${option}`, value]));
  return [...new Set(lines.map(([, peer = '']) => peer))].flatMap((peer) => {
    const group = options.get(`${peer} peer-group`);
    const read = (option: string) => options.get(`${peer} ${option}`) ?? options.get(`${group} ${option}`);
    const router = parseIp(peer);
    return router === undefined || read('shutdown') !== undefined
      ? []
      : neighbourOf(router, read('update-source'));
  });
}

/** Omits a neighbour whose source is a name, such as a NIC's, because that is probably not lbd's source. */
function neighbourOf(router: Ip, sourceText: string | undefined): readonly Neighbour[] {
  const source = parseIp(sourceText ?? '');
  return sourceText !== undefined && source === undefined ? [] : [{ router, source }];
}
