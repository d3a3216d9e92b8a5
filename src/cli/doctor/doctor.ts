import { statfsSync } from 'node:fs';
import { hostname } from 'node:os';
import { parseConfig } from '../../config/parse.ts';
import { selectsNamespaces } from '../../config/pool-rules.ts';
import type { Config, ConfigListing } from '../../config/types.ts';
import type { Topic } from '../../daemon/messages/problem-kind.ts';
import { loadHostConfig } from '../../daemon/run/config-map/config-source.ts';
import type { Problem, StatusDocument } from '../../daemon/types.ts';
import { checkAccess } from '../../kube/io/credentials/access-check.ts';
import { askProxyMode, KUBE_PROXY_METRICS } from '../../kube/io/kube-proxy-metrics.ts';
import { errorText, LbdError } from '../../lib/errors.ts';
import { COMMIT, VERSION } from '../../lib/version.ts';
import { checkCilium } from '../check/check-cilium.ts';
import { checkExternalIpams } from '../check/check-external-ipam.ts';
import { checkHost } from '../check/check-host.ts';
import { checkHostPorts, hostPortSources } from '../check/check-host-ports.ts';
import { checkLro } from '../check/check-spread.ts';
import { observeHost } from '../check/observe-host.ts';
import { type CliIo, EXIT_FAILURE, EXIT_OK } from '../cli-io.ts';
import { asStatusDocument, fetchConfig, fetchStatus } from '../control-client.ts';
import { renderConfig } from '../render/render-config.ts';
import { colourPaint, plainPaint } from '../render/table.ts';
import { jsonText } from '../render/text.ts';
import { diagnoseApiServer } from './api-server.ts';
import { configObstacle, diagnoseConfiguration } from './configuration.ts';
import {
  type Diagnosis,
  diagnosesDocument,
  type Finding,
  finding,
  hasErrors,
  renderDiagnoses,
  statusFindings,
  topicOf,
} from './findings.ts';
import { diagnoseHost, type Room } from './host.ts';
import { diagnoseMembers } from './members.ts';
import { diagnoseOthers, hasRoutingDaemon, portObstacle } from './others.ts';
import { followPath } from './path.ts';
import { listeners, ownerOf, type Program, runningPrograms } from './processes.ts';
import { reachMembers } from './reach.ts';
import { diagnoseRouters } from './routers.ts';
import { type Daemon, diagnoseService, NOT_RUNNING } from './service.ts';
import { type RunProgram, runProgram, unitState } from './unit-state.ts';
import { addressesToAsk, askWire, diagnoseWire } from './wire.ts';

/** Time limit for all requests to the API server together. */
const API_TIMEOUT_MS = 2_500;

/** Why sections that need the daemon are skipped, by the daemon's state. The Service section gives the details. */
const SILENCE = {
  dead: NOT_RUNNING,
  hung: 'lbd is not responding',
  hidden: 'lbd cannot be queried',
} as const;

const STATUS_PROBLEMS_SHOWN_MAX = 3;

/** Doctor's sources outside lbd, which tests replace. */
export type DoctorSources = {
  readonly run: RunProgram;
  /** The path of procfs. */
  readonly proc: string;
  /** Queries this host's kube-proxy for its mode. Resolves with undefined if it does not respond. */
  readonly kubeProxyMode: () => Promise<string | undefined>;
};

const SOURCES: DoctorSources = {
  run: runProgram,
  proc: '/proc',
  kubeProxyMode: () => askProxyMode(KUBE_PROXY_METRICS),
};

/**
 * `lbctl doctor`: looks for the causes of problems, even if lbd is not running, and changes nothing. `file` is the configuration to
 * use if the daemon does not report one. Resolves with the exit status: 1 if there is an error.
 */
export async function doctor(
  socket: string,
  file: string,
  json: boolean,
  io: CliIo,
  sources: DoctorSources = SOURCES,
): Promise<number> {
  return report(await diagnose(socket, file, sources), json, io);
}

