/** The part of `lbctl setup` that notices another load balancer in the cluster, and offers to import its configuration. */

import type { Config } from '../../config/types.ts';
import { DIALECTS, PROJECT_NAMES } from '../../lib/compat.ts';
import { errorText, LbdError } from '../../lib/errors.ts';
import { ok } from '../../lib/result.ts';
import { listeningSockets } from '../../sys/sockets/listening-sockets.ts';
import { socketsOf } from '../../sys/sockets/socket-queries.ts';
import { renderReport } from '../check/check-report.ts';
import type { CliIo } from '../cli-io.ts';
import { projectsWithPools, readCluster } from '../import/cluster.ts';
import { convert, refuseMistakes, renderWarnings } from '../import/import.ts';
import { COMPETITION_TEXT, competesWithLbd, isKubeVip } from '../import/kube-vip-programs.ts';
import { HOSTS_TITLE, parseImported, previewOf } from '../import/preview.ts';
import { PROJECTS, type ProjectName } from '../import/projects.ts';
import { renderTable, renderTables } from '../import/toml.ts';
import { ImportWarnings, titleOf } from '../import/warnings.ts';
import { containersOf } from '../import/workloads.ts';
import { printable } from '../render/text.ts';
import type { AdminApi } from './access.ts';
import { describeBlockedPorts } from './blocked-ports.ts';
import { invalidAnswer, parseYesOrNo, type Questions } from './questions.ts';

export const MIGRATION_GUIDE = '/usr/share/doc/lbd/migrating.md';

export type OfferOptions = { readonly import?: ProjectName | 'no'; readonly addresses?: string };

export type Imported = {
  readonly name: ProjectName;
  /** The TOML text of the drop-in. */
  readonly text: string;
  readonly usedPorts: ReadonlySet<number>;
};

type Candidate = Awaited<ReturnType<typeof readCandidate>>;

/** Resolves with undefined if there is nothing to import, or the user declines. */
export async function offerImport(
  api: AdminApi,
  config: Config,
  options: OfferOptions,
  questions: Questions,
  io: CliIo,
): Promise<Imported | undefined> {
  const warn = (text: string) => io.err(`warning: ${printable(text)}\n`);
  let candidates: readonly Candidate[] = [];
  let kubeVips: readonly string[] = [];
  try {
    candidates = await Promise.all(
      (await projectsWithPools(api.client)).map((name) => readCandidate(api, name)),
    );
    kubeVips = await competingKubeVips(api, config);
  } catch (thrown) {
    if (!(thrown instanceof LbdError) || options.import !== undefined) throw thrown;
    warn(`cannot look for another load balancer: ${errorText(thrown)}`);
  }
  for (const { name } of candidates) io.out(`${PROJECT_NAMES[name]} has address pools in this cluster.\n`);
  // With --addresses, ask nothing: scripts pass a flag for each question that they know.
  const isAsked = options.addresses === undefined && (candidates.length > 0 || options.import !== undefined);
  const chosen = isAsked ? await choose(candidates, options.import, questions) : undefined;
  for (const { name } of candidates.filter((each) => each !== chosen && each.isCompeting))
    warn(
      `${PROJECT_NAMES[name]} is not imported, and may compete with lbd for Services unless one of them has a class; see ${MIGRATION_GUIDE}`,
    );
  if (chosen?.name !== 'kube-vip')
    for (const title of kubeVips) warn(`kube-vip (${title}) ${COMPETITION_TEXT}`);
  return chosen && showImport(chosen, api, config, io);
}

/** kube-vip needs no pool to compete: it announces whichever VIP a Service has. */
async function competingKubeVips({ client }: AdminApi, { kubernetes }: Config): Promise<readonly string[]> {
  const { resources } = await readCluster(client, PROJECTS['kube-vip'], new ImportWarnings());
  return resources
    .flatMap(containersOf)
    .filter((container) => isKubeVip(container) && competesWithLbd(container, kubernetes))
    .map(({ resource }) => titleOf(resource));
}

async function readCandidate({ client }: AdminApi, name: ProjectName) {
  const project = PROJECTS[name];
  const warnings = new ImportWarnings();
  const { resources, usedPorts } = await readCluster(client, project, warnings);
  const tables = convert(project, resources, warnings);
  const isCompeting = tables.host?.kubernetes?.load_balancer_class === undefined;
  const isAnnouncing = project.announces?.(resources) !== false;
  return { name, resources, usedPorts, tables, warnings, isCompeting, isAnnouncing };
}

/** The default is a load balancer that serves the Services which lbd would serve. If several do, there is no default. */
function choose(
  candidates: readonly Candidate[],
  flagValue: string | undefined,
  questions: Questions,
): Promise<Candidate | undefined> {
  const choices = [...candidates.map(({ name }) => name), 'no'].join(' or ');
  const likely = candidates.filter(({ isCompeting, isAnnouncing }) => isCompeting && isAnnouncing);
  return questions.ask({
    text: `Load balancer to import and replace (${choices})`,
    flag: '--import',
    flagValue,
    defaultAnswer: likely.length > 1 ? undefined : (likely[0]?.name ?? 'no'),
    parse: (answer) => {
      const yes = parseYesOrNo(answer);
      if (yes.ok && !yes.value) return ok(undefined);
      const found = candidates.find(
        ({ name }) => name === answer.toLowerCase() || (yes.ok && candidates.length === 1),
      );
      return found ? ok(found) : invalidAnswer('a load balancer with pools in this cluster, or no', answer);
    },
  });
}

/** Prints the preview and the notes of the import. */
async function showImport(
  { name, resources, usedPorts, tables, warnings }: Candidate,
  api: AdminApi,
  config: Config,
  io: CliIo,
): Promise<Imported> {
  refuseMistakes(warnings, io);
  const compat = [...new Set([...config.kubernetes.compat, name])];
  const host = { ...tables.host, kubernetes: { ...tables.host?.kubernetes, compat } };
  const hostBlocks = Object.entries(host).flatMap(([table, keys]) => renderTable(`[${table}]`, keys));
  // Leave out the advice that setup follows by itself: it writes these tables, and checks this host.
  const notes = warnings.all().filter(({ resource }) => hostBlocks.every(([header]) => header !== resource));
  const preview = (await previewOf({ ...tables, host }, resources, api)).filter(
    ({ title }) => title !== HOSTS_TITLE,
  );
  const imported = DIALECTS[name].addsVipsToNics && parseImported({ ...tables, host }, resources);
  const blocked = imported?.ok
    ? await describeBlockedPorts(
        { ...config, pools: imported.value.config.pools },
        resources,
        listeningSockets(socketsOf),
      )
    : [];
  io.out(`\n${renderReport([...preview, ...blocked])}\n`);
  if (notes.length > 0) io.out(`${renderWarnings(notes)}\n`);
  const blocks = [
    renderTables(PROJECT_NAMES[name], tables),
    ...hostBlocks.map((lines) => `${lines.join('\n')}\n`),
  ];
  return { name, text: blocks.join('\n'), usedPorts };
}
