import { configMapTitle } from '../../config/config-map.ts';
import { type ConfigMapText, revisionOf } from '../../config/io/load.ts';
import { selectsNamespaces } from '../../config/pool-rules.ts';
import type { Config } from '../../config/types.ts';
import { savedConfigMapOf } from '../../daemon/run/config-map/config-source.ts';
import { missingEntryText } from '../../daemon/run/config-map/entries.ts';
import { type AccessReport, checkAccess } from '../../kube/io/credentials/access-check.ts';
import { fetchConfigMap } from '../../kube/io/fetch-config-map.ts';
import { fetchProxyMode, KUBE_PROXY_METRICS } from '../../kube/io/kube-proxy-metrics.ts';
import { LbdError } from '../../lib/errors.ts';
import { fail } from '../../lib/result.ts';
import { colourPaint, plainPaint } from '../../lib/text/table.ts';
import { groupId, SERVICE_GROUP } from '../../sys/files/group.ts';
import { type CliIo, EXIT_FAILURE, EXIT_OK } from '../cli-io.ts';
import { loadAndReport } from './check-file.ts';
import { countRemarks, renderReport, type Section, withoutPlainNotes } from './check-report.ts';
import { type CheckInputs, networksOf, runChecks } from './checks.ts';
import { readCiliumSettings } from './cilium-settings.ts';
import { observeHost } from './observe-host.ts';

const API_TIMEOUT_MS = 5_000;
const CONFIG_MAP_TIMEOUT_MS = 2_000;
/** The timeout for listing all Services. It is long because a cluster may have thousands. */
const SERVICES_TIMEOUT_MS = 30_000;

/**
 * `lbd check`: prints every configuration problem, then the configuration's effect on this host. It changes nothing, needs no
 * privileges, and lists what it could not check. The exit status says whether lbd would work. `isBrief` prints only what needs attention.
 */
export async function check(
  file: string,
  options: {
    readonly offline: boolean;
    readonly services: boolean;
    readonly file?: string;
    readonly isBrief?: boolean;
    /** Passes a configuration with a misreading, as a start does. */
    readonly asStart?: boolean;
  },
  io: CliIo,
): Promise<number> {
  const request = { file, proposed: options.file, command: 'lbctl check', asStart: options.asStart };
  const loaded = await loadAndReport(request, io, (base) => loadConfigMap(base, options, io));
  if (loaded === undefined) return EXIT_FAILURE;
  const { offline: isOffline, services: listsServices } = options;
  const access = await accessOf(loaded.config, {
    isOffline,
    timeoutMs: API_TIMEOUT_MS,
    listTimeoutMs: listsServices ? SERVICES_TIMEOUT_MS : undefined,
  });
  const sections = await sectionsOf(loaded, access, { isOffline, listsServices });
  const shown = options.isBrief ? sections.map(withoutPlainNotes) : sections;
  io.out(`\n${renderReport(shown, io.colour ? colourPaint : plainPaint)}`);
  return countRemarks(sections, 'error') > 0 ? EXIT_FAILURE : EXIT_OK;
}

export function accessOf(
  config: Config,
  options: Pick<Parameters<typeof checkAccess>[0], 'isOffline' | 'timeoutMs' | 'listTimeoutMs'>,
): Promise<AccessReport> {
  return checkAccess({
    config: config.kubernetes,
    node: config.host.node,
    stateDirectory: config.state.directory,
    selectsNamespaces: selectsNamespaces(config.pools),
    hasEgress: config.egress !== undefined,
    ...options,
  });
}

/** Observes this host, and runs all checks. */
export async function sectionsOf(
  loaded: CheckInputs['loaded'],
  access: AccessReport,
  options: { readonly isOffline: boolean; readonly listsServices: boolean },
): Promise<readonly Section[]> {
  const nodes = access.api?.kind === 'answers' ? access.api.nodes : undefined;
  const ownNode = nodes?.find(({ name }) => name === loaded.config.host.node);
  const observed = await observeHost(loaded.config, networksOf(access), ownNode?.internalIps);
  return runChecks('check', {
    loaded,
    observed,
    access,
    kubeProxyMode: await fetchProxyMode(KUBE_PROXY_METRICS),
    cilium: await readCiliumSettings(observed),
    daemonGid: groupId(SERVICE_GROUP),
    ...options,
  });
}

/**
 * Fetches the ConfigMap. If that fails, falls back to this host's saved copy, as the daemon does at startup. Rejects if the ConfigMap
 * has its settings in an entry that lbd does not read.
 */
async function loadConfigMap(
  config: Config,
  { offline: isOffline, asStart = false }: { readonly offline: boolean; readonly asStart?: boolean },
  io: CliIo,
): Promise<ConfigMapText | undefined> {
  const name = config.kubernetes.configMap;
  if (name === undefined) return undefined;
  const fetched = isOffline
    ? fail('--offline skips the API server')
    : await fetchConfigMap(config.kubernetes, config.state.directory, CONFIG_MAP_TIMEOUT_MS);
  const warn = (message: string) => io.err(`${configMapTitle(name)}: warning: ${message}\n`);
  const { text, ignored = [] } = fetched.ok ? fetched.value : {};
  if (text !== undefined) return { name, text, ignored };
  if (ignored.length > 0 && !asStart)
    throw new LbdError('cli.bad-config-map', `${configMapTitle(name)}: ${missingEntryText(ignored)}`);
  const saved = savedConfigMapOf(config);
  const fallbackText =
    saved === undefined ? 'checked without it' : `checked with the saved revision ${revisionOf(saved)}`;
  warn(`${fallbackText}: ${fetched.ok ? missingEntryText(ignored) : fetched.error}`);
  return saved;
}
