/** Recognises the names of annotations and labels that were probably meant as one of lbd's annotations. */

import {
  ALL_ANNOTATIONS,
  ANNOTATION_NAMES,
  ANNOTATIONS,
  findAnnotation,
  KNOWN_ANNOTATION_NAMES,
} from './annotations.ts';
import type { Compat } from './compat.ts';
import type { Labels } from './label-selector.ts';
import { memoize } from './memoize.ts';
import { quote } from './text/quote.ts';
import { closestMatch, foldKey } from './text/suggest.ts';

const PREFIX = 'lbd.io/';
/**
 * lbd's prefix as people mistype it, such as `lbd/`, `lbd.io.` or `lbd.com/`, and the rest of the name. An edit distance would also
 * accept the prefixes of other projects, such as `lxd.io/`.
 */
const LOOSE_NAME = /^(?:(?:io\.)?lbd(?:[-_.]?(?:io|oi|i|o|com|dev|net|org|k8s\.io))?|ldb\.io)[-_./]([^/]+)$/i;
/** A label such as `lbd-pool`, which is how users name labels of their own. */
const USERS_LABEL = /^lbd[-_][^/]+$/i;
const VIP_CHOICES: readonly string[] = [
  ANNOTATIONS.pool.name,
  ANNOTATIONS.addresses.name,
  ANNOTATIONS.sharingKey.name,
  ANNOTATIONS.multi.name,
];
const SHORT_NAMES = ANNOTATION_NAMES.map((name) => name.slice(PREFIX.length));
const SUGGESTION_CACHE_SIZE = 4_096;
/** For each annotation: all its names, lbd's first. */
const SPELLINGS = ALL_ANNOTATIONS.map(({ name, aliases = {} }) => [name, ...Object.values(aliases).flat()]);
const KNOWN_PREFIXES = new Set(SPELLINGS.flat().map(prefixOf));

type Metadata = { readonly annotations: Readonly<Record<string, string>>; readonly labels?: Labels };

/** Whether lbd reports an annotation with this name, which it does not know. */
export function isReportedName(name: string): boolean {
  return hasOwnPrefix(name) || (meantAnnotation(name) ?? unmixedName(name)) !== undefined;
}

/** Returns a warning for each name with another load balancer's prefix that does not go with the rest, such as `metallb.io/sharing-key`. */
export function mixedSpellings(service: Metadata): readonly string[] {
  return unknownNames(service).flatMap((name) => {
    const meant = hasOwnPrefix(name) ? undefined : unmixedName(name);
    return meant === undefined || Object.hasOwn(service.annotations, meant)
      ? []
      : `lbd ignores the ${didYouMean(name, meant)}`;
  });
}

/** For a name that has one project's prefix and any project's word: that project's name for the annotation, or else lbd's. */
const unmixedName = memoize(SUGGESTION_CACHE_SIZE, (name) => {
  const prefix = prefixOf(name);
  if (!KNOWN_PREFIXES.has(prefix)) return undefined;
  const word = wordOf(name);
  const names = SPELLINGS.find((each) => each.some((known) => wordOf(known) === word));
  return names?.find((known) => prefixOf(known) === prefix) ?? names?.[0];
});

function prefixOf(name: string): string {
  return name.slice(0, name.indexOf('/') + 1).toLowerCase();
}

function wordOf(name: string): string {
  return foldKey(name.slice(name.indexOf('/') + 1));
}

/** Returns a warning about the first unknown `lbd.io/` annotation. */
export function unknownAnnotation(service: Metadata): string | undefined {
  const name = unknownNames(service).find(hasOwnPrefix);
  return (
    name &&
    `lbd ignores the unknown annotation ${quote(name)}; the known ones are ${ANNOTATION_NAMES.join(', ')}`
  );
}

/** Returns a "did you mean" message if the Service has an unknown `lbd.io/` annotation whose name is close to one of lbd's. */
export function misspeltAnnotation(service: Metadata): string | undefined {
  for (const name of unknownNames(service).filter(hasOwnPrefix)) {
    const meant = closestAnnotation(name.slice(PREFIX.length));
    if (meant !== undefined) return didYouMean(name, meant);
  }
  return undefined;
}

export type MisplacedAnnotation = { readonly message: string; readonly blocksFirstVip: boolean };

/**
 * Finds one of lbd's annotations that the Service lacks, but has under a wrong prefix, with another project's word or as a label.
 * Labels for which `isInUse` returns true are deliberate. Other labels may be too, as for a BGP rule, so only one that would choose the
 * VIP blocks its allocation.
 */
export function misplacedAnnotation(
  service: Metadata,
  compat: Compat | undefined,
  isInUse: (label: string) => boolean,
): MisplacedAnnotation | undefined {
  const ifMissing = (meant: string | undefined) => {
    if (meant === undefined) return undefined;
    const annotation = Object.values(ANNOTATIONS).find((each) => each.name === meant);
    return annotation && findAnnotation(service, annotation, compat) === undefined ? meant : undefined;
  };
  for (const name of unknownNames(service)) {
    const meant = ifMissing(hasOwnPrefix(name) ? unmixedName(name) : meantAnnotation(name));
    if (meant !== undefined) return { message: didYouMean(name, meant), blocksFirstVip: true };
  }
  const labels = Object.keys(service.labels ?? {}).flatMap((label) => {
    const meant = USERS_LABEL.test(label) ? undefined : ifMissing(meantAnnotation(label));
    if (meant === undefined || isInUse(label)) return [];
    const message = `${quote(label)} is a label: did you mean the annotation ${meant}?`;
    return { message, blocksFirstVip: VIP_CHOICES.includes(meant) };
  });
  return labels.find(({ blocksFirstVip }) => blocksFirstVip) ?? labels[0];
}

/** The annotation that a name stands for, if the name is not necessarily addressed to lbd. */
function meantAnnotation(name: string): string | undefined {
  const shortName = LOOSE_NAME.exec(name)?.[1];
  if (shortName === undefined) return undefined;
  const closest = closestAnnotation(shortName);
  // A typo rarely changes the first letter, and a user's own key `lbd-ingress` does not mean `lbd.io/egress`.
  return closest?.startsWith(PREFIX + shortName.charAt(0).toLowerCase()) ? closest : undefined;
}

const closestAnnotation = memoize(SUGGESTION_CACHE_SIZE, (shortName) => {
  // The first letter counts for more than the edit distance, by which `adress` is closer to `egress` than to `addresses`.
  const sameInitial = SHORT_NAMES.filter((name) => name.startsWith(shortName.charAt(0).toLowerCase()));
  const closest = closestMatch(shortName, sameInitial) ?? closestMatch(shortName, SHORT_NAMES);
  return closest && PREFIX + closest;
});

function didYouMean(name: string, meant: string): string {
  return `unknown annotation ${quote(name)}: did you mean ${meant}?`;
}

function unknownNames({ annotations }: Metadata): readonly string[] {
  return Object.keys(annotations).filter((name) => !KNOWN_ANNOTATION_NAMES.has(name));
}

/** Ignores case, because Kubernetes accepts capital letters in the prefix. */
function hasOwnPrefix(name: string): boolean {
  return name.slice(0, PREFIX.length).toLowerCase() === PREFIX;
}
