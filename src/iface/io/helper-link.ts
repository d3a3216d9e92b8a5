import { fail, ok, type Result } from '../../lib/result.ts';
import { HELPER_LINK_TYPES, type HelperLink } from '../host/helper-links.ts';
import type { Rtnetlink } from './netlink/rtnetlink.ts';

/** Creates the link, with the first type that the kernel has. Fails with the kernel's messages. */
export async function createHelperLink(
  rtnetlink: Pick<Rtnetlink, 'apply'>,
  { name, mac }: HelperLink,
): Promise<Result<undefined, string>> {
  const errors: string[] = [];
  for (const type of HELPER_LINK_TYPES) {
    const [outcome] = await rtnetlink.apply([{ kind: 'create-link', name, type, mac }]);
    if (outcome?.ok !== false) return ok(undefined);
    errors.push(outcome.message);
  }
  return fail(errors.join('; '));
}
