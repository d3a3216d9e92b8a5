import { statfsSync, statSync } from 'node:fs';
import { hostname } from 'node:os';
import { isDeepStrictEqual } from 'node:util';
import { parseConfig } from '../../config/parse.ts';
import { selectsNamespaces } from '../../config/pool-rules.ts';
import type { Config, ConfigListing } from '../../config/types.ts';
import { isInHeadline } from '../../daemon/messages/problems/headline.ts';
import { type Topic, topicOf } from '../../daemon/messages/problems/problem-codes.ts';
import { withoutSymptoms } from '../../daemon/messages/problems/root-causes.ts';
import { loadHostConfig } from '../../daemon/run/config-map/config-source.ts';
import type { Problem, StatusDocument } from '../../daemon/types.ts';
import { checkAccess } from '../../kube/io/credentials/access-check.ts';
import { fetchProxyMode, KUBE_PROXY_METRICS } from '../../kube/io/kube-proxy-metrics.ts';
import { errorText, LbdError } from '../../lib/errors.ts';
import { colourPaint, plainPaint } from '../../lib/text/table.ts';
import { COMMIT, VERSION } from '../../lib/version.ts';
import { groupId, SERVICE_GROUP } from '../../sys/files/group.ts';
import { BGP_TITLE } from '../check/check-bgp.ts';
import { IPAM_TITLE } from '../check/check-external-ipam.ts';
import { type CheckInputs, runChecks } from '../check/checks.ts';
import { readCiliumSettings } from '../check/cilium-settings.ts';
import { RETURN_PATH_TITLE } from '../check/describe-return-paths.ts';
import { observeHost } from '../check/observe-host.ts';
import { type CliIo, EXIT_FAILURE, EXIT_OK } from '../cli-io.ts';
import { asStatusDocument, fetchConfig, fetchStatus } from '../control-client.ts';
import { renderConfig } from '../render/render-config.ts';
import { jsonText } from '../render/text.ts';
import { diagnoseApiServer } from './api-server.ts';
import { diagnoseBlockedPorts } from './blocked-ports.ts';
import { configError, diagnoseConfiguration } from './configuration.ts';
import {
  type Diagnosis,
  diagnosesDocument,
  type Finding,
  finding,
  findingsOf,
  hasErrors,
  renderDiagnoses,
  statusFindings,
  toFinding,
} from './findings.ts';
import { diagnoseHost, type FreeSpace } from './host.ts';
import { diagnoseMembers } from './members.ts';
import { diagnoseNodes } from './nodes.ts';
import { diagnoseOthers, hasRoutingDaemon, portConflictFinding } from './others.ts';
import { diagnoseOwnVips, explainOwnVips, TRAFFIC_TITLE, testOwnVips } from './own-vips.ts';
import { tracePath } from './path.ts';
import { listeners, ownerOf, type Program, runningPrograms } from './processes.ts';
import { probeMembers } from './reach.ts';
import { returnPathOf } from './return-path-tests.ts';
import { diagnoseRouters } from './routers.ts';
import { type DaemonState, diagnoseService, NOT_RUNNING } from './service.ts';
import { type RunProgram, runProgram, unitState } from './unit-state.ts';
import { diagnoseWire, probeVips, vipsToProbe } from './wire.ts';

/** Time limit for each request to the API server. */
const API_TIMEOUT_MS = 2_500;

/** The reason that doctor gives for skipping a check that needs the daemon, for each state of the daemon. */
const SKIP_REASONS = {
  dead: NOT_RUNNING,
  hung: 'lbd is not responding',
  hidden: 'lbd cannot be queried',
} as const;

const MAX_STATUS_PROBLEMS = 3;

/** Doctor's access to system programs, /proc and kube-proxy. Tests pass fakes. */
export type DoctorSources = {
  readonly run: RunProgram;
  readonly proc: string;
  /** Queries this host's kube-proxy for its mode. Resolves with undefined if it does not respond. */
  readonly kubeProxyMode: () => Promise<string | undefined>;
};

const DEFAULT_SOURCES: DoctorSources = {
  run: runProgram,
  proc: '/proc',
  kubeProxyMode: () => fetchProxyMode(KUBE_PROXY_METRICS),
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
  sources: DoctorSources = DEFAULT_SOURCES,
): Promise<number> {
  return printDiagnoses(await diagnose(socket, file, sources), json, io);
}

/** `lbctl doctor SUBJECT`: traces one VIP from its Service to its pods. Resolves with the exit status. */
export async function traceVip(socket: string, subject: string, json: boolean, io: CliIo): Promise<number> {
  return printDiagnoses(await tracePath(socket, subject), json, io);
}

function printDiagnoses(diagnoses: readonly Diagnosis[], json: boolean, io: CliIo): number {
  const paint = io.colour ? colourPaint : plainPaint;
  io.out(json ? jsonText(diagnosesDocument(diagnoses)) : renderDiagnoses(diagnoses, paint));
  return hasErrors(diagnoses) ? EXIT_FAILURE : EXIT_OK;
}