/** `lbctl doctor SUBJECT`: traces one VIP from its Service to its pods. Resolves with the exit status. */
export async function followAddress(
  socket: string,
  subject: string,
  json: boolean,
  io: CliIo,
): Promise<number> {
  return report(await followPath(socket, subject), json, io);
}

function report(diagnoses: readonly Diagnosis[], json: boolean, io: CliIo): number {
  io.out(
    json
      ? jsonText(diagnosesDocument(diagnoses))
      : renderDiagnoses(diagnoses, io.colour ? colourPaint : plainPaint),
  );
  return hasErrors(diagnoses) ? EXIT_FAILURE : EXIT_OK;
}

const REST = ['Host', 'API server', 'Members', 'Others', 'Wire'] as const;

async function diagnose(socket: string, file: string, sources: DoctorSources): Promise<readonly Diagnosis[]> {
  const [daemon, unit] = await Promise.all([askDaemon(socket), unitState(sources.run)]);
  const status = daemon.kind === 'runs' ? daemon.status : undefined;
  const running = status === undefined ? undefined : await fetchConfig(socket).catch(ignoreFailure);
  const source = status?.config.file ?? file;
  const loaded = loadHostConfig(source);
  const config = loaded.ok ? loaded.value.config : running && configOf(running);
  const isDead = daemon.kind === 'dead';
  const programs = runningPrograms(sources.proc);
  const obstacle = isDead
    ? (configObstacle(loaded) ?? (config && takenPort(config, programs, sources.proc)))
    : undefined;
  const begin = [
    diagnoseService(daemon, unit, { version: VERSION, commit: COMMIT }, obstacle),
    // If lbd is down because of an invalid file, the Service section already reports that.
    ...(isDead && obstacle !== undefined && !loaded.ok
      ? []
      : [diagnoseConfiguration(source, loaded, running, status?.problems ?? [], livingHosts(status))]),
  ];
  if (config === undefined)
    return [
      ...begin,
      ...REST.map((title) => ({
        title,
        cause: obstacle === undefined ? 'no configuration is available' : `${source} is not valid`,
      })),
    ];
  const found = [...begin, ...(await inspect(socket, config, daemon, programs, sources))];
  return [...found, ...otherProblems(status?.problems ?? [], hasErrors(found))];
}

function livingHosts(status: StatusDocument | undefined): number {
  return (status?.election?.members ?? []).filter(({ state }) => state === 'alive').length;
}

/** Runs all checks that need a valid configuration. */
async function inspect(
  socket: string,
  config: Config,
  daemon: Daemon,
  programs: readonly Program[],
  sources: DoctorSources,
): Promise<readonly Diagnosis[]> {
  const status = daemon.kind === 'runs' ? daemon.status : undefined;
  const problems = status?.problems ?? [];
  const [observed, access, reached, asked, registers, kubeProxy] = await Promise.all([
    observeHost(config),
    checkAccess({
      config: config.kubernetes,
      node: config.host.node,
      stateDirectory: config.state.directory,
      selectsNamespaces: selectsNamespaces(config.pools),
      hasEgress: config.egress !== undefined,
      isOffline: false,
      timeoutMs: API_TIMEOUT_MS,
    }),
    reachMembers(status?.election?.members ?? []),
    status === undefined ? [] : askWire(socket, addressesToAsk(status)),
    checkExternalIpams(config, false),
    sources.kubeProxyMode(),
  ]);
  const nodes = access.api?.kind === 'answers' ? access.api.nodes : undefined;
  const hasCalico = nodes?.some((node) => node.hasCalico === true) === true;
  // Once routed VIPs exist, leave the warning to the status, which also knows what other hosts advertise.
  const hasRoutedVips = status?.addresses.some(({ kind }) => kind === 'virtual') === true;
  const mayBeAdvertised = config.bgp !== undefined || hasRoutingDaemon(programs) || hasRoutedVips;
  const sections = [
    ...checkHost(config, observed, hasCalico, mayBeAdvertised),
    checkLro(config, observed),
    await checkHostPorts(config, kubeProxy, hostPortSources(config, false)),
    checkCilium(config, observed, nodes),
  ];
  const { diagnosis, cutOff } = diagnoseHost(config, observed, sections, roomIn(config), status);
  const seen = typeof observed === 'string' ? undefined : observed;
  /** Builds a section that needs the daemon's status, or marks it as skipped. */
  const fromDaemon = (title: string, ask: (known: StatusDocument) => Diagnosis): Diagnosis => {
    if (cutOff !== undefined) return { title, cause: cutOff };
    if (daemon.kind === 'runs') return ask(daemon.status);
    return { title, cause: SILENCE[daemon.kind] };
  };
  const routers = diagnoseRouters(status?.bgp?.peers.length, statusFindings(problems, 'Routers'), registers);
  return [
    diagnosis,
    diagnoseApiServer(config, access, seen?.host.ownAddresses, cutOff),
    fromDaemon('Members', ({ election }) => diagnoseMembers(election, problems, reached)),
    diagnoseOthers(programs, seen?.links ?? [], kubeProxy),
    fromDaemon('Wire', () => diagnoseWire(asked)),
    ...(routers === undefined ? [] : [routers]),
  ];
}

