import type { ExternalIpamConfig } from '../../config/types.ts';
import type { OwnerTag } from '../external/owner-tag.ts';
import type { IpamClient } from '../external/types.ts';
import { GenericIpamClient } from './generic-ipam-client.ts';
import { NetBox } from './netbox.ts';

export function connectExternalIpam(config: ExternalIpamConfig, tag: OwnerTag): IpamClient {
  return config.type === 'netbox' ? new NetBox(config, tag) : new GenericIpamClient(config, tag);
}
