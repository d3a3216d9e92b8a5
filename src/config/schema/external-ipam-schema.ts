/** The schema of `[[ipam]]` in lbd.toml: an external IPAM such as NetBox. */

import * as z from 'zod/mini';
import {
  absolutePath,
  checkText,
  DNS_SUBDOMAIN,
  listOf,
  optional,
  text,
  wholeNumber,
  withDefault,
} from './schema-text.ts';

export const MAX_IPAMS = 10;
const MAX_TAGS = 20;
const MAX_ID = 2_147_483_647;
/** Valid values of `owner`. At most 40 characters, so that it fits NetBox's 200-character description with the longest Service name. */
const OWNER_PATTERN = /^[A-Za-z0-9](?:[-_.A-Za-z0-9]{0,38}[A-Za-z0-9])?$/;
/** Valid NetBox slugs, which identify tenants and tags. */
const SLUG_PATTERN = /^[-a-zA-Z0-9_]{1,100}$/;

export function ipamKeys() {
  return {
    name: text(DNS_SUBDOMAIN, 'expected a name of lower-case letters, digits, "-" and "."').check(
      z.describe('The name of this external IPAM. Pools refer to it with their ipam key.'),
    ),
    type: z
      .enum(['netbox', 'http'])
      .check(
        z.describe(
          '"netbox" for NetBox 3.4 or later, or "http" for a server that implements the API in docs/external-ipam.md.',
        ),
      ),
    url: z
      .string()
      .check(
        checkText(urlProblem),
        z.describe('The base URL of the server, such as "https://netbox.example.com".'),
      ),
    token_file: optional(
      absolutePath(),
      'The file with the API token, which NetBox requires. Give it owner root, group lbd and mode 0640; lbd refuses a world-readable file.',
    ),
    owner: text(OWNER_PATTERN, 'expected 1 to 40 letters, digits, "-", "_" and "."').check(
      z.describe('Identifies the records of this cluster. Use a different owner for each cluster.'),
    ),
    ca_file: optional(
      absolutePath(),
      "The file with the CA certificates (PEM) that verify the server's certificate. Default: the public CAs.",
    ),
    vrf: optional(
      wholeNumber(1, MAX_ID),
      'The ID of the NetBox VRF that contains the addresses. Default: the global table.',
    ),
    tenant: optional(
      text(SLUG_PATTERN, 'expected the slug of a tenant'),
      'The slug of the NetBox tenant for new records.',
    ),
    tags: withDefault(
      listOf(text(SLUG_PATTERN, 'expected the slug of a tag'), MAX_TAGS, 'tags'),
      [],
      'The slugs of the NetBox tags for new records.',
    ),
  };
}

/** Validates an external IPAM's URL. It may have a path, but no credentials, query or fragment, because it is logged. */
function urlProblem(value: string): string | undefined {
  const url = URL.canParse(value) ? new URL(value) : undefined;
  const isHttp = url?.protocol === 'https:' || url?.protocol === 'http:';
  if (url === undefined || !isHttp) return 'expected a URL such as "https://netbox.example.com"';
  if (url.username !== '' || url.password !== '') return 'expected a URL without a password; use token_file';
  return url.search === '' && url.hash === '' ? undefined : 'expected a URL without "?" and "#"';
}