const CONFIG_DEPENDENT_TITLES = ['Host', 'API server', 'Members', 'Others', 'Wire'] as const;

async function diagnose(socket: string, file: string, sources: DoctorSources): Promise<readonly Diagnosis[]> {
  const [daemon, unit] = await Promise.all([queryDaemon(socket), unitState(sources.run)]);
  const status = daemon.kind === 'runs' ? daemon.status : undefined;
  const runningConfig = status === undefined ? undefined : await fetchConfig(socket).catch(ignoreFailure);
  const source = status?.config.file ?? file;
  const loaded = loadHostConfig(source);
  const config = loaded.ok ? loaded.value.config : runningConfig && configOf(runningConfig);
  const isDead = daemon.kind === 'dead';
  const programs = runningPrograms(sources.proc);
  const startupError = isDead
    ? (configError(loaded) ?? (config && portConflict(config, programs, sources.proc)))
    : undefined;
  const firstSections = [
    diagnoseService(daemon, unit, { version: VERSION, commit: COMMIT }, startupError),
    // Omit the Configuration section if an invalid file keeps lbd from starting: `diagnoseService()` has just reported that error.
    ...(isDead && startupError !== undefined && !loaded.ok
      ? []
      : [
          diagnoseConfiguration(source, loaded, runningConfig, status?.problems ?? [], liveHostCount(status)),
        ]),
  ];
  if (config === undefined)
    return [
      ...firstSections,
      ...CONFIG_DEPENDENT_TITLES.map((title) => ({
        title,
        cause: startupError === undefined ? 'no configuration is available' : `${source} is not valid`,
      })),
    ];
  const checked = loaded.ok ? loaded.value : { config, files: [], values: () => [] };
  const diagnoses = [
    ...firstSections,
    ...(await diagnoseWithConfig(socket, checked, daemon, programs, sources)),
  ];
  // Dead VIPs are an effect, and a warning of the daemon may name their cause.
  const isAfterError = hasErrors(diagnoses.filter(({ title }) => title !== TRAFFIC_TITLE));
  return [
    ...diagnoses,
    ...otherProblems(notShownIn(diagnoses, withoutSymptoms(status?.problems ?? [])), isAfterError),
  ];
}

export function notShownIn(
  diagnoses: readonly Diagnosis[],
  problems: readonly Problem[],
): readonly Problem[] {
  const shown = diagnoses.flatMap((each) => ('findings' in each ? each.findings : []));
  return problems.filter(
    ({ code, subjects }) =>
      !code || !shown.some((each) => each.code === code && isDeepStrictEqual(each.subjects, subjects)),
  );
}

function liveHostCount(status: StatusDocument | undefined): number {
  return (status?.election?.members ?? []).filter(({ state }) => state === 'alive').length;
}