/** The problem topics that have their own section in doctor's output. */
const SECTIONS: ReadonlySet<Topic | undefined> = new Set<Topic>(['Hosts', 'Configuration', 'Routers']);

/** The first few problems of `lbctl status` that no other section shows. After an error, omits warnings, which it has probably caused. */
export function otherProblems(problems: readonly Problem[], isAfterError = false): readonly Diagnosis[] {
  const others = problems.filter(
    ({ code, severity }) => !SECTIONS.has(topicOf(code)) && (severity === 'error' || !isAfterError),
  );
  const [first] = others;
  if (first === undefined) return [];
  const shown = others.slice(0, STATUS_PROBLEMS_SHOWN_MAX);
  const findings = shown.map(({ severity, text, remedy }) => finding(severity, text, remedy));
  const rest = others.slice(shown.length);
  const worst = rest.some(({ severity }) => severity === 'error') ? 'error' : 'warning';
  const more = rest.length > 0 ? [finding(worst, `and ${rest.length} more`, 'lbctl status')] : [];
  return [{ title: 'Status', summary: '', findings: [...findings, ...more] }];
}

function takenPort(config: Config, programs: readonly Program[], proc: string): Finding | undefined {
  return portObstacle(config, listeners(proc), ({ inode }) => ownerOf(inode, programs, proc));
}

async function askDaemon(socket: string): Promise<Daemon> {
  try {
    return { kind: 'runs', status: asStatusDocument(await fetchStatus(socket)) };
  } catch (error) {
    if (!(error instanceof LbdError)) throw error;
    const why = errorText(error);
    if (error.code === 'control.denied' || error.code === 'control.version') return { kind: 'hidden', why };
    return error.code === 'control.timeout' ? { kind: 'hung', why } : { kind: 'dead' };
  }
}

function ignoreFailure(error: unknown): undefined {
  if (!(error instanceof LbdError)) throw error;
}

/** Rebuilds the running configuration from the daemon's listing, because the file may have become invalid. */
function configOf(listing: ConfigListing): Config | undefined {
  const parsed = parseConfig(renderConfig(listing, plainPaint), 'lbd', { hostName: hostname() });
  return parsed.ok ? parsed.value.config : undefined;
}

/** The free space in the state directory; undefined until lbd has created the directory. */
function roomIn({ state }: Config): Room | undefined {
  try {
    const { bavail, bsize, files, ffree } = statfsSync(state.directory);
    return { directory: state.directory, bytes: bavail * bsize, files: files === 0 ? undefined : ffree };
  } catch {
    return undefined;
  }
}
