import { configMapTitle } from '../../config/config-map.ts';
import { type ConfigMapText, revisionOf } from '../../config/io/load.ts';
import { selectsNamespaces } from '../../config/pool-rules.ts';
import type { Config } from '../../config/types.ts';
import { savedConfigMapOf } from '../../daemon/run/config-map/config-source.ts';
import { missingEntryText } from '../../daemon/run/config-map/entries.ts';
import { checkAccess } from '../../kube/io/credentials/access-check.ts';
import { fetchConfigMap } from '../../kube/io/fetch-config-map.ts';
import { fetchProxyMode, KUBE_PROXY_METRICS } from '../../kube/io/kube-proxy-metrics.ts';
import { LbdError } from '../../lib/errors.ts';
import { fail } from '../../lib/result.ts';
import { colourPaint, plainPaint } from '../../lib/text/table.ts';
import { groupId, SERVICE_GROUP } from '../../sys/files/group.ts';
import { type CliIo, EXIT_FAILURE, EXIT_OK } from '../cli-io.ts';
import { loadAndReport } from './check-file.ts';
import { countRemarks, renderReport, withoutPlainNotes } from './check-report.ts';
import { networksOf, runChecks } from './checks.ts';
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
  const { config: configured } = loaded;
  const access = await checkAccess({
    config: configured.kubernetes,
    node: configured.host.node,
    stateDirectory: configured.state.directory,
    selectsNamespaces: selectsNamespaces(configured.pools),
    hasEgress: configured.egress !== undefined,
    isOffline: options.offline,
    timeoutMs: API_TIMEOUT_MS,
    listTimeoutMs: options.services ? SERVICES_TIMEOUT_MS : undefined,
  });
  const nodes = access.api?.kind === 'answers' ? access.api.nodes : undefined;
  const ownNode = nodes?.find(({ name }) => name === configured.host.node);
  const observed = await observeHost(configured, networksOf(access), ownNode?.internalIps);
  const sections = await runChecks('check', {
    loaded,
    observed,
    access,
    kubeProxyMode: await fetchProxyMode(KUBE_PROXY_METRICS),
    cilium: await readCiliumSettings(observed),
    daemonGid: groupId(SERVICE_GROUP),
    isOffline: options.offline,
    listsServices: options.services,
  });
  const shown = options.isBrief ? sections.map(withoutPlainNotes) : sections;
  io.out(`\n${renderReport(shown, io.colour ? colourPaint : plainPaint)}`);
  return countRemarks(sections, 'error') > 0 ? EXIT_FAILURE : EXIT_OK;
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
