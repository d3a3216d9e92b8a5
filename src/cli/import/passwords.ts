/** Converts BGP passwords to references, since the import never prints one: a file on the hosts, or a Secret for the chart. */

import type { PeerTable } from './types.ts';
import type { FieldReader } from './warnings.ts';

type PasswordKeys = Pick<PeerTable, 'password_file' | 'password_secret'>;

const NEW_SECRET_NAMESPACE = 'kube-system';

/** Converts a field that holds the password itself. Undefined if it is not set. */
export function inlinePassword(fields: FieldReader, key: string, peer: string): PasswordKeys | undefined {
  if (!fields.has(key)) return undefined;
  if (!fields.isForHelm) return passwordFile(fields, key, peer);
  const name = `lbd-bgp-${peer.toLowerCase().replaceAll(/[_:]/g, '-')}-password`;
  const command = `kubectl -n ${NEW_SECRET_NAMESPACE} create secret generic ${name} --from-file=password=FILE`;
  fields.warn(key, `before you install the chart, save the password in a file and run: ${command}`);
  return { password_secret: { namespace: NEW_SECRET_NAMESPACE, name } };
}

/** Converts a field that names a Secret, as a string or as a mapping. `namespace` is where the old load balancer looks for it. */
export function secretPassword(
  fields: FieldReader,
  key: string,
  peer: string,
  namespace: string,
): PasswordKeys | undefined {
  if (!fields.has(key)) return undefined;
  if (!fields.isForHelm) return passwordFile(fields, key, peer);
  const { name, key: entry } = fields.reference(key);
  if (!name) return inlinePassword(fields, key, peer);
  fields.warn(
    key,
    `lbd uses this Secret too, so keep it and the namespace "${namespace}" after the migration`,
  );
  return { password_secret: { namespace, name, key: entry || undefined } };
}

function passwordFile(fields: FieldReader, key: string, peer: string): PasswordKeys {
  const file = `/etc/lbd/${peer.replaceAll(':', '-')}.password`;
  fields.warn(
    key,
    `before you start lbd, write the password to ${file} on every host, for root and the group lbd (mode 0640)`,
  );
  return { password_file: file };
}
