/** Implements `lbctl status`, `members`, `addresses`, `pools`, `bgp` and `explain` on a workstation. Each exits with 1 if the status is stale. */

import { namesOf } from '../../daemon/status/cluster/tables.ts';
import { LbdError } from '../../lib/errors.ts';
import { compareIps } from '../../lib/ip.ts';
import { colourPaint, type Paint, plainPaint } from '../../lib/text/table.ts';
import type { JsonOption, ListOptions } from '../cli-command.ts';
import { type CliIo, EXIT_FAILURE } from '../cli-io.ts';
import { renderOptionsOf, type StatusOptions } from '../commands/show.ts';
import type { Snapshot } from '../commands/watch-status.ts';
import { exitWith } from '../program.ts';
import { jsonText } from '../render/text.ts';
import { sshLine } from '../ssh-line.ts';
import {
  addressesContent,
  bgpContent,
  type Content,
  membersContent,
  poolsContent,
  renderView,
  statusContent,
} from './render-cluster.ts';
import { type ClusterOptions, type Published, UserCluster } from './user-cluster.ts';

type Options = ClusterOptions & JsonOption & Partial<Pick<StatusOptions, 'all' | 'verbose'>>;
type NamespaceOptions = ListOptions & { readonly allNamespaces?: boolean };

/** A command's part of the status: the fields for `--json`, and the page. */
type Selection = {
  readonly published: Published;
  readonly fields: object;
  readonly content: (paint: Paint, width?: number) => Content;
};

type Select = (published: Published, cluster: UserCluster) => Selection | Promise<Selection>;

/** With `intervalMs`, watches the status. */
export async function showStatus(
  options: StatusOptions & Options & NamespaceOptions,
  intervalMs: number | undefined,
  io: CliIo,
  signal?: AbortSignal,
): Promise<void> {
  const select = (all: Published, cluster: UserCluster): Selection => {
    const published = inNamespace(all, options, cluster);
    return { published, fields: published.status, content: () => statusContent(published.status) };
  };
  if (intervalMs === undefined) return show(options, io, select);
  const { watchSnapshots } = await import('../commands/watch-status.ts');
  await UserCluster.use(options, io, (cluster) =>
    watchSnapshots(
      async () => snapshotOf(select(await cluster.published(), cluster)),
      { ...options, intervalMs },
      io,
      signal,
    ),
  );
}

export function showMembers(options: Options, io: CliIo): Promise<void> {
  return show(options, io, (published) => {
    const { hosts, nodesWithoutLbd } = published.status;
    return { published, fields: { hosts, nodesWithoutLbd }, content: () => membersContent(published.status) };
  });
}

export function showAddresses(options: Options & NamespaceOptions, io: CliIo): Promise<void> {
  return show(options, io, (all, cluster) => {
    const published = inNamespace(all, options, cluster);
    const vips = published.status.vips.toSorted((left, right) => compareIps(left.ip, right.ip));
    return { published, fields: { vips }, content: () => addressesContent({ vips }) };
  });
}

export function showPools(name: string | undefined, options: Options, io: CliIo): Promise<void> {
  return show(options, io, async (published) => {
    const { status } = published;
    if (name === undefined)
      return { published, fields: { pools: status.pools }, content: () => poolsContent(status) };
    const pools = status.pools.filter((pool) => pool.name === name);
    if (pools.length === 0) {
      const listed = namesOf(status.pools.map((pool) => pool.name)) || 'none';
      throw new LbdError(
        'cli.no-pool',
        `expected a pool that ${status.allocator} lists (${listed}), got "${name}"`,
      );
    }
    const { poolOf } = await import('./explain.ts');
    const vips = status.vips
      .filter(({ ip }) => poolOf(ip, { pools }) === name)
      .sort((left, right) => compareIps(left.ip, right.ip));
    const notes = [`For reserved and taken addresses, run: ${sshLine(status.allocator, ['pools', name])}`];
    return { published, fields: { pools, vips }, content: () => ({ ...addressesContent({ vips }), notes }) };
  });
}

export function showBgp(options: Options, io: CliIo): Promise<void> {
  return show(options, io, (published) => {
    const { status } = published;
    return { published, fields: { bgpSessions: status.bgpSessions }, content: () => bgpContent(status) };
  });
}

export async function showExplanation(subject: string, options: Options, io: CliIo): Promise<void> {
  const { explain, explanationContent } = await import('./explain.ts');
  await show(options, io, async (published, cluster) => {
    const fields = await explain(subject, published.status, cluster);
    return {
      published,
      fields,
      content: (paint, width) => explanationContent(fields, published.status, paint, width),
    };
  });
}

async function show(options: Options, io: CliIo, select: Select): Promise<void> {
  const selection = await UserCluster.use(options, io, async (cluster) =>
    select(await cluster.published(), cluster),
  );
  const { document, render } = snapshotOf(selection);
  // Only `status` has `--all`, and omits rows without it.
  const size = renderOptionsOf({ all: true, ...options }, io);
  io.out(options.json ? jsonText(document) : render(io.colour ? colourPaint : plainPaint, size));
  if (selection.published.view.isStale) exitWith(EXIT_FAILURE);
}

function snapshotOf({ published, fields, content }: Selection): Snapshot {
  const { version, omitted } = published.status;
  return {
    document: { version, omitted, ...fields, view: published.view },
    render: (paint, options) => renderView(published, content(paint, options.columns), paint, options),
  };
}

/** Keeps the Services of `-n`, or else of the context's namespace. Hosts, pools and problems concern the whole cluster. */
function inNamespace(published: Published, options: NamespaceOptions, cluster: UserCluster): Published {
  const namespace = options.allNamespaces ? undefined : (options.namespace ?? cluster.credentials.namespace);
  if (namespace === undefined) return published;
  const { view, status } = published;
  const isSelected = (key: string): boolean => key.startsWith(`${namespace}/`);
  // The Services that a VIP does not list may be in the namespace.
  const vips = status.vips.filter(
    ({ services, moreServices }) => moreServices !== undefined || services.some(isSelected),
  );
  const pending = status.pending.filter(({ service }) => isSelected(service));
  return { view: { ...view, namespace }, status: { ...status, vips, pending } };
}