async function diagnoseWithConfig(
  socket: string,
  loaded: CheckInputs['loaded'],
  daemon: DaemonState,
  programs: readonly Program[],
  sources: DoctorSources,
): Promise<readonly Diagnosis[]> {
  const status = daemon.kind === 'runs' ? daemon.status : undefined;
  const { config } = loaded;
  const problems = status?.problems ?? [];
  // Checks with a timeout must not overlap work that blocks the event loop, such as parsing a large routing table or running a program.
  const observed = await observeHost(config);
  const cilium = await readCiliumSettings(observed);
  const explaining = Promise.resolve(status === undefined ? [] : explainOwnVips(socket, status));
  const [ownVips, access, memberProbes, vipProbes, vipTests, kubeProxy] = await Promise.all([
    explaining,
    checkAccess({
      config: config.kubernetes,
      node: config.host.node,
      stateDirectory: config.state.directory,
      selectsNamespaces: selectsNamespaces(config.pools),
      hasEgress: config.egress !== undefined,
      isOffline: false,
      timeoutMs: API_TIMEOUT_MS,
    }),
    probeMembers(status?.election?.members ?? []),
    status === undefined ? [] : probeVips(socket, vipsToProbe(status)),
    status === undefined ? [] : explaining.then((vips) => testOwnVips(socket, status, vips)),
    sources.kubeProxyMode(),
  ]);
  // Suppress the warning that routed VIPs are not advertised. The daemon reports that itself, and knows the other hosts' routes.
  const hasRoutedVips = status?.addresses.some(({ kind }) => kind === 'virtual') === true;
  const checked = await runChecks(daemon.kind === 'dead' ? 'doctor' : 'doctor-beside-daemon', {
    loaded,
    observed,
    access,
    cilium,
    problems,
    portFilterError: status?.portFilterError,
    kubeProxyMode: kubeProxy,
    daemonGid: daemon.kind !== 'dead' && mayRunAsRoot(socket) ? undefined : groupId(SERVICE_GROUP),
    isOffline: false,
    // Without lbd's credentials, a health check of the API server has another result.
    skipsHealthChecks: access.kubeconfig.kind === 'unseen',
    mayAdvertise: config.bgp !== undefined || hasRoutingDaemon(programs) || hasRoutedVips,
  });
  const sectionOf = (title: string) => checked.find((each) => each.title === title) ?? { title, remarks: [] };
  const sections = checked.filter(({ title }) => ![RETURN_PATH_TITLE, BGP_TITLE, IPAM_TITLE].includes(title));
  const { diagnosis, isolationCause } = diagnoseHost(config, observed, sections, freeSpaceOf(config), status);
  const observedHost = typeof observed === 'string' ? undefined : observed;
  /** Builds a section that needs the daemon's status, or marks it as skipped. */
  const fromDaemon = (title: string, build: (daemonStatus: StatusDocument) => Diagnosis): Diagnosis => {
    if (isolationCause !== undefined) return { title, cause: isolationCause };
    if (daemon.kind === 'runs') return build(daemon.status);
    return { title, cause: SKIP_REASONS[daemon.kind] };
  };
  const returnPath = observedHost && (await returnPathOf(config, observedHost, status));
  const isShown = ({ code }: Problem) => returnPath !== undefined && code === 'source-routing';
  const bgpFindings = statusFindings(
    problems.filter((each) => !isShown(each)),
    'Routers',
  );
  const routers = diagnoseRouters(
    status?.bgp?.peers.length,
    [...bgpFindings, ...findingsOf([sectionOf(BGP_TITLE)])],
    sectionOf(IPAM_TITLE),
  );
  return [
    diagnosis,
    diagnoseApiServer(config, access, observedHost?.host.ownAddresses, isolationCause),
    ...(status === undefined ? [] : diagnoseNodes(status)),
    fromDaemon('Members', ({ election }) => diagnoseMembers(election, problems, memberProbes)),
    diagnoseOthers(
      programs,
      observedHost?.links ?? [],
      kubeProxy,
      status,
      cilium?.ok ? cilium.value : undefined,
      config.kubernetes,
    ),
    fromDaemon('Wire', () => diagnoseWire(vipProbes, observedHost?.host.hasIpvs === true)),
    ...(isolationCause === undefined ? diagnoseOwnVips(vipTests) : []),
    ...diagnoseBlockedPorts(ownVips.flatMap(({ explanation }) => explanation.addresses)),
    ...(returnPath === undefined ? [] : [fromDaemon(RETURN_PATH_TITLE, () => returnPath)]),
    ...(routers === undefined ? [] : [routers]),
  ];
}

/** The topics of `lbctl status` problems that doctor shows in a section of their own. */
const SECTION_TOPICS = new Set<Topic | undefined>(['Hosts', 'Configuration', 'Routers']);

/** Builds doctor's section for the remaining `lbctl status` problems. Omits warnings if an earlier error probably caused them. */
export function otherProblems(problems: readonly Problem[], isAfterError = false): readonly Diagnosis[] {
  const others = problems.filter(
    (each) =>
      !SECTION_TOPICS.has(topicOf(each.code)) &&
      (each.severity === 'error' || !isAfterError || isInHeadline(each)),
  );
  if (others.length === 0) return [];
  // A problem that names a broken host is always shown.
  const { shown = [], rest = [] } = Object.groupBy(others, (each, index) =>
    index < MAX_STATUS_PROBLEMS || isInHeadline(each) ? 'shown' : 'rest',
  );
  const worstSeverity = rest.some(({ severity }) => severity === 'error') ? 'error' : 'warning';
  const more = rest.length > 0 ? [finding(worstSeverity, `and ${rest.length} more`, 'lbctl status')] : [];
  return [{ title: 'Status', summary: '', findings: [...shown.map(toFinding), ...more] }];
}

/** The daemon owns its control socket. As root, it can read its files whatever their group is. */
function mayRunAsRoot(socket: string): boolean {
  try {
    return statSync(socket).uid === 0;
  } catch {
    return true;
  }
}

function portConflict(config: Config, programs: readonly Program[], proc: string): Finding | undefined {
  return portConflictFinding(config, listeners(proc), ({ inode }) => ownerOf(inode, programs, proc));
}

async function queryDaemon(socket: string): Promise<DaemonState> {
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

/** Rebuilds the running configuration from the values that the daemon reports, for when the file on disk is invalid. */
export function configOf(listing: ConfigListing): Config | undefined {
  // Omit the defaults, because some are invalid when written, such as `key_file` beside `insecure`.
  const values = listing.values.map((each) => (each.origin ? each : { ...each, value: undefined }));
  const parsed = parseConfig(renderConfig({ ...listing, values }, plainPaint), 'lbd', {
    hostName: hostname(),
  });
  return parsed.ok ? parsed.value.config : undefined;
}

/** The free space in the state directory; undefined until lbd has created the directory. */
function freeSpaceOf({ state }: Config): FreeSpace | undefined {
  try {
    const { bavail, bsize, files, ffree } = statfsSync(state.directory);
    return { directory: state.directory, bytes: bavail * bsize, files: files === 0 ? undefined : ffree };
  } catch {
    return undefined;
  }
}
