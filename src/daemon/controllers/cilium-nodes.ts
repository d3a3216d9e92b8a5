import { tagsOf } from '../../election/wire/member-tags.ts';
import type { Context } from './context.ts';

/**
 * Tracks the nodes where Cilium replaces kube-proxy: this one by `isHere`, the others by gossip. All hosts must agree on them, even
 * while a cluster migrates node by node.
 */
export function followCiliumNodes(context: Context, isHere: () => boolean): () => ReadonlySet<string> {
  const { config, changes, election } = context;
  const own = config.host.node;
  const find = (): ReadonlySet<string> => {
    const members = election()?.swim.members().values() ?? [];
    const tagged = Iterator.from(members).filter(
      ({ meta }) => meta.node !== own && tagsOf(meta).hasCiliumProxy,
    );
    return new Set([...(isHere() ? [own] : []), ...tagged.map(({ meta }) => meta.node)]);
  };
  let known: ReadonlySet<string> = new Set();
  const update = (): void => {
    const before = known;
    known = find();
    if (known.has(own) !== before.has(own)) context.onOwnChange();
    else if (known.symmetricDifference(before).size > 0) context.onChange();
  };
  changes.onAny(['members', 'kube-proxy'], update);
  changes.on('kernel', ({ links }) => {
    if (links.present.length + links.gone.length > 0 && isHere() !== known.has(own)) update();
  });
  return find;
}
