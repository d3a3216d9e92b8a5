import type { Config, ExternalIpamConfig } from '../../config/types.ts';
import { ownerTagOf } from '../../ipam/external/owner-tag.ts';
import { connectExternalIpam } from '../../ipam/io/connect-external-ipam.ts';
import { readToken } from '../../ipam/io/external-http.ts';
import { errorText, LbdError } from '../../lib/errors.ts';
import { groupId, SERVICE_GROUP } from '../../sys/files/group.ts';
import { plural } from '../render/text.ts';
import { error, note, type Remark, type Section, unseen, warning } from './check-report.ts';
import { checkSecret, describeSecret } from './check-secret.ts';

export const IPAM_TITLE = 'External IPAM';

/** Tests that this host can use each external IPAM, because any host may have to allocate VIPs. Writes nothing to the IPAM. */
export async function checkExternalIpams(
  { externalIpams = [], pools }: Pick<Config, 'externalIpams' | 'pools'>,
  isOffline: boolean,
  daemonGid: number | undefined = groupId(SERVICE_GROUP),
): Promise<Section> {
  const remarks = await Promise.all(
    externalIpams.map(async (ipam): Promise<readonly Remark[]> => {
      const { name, tokenFile } = ipam;
      const ipamPools = pools.filter(({ rules }) => rules?.externalIpam === name);
      if (ipamPools.length === 0)
        return [warning(`No pool has ipam = "${name}", so lbd does not use this external IPAM.`)];
      const tokenRemarks =
        tokenFile === undefined
          ? []
          : [
              checkSecret(tokenFile, daemonGid, () =>
                describeSecret(tokenFile, 'a token', readToken(tokenFile)),
              ),
            ];
      if (tokenRemarks.some(({ severity }) => severity !== 'note')) return tokenRemarks;
      if (isOffline) return [...tokenRemarks, unseen(`whether ${name} is reachable, because of --offline.`)];
      return [...tokenRemarks, await testConnection(ipam, ipamPools)];
    }),
  );
  return { title: IPAM_TITLE, remarks: remarks.flat() };
}

async function testConnection(ipam: ExternalIpamConfig, pools: Config['pools']): Promise<Remark> {
  const client = connectExternalIpam(ipam, ownerTagOf(ipam.owner, ''));
  try {
    const [{ records }, mayWrite] = await Promise.all([client.read(pools), client.mayWrite()]);
    if (mayWrite === false) {
      const text = `${ipam.name} is reachable, but its token lacks the permission to add IP addresses`;
      return error(`${text}. This host could not allocate VIPs from its pools.`);
    }
    return note(
      `${ipam.name} is reachable and has ${plural(records.length, 'record')} in or near its pools.`,
    );
  } catch (thrown) {
    if (!(thrown instanceof LbdError)) throw thrown;
    return error(`${errorText(thrown)}. This host could not allocate VIPs from its pools.`);
  } finally {
    client.close();
  }
}
