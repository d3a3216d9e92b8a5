import type { ExternalIpamConfig } from '../../config/types.ts';
import type { Mark } from '../external/mark.ts';
import type { RegisterClient } from '../external/types.ts';
import { HttpRegister } from './generic-ipam-client.ts';
import { NetBox } from './netbox.ts';

export function connectRegister(config: ExternalIpamConfig, mark: Mark): RegisterClient {
  return config.type === 'netbox' ? new NetBox(config, mark) : new HttpRegister(config, mark);
}
