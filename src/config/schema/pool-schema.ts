import * as z from 'zod/mini';
import { parseRange } from '../../lib/ip.ts';
import { MOST_PREFERENCES } from '../../lib/label-selector.ts';
import { DEFAULT_LEASES, DEFAULT_POOL, HOST } from '../defaults.ts';
import { DURATION_PATTERN, parseDuration } from '../duration.ts';
import {
  checkText,
  DNS_SUBDOMAIN,
  interfaceRules,
  ipProblem,
  selector,
  text,
  wholeNumber,
} from './schema-text.ts';

/** The keys of [[pool]]. */

const MAX_ADDRESSES_PER_POOL = 1000;
const MAX_RESERVATIONS = 1000;
const MAX_NAMESPACES = 1000;
const LONGEST_KEEP_MS = 720 * 3_600_000;
const MOST_PER_NAMESPACE = 1_000_000;
const MOST_LEASES = 1_000;
/** As many addresses as lbd reads from the status of one Service. */
export const MOST_ADDRESSES_OF_SERVICE = 16;

/** The name of a namespace (RFC 1123 label), also with `*` and `?`. */
const NAMESPACE_PATTERN = /^(?=.{1,63}$)[a-z0-9*?](?:[-a-z0-9*?]*[a-z0-9*?])?$/;
/** `namespace/name` of a Service. */
const SERVICE_KEY =
  /^(?=[^/]{1,63}\/.{1,63}$)[a-z0-9](?:[-a-z0-9]*[a-z0-9])?\/[a-z0-9](?:[-a-z0-9]*[a-z0-9])?$/;

/** Names of namespaces, or patterns. */
export function namespaceList() {
  return z
    .array(text(NAMESPACE_PATTERN, 'expected the name of a namespace, or a pattern such as "shop-*"'))
    .check(z.maxLength(MAX_NAMESPACES, `expected at most ${MAX_NAMESPACES} names`));
}

export function poolKeys() {
  return {
    name: z
      ._default(
        text(DNS_SUBDOMAIN, 'expected a name of lower-case letters, digits, "-" and "."'),
        DEFAULT_POOL,
      )
      .check(z.describe('The name of the pool. A Service can ask for it with the annotation lbd.io/pool.')),
    addresses: z
      .optional(
        addressList(poolAddressProblem).check(z.minLength(1, 'expected at least one prefix or range')),
      )
      .check(
        z.describe(
          'IPv4 and IPv6 addresses. Each entry is a CIDR prefix, a range "first-last" or a single address. "::1:0/112" is for the prefix that the network has at the time. ["host"]: in a cluster of one host, Services share its address.',
        ),
      ),
    exclude: z
      ._default(addressList(), [])
      .check(
        z.describe(
          'Addresses of the pool that lbd gives to no Service, written as in addresses. A Service that has one keeps it.',
        ),
      ),
    avoid_buggy_ips: z
      ._default(z.boolean(), false)
      .check(
        z.describe(
          'Give no IPv4 address that ends in .0 or .255, because some old network devices block them.',
        ),
      ),
    auto_assign: z
      ._default(z.boolean(), true)
      .check(z.describe('Use this pool for Services that do not ask for a pool.')),
    namespaces: z
      ._default(namespaceList(), [])
      .check(
        z.describe(
          'Only Services in these namespaces get addresses of the pool: names, or patterns with * and ?. If empty, those in all.',
        ),
      ),
    namespace_selector: z
      .optional(selector())
      .check(
        z.describe(
          'Only Services in namespaces with these labels get addresses of the pool, written as for "kubectl get -l". In a list, one entry has to fit. With namespaces as well, one of the two has to fit.',
        ),
      ),
    service_selector: z
      .optional(selector())
      .check(
        z.describe(
          'Only Services with these labels get addresses of the pool, written as for "kubectl get -l". In a list, one entry has to fit.',
        ),
      ),
    confine: z
      ._default(z.boolean(), false)
      .check(
        z.describe(
          'The namespaces that this pool is for, by namespaces or namespace_selector, get addresses only from pools that are for them.',
        ),
      ),
    max_per_namespace: z
      .optional(wholeNumber(1, MOST_PER_NAMESPACE))
      .check(
        z.describe(
          'The most addresses of each family that the Services of one namespace get from this pool. Default: no limit.',
        ),
      ),
    share: z
      ._default(z.enum(['all', 'namespace', 'none']), 'all')
      .check(
        z.describe(
          'Which Services with the same lbd.io/sharing-key may share an address: "all", only those of one "namespace", or "none".',
        ),
      ),
    keep_released: z
      ._default(
        z.union(
          [
            z
              .string()
              .check(z.regex(DURATION_PATTERN, { error: keepError, abort: true }), checkText(keepProblem)),
            z.literal(0),
          ],
          'expected a duration such as "1h", or 0',
        ),
        0,
      )
      .check(
        z.describe(
          'How long an address that a Service gave up is kept for a new Service of the same namespace and name, at most 720h. 0 means that any Service can get it at once.',
        ),
      ),
    spread: z
      .optional(z.boolean())
      .check(
        z.describe(
          'Whether hosts serve the connections to each local address of the pool together. Default: as [local] spread says.',
        ),
      ),
    multi: z
      ._default(z.boolean(), false)
      .check(
        z.describe(
          'Give a Service an address of each entry of addresses, for hosts in several subnets. Then there can be at most 16 entries. The annotation lbd.io/multi sets this for one Service.',
        ),
      ),
    order: z
      ._default(z.enum(['lowest', 'balanced']), 'lowest')
      .check(
        z.describe(
          'Which address a Service gets: the "lowest" free one of the pool, or with "balanced" one from the least used entry of addresses.',
        ),
      ),
    ipam: z
      .optional(text(DNS_SUBDOMAIN, 'expected the name of an [[ipam]]'))
      .check(
        z.describe(
          'The [[ipam]] in which lbd records the addresses of this pool. No Service gets an address that is recorded there for something else. Or "dhcp": Services get those addresses of the pool that a DHCP server gives them. Default: none.',
        ),
      ),
    max_leases: z
      .optional(wholeNumber(1, MOST_LEASES))
      .check(
        z.describe(
          `With ipam = "dhcp": the most addresses of the pool that Services get, 1 to 1000. Default: ${DEFAULT_LEASES}.`,
        ),
      ),
    cilium_lb_ipam: z
      .optional(z.enum(['none']))
      .check(
        z.describe(
          'With addresses = ["host"] beside Cilium: "none" confirms that Cilium has defaultLBServiceIPAM=none. Until then, new Services get no address of the pool. Default: not confirmed.',
        ),
      ),
    interfaces: z
      ._default(interfaceRules(), [])
      .check(
        z.describe(
          'The network interfaces for the addresses of this pool, written as in [local]. If empty, those of [local] apply.',
        ),
      ),
    node_selector: z
      .optional(selector())
      .check(
        z.describe(
          'Only nodes with these labels serve the VIPs of the pool, written as for "kubectl get -l". In a list, one entry has to match. Default: all hosts.',
        ),
      ),
    prefer_nodes: z
      .optional(selector(MOST_PREFERENCES))
      .check(
        z.describe(
          'Up to 16 label selectors, the most preferred first. Nodes that match serve the VIPs of the pool while they can; then any other allowed node does. Default: no preference.',
        ),
      ),
    aggregate: z
      .optional(z.strictObject(aggregateKeys()))
      .check(
        z.describe(
          'Announce prefixes instead of one route for each virtual address of the pool. Routers then send the traffic of the whole prefix to the lbd hosts.',
        ),
      ),
    reserve: z
      .optional(reservations())
      .check(
        z.describe(
          'Addresses of the pool for single Services, also for those that do not exist yet. No other Service gets them.',
        ),
      ),
  };
}

function addressList(problemOf = addressesProblem) {
  return z
    .array(z.string().check(checkText(problemOf)))
    .check(
      z.maxLength(MAX_ADDRESSES_PER_POOL, `expected at most ${MAX_ADDRESSES_PER_POOL} prefixes and ranges`),
    );
}

function keepError(issue: { readonly input?: unknown }): string {
  return keepProblem(String(issue.input)) ?? '';
}

function keepProblem(value: string): string | undefined {
  const duration = parseDuration(value);
  if (!duration.ok) return duration.error;
  return duration.value <= LONGEST_KEEP_MS ? undefined : 'expected at most 720h';
}

function reservations() {
  return z
    .record(
      text(SERVICE_KEY, 'expected the namespace and name of a Service such as "shop/web"'),
      z
        .array(z.string().check(checkText(ipProblem)))
        .check(
          z.minLength(1, 'expected at least one address'),
          z.maxLength(MOST_ADDRESSES_OF_SERVICE, `expected at most ${MOST_ADDRESSES_OF_SERVICE} addresses`),
          z.describe(
            'The key is the namespace and name of the Service. It gets these addresses, even if exclude has them, unless it names others.',
          ),
        ),
    )
    .check(
      z.refine(
        (services) => Object.keys(services).length <= MAX_RESERVATIONS,
        `expected at most ${MAX_RESERVATIONS} Services`,
      ),
    );
}

function aggregateKeys() {
  return {
    v4: z
      .optional(wholeNumber(8, 32))
      .check(z.describe('The length of the IPv4 prefixes, 8 to 32. Default: one route for each address.')),
    v6: z
      .optional(wholeNumber(16, 128))
      .check(z.describe('The length of the IPv6 prefixes, 16 to 128. Default: one route for each address.')),
  };
}

function poolAddressProblem(value: string): string | undefined {
  return value === HOST ? undefined : addressesProblem(value);
}

function addressesProblem(value: string): string | undefined {
  const range = parseRange(value);
  if (range.ok) return undefined;
  if (!/^[\s0-9a-fA-F:.]+[/-]/.test(value)) {
    return 'expected an address, a prefix such as 192.0.2.0/24 or a range such as 192.0.2.10-192.0.2.20';
  }
  return range.error;
}
