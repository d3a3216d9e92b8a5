import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import { type ApiFailure, httpFailure, otherFailure } from '../../../../src/kube/api-failure.ts';
import type { Item } from '../../../../src/kube/objects.ts';
import type { ConfirmDeletionsRule } from '../../../../src/kube/watch/object-store.ts';
import {
  checkReflector,
  DEFAULT_PAGE_SIZE,
  initialReflector,
  MAX_LISTED_OBJECTS,
  MAX_PAGE_BYTES,
  MAX_PAGE_SIZE,
  reflectorDeadline,
  reflectorStatus,
  stepReflector,
} from '../../../../src/kube/watch/reflector.ts';
import type {
  ReflectorEffect,
  ReflectorEvent,
  ReflectorState,
} from '../../../../src/kube/watch/reflector-types.ts';
import { seededRandom } from '../../../../src/lib/prng.ts';
import { instant, NEVER } from '../../../../src/lib/time.ts';
import { fc, runs } from '../../fast-check.ts';

type Value = { readonly text: string };

function item(key: string, resourceVersion: number | string, text = key): Item<Value> {
  return { key, resourceVersion: String(resourceVersion), value: { text } };
}

/** Sends events to one machine and records its effects. `now` moves only when the test moves it. */
class Driver {
  state: ReflectorState<Value>;
  now = instant(0);
  effects: readonly ReflectorEffect[] = [];
  readonly log: string[] = [];
  notified = 0;

  constructor(options: { doubts?: ConfirmDeletionsRule; cached?: readonly Item<Value>[] } = {}) {
    const config = {
      resource: 'services',
      relistIfMissing: options.doubts ?? 'most',
      ownedIpsOf: ({ text }: Value) => [text],
    } as const;
    this.state = initialReflector(config, options.cached);
    this.send({ kind: 'started' });
  }

  send(event: ReflectorEvent<Value>): void {
    const step = stepReflector(this.state, event, this.now, () => 0.5);
    this.state = step.state;
    this.effects = step.effects;
    for (const effect of step.effects) {
      if (effect.kind === 'log') this.log.push(effect.event);
      if (effect.kind === 'status-changed') this.log.push(effect.kind);
      if (effect.kind === 'notify') this.notified++;
    }
    checkReflector(this.state);
  }

  get attempt(): number {
    return this.state.attempt;
  }

  page(items: readonly Item<Value>[], resourceVersion: number, continueToken?: string): void {
    this.send({
      kind: 'page-listed',
      attempt: this.attempt,
      items,
      resourceVersion: String(resourceVersion),
      continueToken,
    });
  }

  change(changed: Item<Value>, deleted = false): void {
    this.send({ kind: 'object-changed', attempt: this.attempt, item: changed, deleted });
  }

  fail(failure: ApiFailure): void {
    this.send({ kind: 'request-failed', attempt: this.attempt, failure });
  }

  /** Moves the clock to the deadline of the machine. */
  wake(): void {
    this.now = reflectorDeadline(this.state);
    assert.notEqual(this.now, NEVER);
    this.send({ kind: 'deadline-passed' });
  }

  asked(): ReflectorEffect | undefined {
    return this.effects.find((effect) => effect.kind === 'list' || effect.kind === 'watch');
  }

  keys(): string[] {
    return [...this.state.store.objects.keys()].sort();
  }

  get phase(): string {
    return reflectorStatus(this.state, this.now).phase;
  }
}

const GONE = httpFailure(410, { reason: 'Expired' }, undefined);
const UNAVAILABLE = httpFailure(503, { message: 'try later' }, undefined);
const LOST = otherFailure('network', 'socket hang up');

function watching(count: number, options: { doubts?: ConfirmDeletionsRule } = {}): Driver {
  const driver = new Driver(options);
  driver.page(
    Array.from({ length: count }, (_, index) => item(`o${index}`, 10 + index)),
    100,
  );
  return driver;
}

function restart(driver: Driver): void {
  driver.fail(GONE);
  assert.equal(driver.asked()?.kind, 'list');
}

describe('stepReflector()', () => {
  it('lists page by page and watches from the version of the first page', () => {
    const driver = new Driver();
    assert.deepEqual(driver.asked(), {
      kind: 'list',
      attempt: 1,
      limit: DEFAULT_PAGE_SIZE,
      continueToken: undefined,
    });
    driver.page([item('a', 5)], 40, 'next');
    assert.deepEqual(driver.asked(), {
      kind: 'list',
      attempt: 2,
      limit: 2 * DEFAULT_PAGE_SIZE,
      continueToken: 'next',
    });
    assert.equal(driver.notified, 0, 'half a list says nothing');
    driver.page([item('b', 6)], 41);
    assert.deepEqual(driver.asked(), {
      kind: 'watch',
      attempt: 3,
      resourceVersion: '40',
      timeoutMs: 450_000,
    });
    assert.deepEqual(driver.keys(), ['a', 'b']);
    assert.equal(driver.notified, 1);
    assert.equal(driver.state.synced, true);
  });

  it('follows changes, and resumes from the last version seen when the server closes the watch', () => {
    const driver = watching(2);
    driver.change(item('new', 101));
    driver.change(item('o0', 102), true);
    driver.send({ kind: 'bookmarked', attempt: driver.attempt, resourceVersion: '150' });
    assert.deepEqual(driver.keys(), ['new', 'o1']);
    driver.now = instant(400_000);
    driver.send({ kind: 'watch-closed', attempt: driver.attempt });
    const asked = driver.asked();
    assert.ok(asked?.kind === 'watch');
    assert.equal(asked.resourceVersion, '150');
  });

  it('ignores replayed events, also those that would restore or remove an object', () => {
    const driver = watching(2);
    driver.change(item('new', 110));
    driver.change(item('o1', 111, 'newer'));
    const before = driver.notified;
    driver.change(item('o1', 50, 'older'));
    driver.change(item('new', 90), true);
    driver.change(item('ghost', 60));
    assert.deepEqual(driver.keys(), ['new', 'o0', 'o1']);
    assert.equal(driver.state.store.objects.get('o1')?.text, 'newer');
    assert.equal(driver.notified, before);
  });

  it('accepts events in the order of arrival when versions are not comparable', () => {
    const driver = new Driver();
    driver.send({
      kind: 'page-listed',
      attempt: 1,
      items: [item('a', 'x1')],
      resourceVersion: 'x1',
      continueToken: undefined,
    });
    driver.change(item('a', 'b7', 'changed'));
    assert.equal(driver.state.store.objects.get('a')?.text, 'changed');
    driver.change(item('a', 'a9'), true);
    assert.deepEqual(driver.keys(), []);
  });

  it('ignores responses to requests that it has cancelled', () => {
    const driver = watching(2);
    const old = driver.attempt;
    restart(driver);
    driver.send({ kind: 'object-changed', attempt: old, item: item('o0', 500), deleted: true });
    driver.send({ kind: 'watch-closed', attempt: old });
    driver.send({ kind: 'request-failed', attempt: old, failure: LOST });
    assert.deepEqual(driver.keys(), ['o0', 'o1']);
    assert.equal(driver.phase, 'listing');
  });

  it('lists again after 410 and applies the difference, with no deletion lost or invented', () => {
    const driver = watching(3);
    restart(driver);
    assert.deepEqual(driver.keys(), ['o0', 'o1', 'o2'], 'kept until a complete list');
    driver.page([item('o0', 10)], 200, 'more');
    assert.deepEqual(driver.keys(), ['o0', 'o1', 'o2'], 'half a list says nothing');
    driver.page([item('n', 150)], 200);
    assert.deepEqual(driver.keys(), ['n', 'o0']);
    assert.equal(reflectorStatus(driver.state, driver.now).relists, 1);
  });

  it('starts again with a single page when a continue token expires during a list', () => {
    const driver = watching(2);
    restart(driver);
    driver.page([item('o0', 10)], 200, 'more');
    driver.fail(GONE);
    assert.equal(driver.phase, 'backing-off', 'the second 410 in a row waits');
    driver.wake();
    assert.deepEqual(driver.asked(), {
      kind: 'list',
      attempt: driver.attempt,
      limit: 0,
      continueToken: undefined,
    });
    driver.page([item('o1', 11)], 300);
    assert.deepEqual(driver.keys(), ['o1'], 'the pages of the abandoned list do not count');
    driver.send({ kind: 'list-wanted' });
    assert.partialDeepStrictEqual(driver.asked(), { kind: 'list', limit: 2 * DEFAULT_PAGE_SIZE });
  });

  it('backs off longer with each 410 until a watch delivers an event', () => {
    const driver = watching(1);
    const waits: number[] = [];
    for (let round = 0; round < 8; round++) {
      driver.fail(GONE);
      if (driver.phase === 'backing-off') {
        waits.push(reflectorDeadline(driver.state) - driver.now);
        driver.wake();
      }
      driver.page([item('o0', 10)], 300 + round);
    }
    assert.deepEqual(waits, [150, 300, 600, 1_200, 2_400, 4_800, 9_600]);
  });

  it('waits longer after each failure, resumes the watch, and names the verb and the resource', () => {
    const driver = watching(1);
    const waits: number[] = [];
    for (let round = 0; round < 12; round++) {
      driver.fail(UNAVAILABLE);
      waits.push(reflectorDeadline(driver.state) - driver.now);
      driver.wake();
      assert.equal(driver.asked()?.kind, 'watch');
    }
    assert.equal(waits[0], 150);
    assert.equal(waits.at(-1), 22_500);
    assert.equal(reflectorStatus(driver.state, driver.now).error, 'cannot watch services: 503 try later');
    assert.deepEqual(driver.log, ['status-changed'], 'the same failure is said once');
    driver.send({ kind: 'watch-opened', attempt: driver.attempt });
    assert.equal(reflectorStatus(driver.state, driver.now).error, undefined);
    driver.now = instant(driver.now + 6_000);
    driver.fail(LOST);
    assert.equal(reflectorDeadline(driver.state) - driver.now, 150, 'a steady watch resets the backoff');
  });

  it('honours Retry-After', () => {
    const driver = new Driver();
    driver.fail(httpFailure(429, {}, '7'));
    assert.equal(reflectorDeadline(driver.state), 7_000);
  });

  it('treats a watch that is closed at once as a failure', () => {
    const driver = watching(1);
    driver.now = instant(100);
    driver.send({ kind: 'watch-closed', attempt: driver.attempt });
    assert.equal(driver.phase, 'backing-off');
  });

  it('lists again when a version is refused or a stream is invalid', () => {
    for (const failure of [
      httpFailure(400, {}, undefined),
      httpFailure(504, { message: 'Too large resource version' }, undefined),
      otherFailure('protocol', 'garbage'),
      otherFailure('too-large', 'a line'),
    ]) {
      const driver = watching(1);
      driver.fail(failure);
      driver.wake();
      assert.equal(driver.asked()?.kind, 'list');
    }
  });

  it('begins with the page size of its configuration', () => {
    const state = initialReflector({ resource: 'nodes', relistIfMissing: 'each', pageLimit: 40 });
    const { effects } = stepReflector(state, { kind: 'started' }, instant(0), () => 0.5);
    assert.partialDeepStrictEqual(effects, [{ kind: 'cancel' }, { kind: 'list', limit: 40 }]);
  });

  it('requests smaller pages when a page is too large', () => {
    const driver = new Driver();
    const limits: number[] = [];
    for (let round = 0; round < 3; round++) {
      driver.fail(otherFailure('too-large', 'an answer'));
      const asked = driver.asked();
      if (asked?.kind === 'list') limits.push(asked.limit);
    }
    assert.deepEqual(limits, [20, 4, 1]);
    assert.deepEqual(driver.log, [], 'it is no failure while a smaller page is possible');
    assert.equal(reflectorStatus(driver.state, driver.now).error, undefined);
    driver.fail(otherFailure('too-large', 'an answer'));
    assert.equal(driver.phase, 'backing-off');
    assert.deepEqual(driver.log, ['status-changed']);
  });

  it('returns to full pages after a large object', () => {
    const driver = new Driver();
    for (let round = 0; round < 3; round++) driver.fail(otherFailure('too-large', 'an answer'));
    const limits = Array.from({ length: 10 }, (_, index) => {
      driver.page([item(`o${index}`, 5)], 40, 'next');
      const asked = driver.asked();
      return asked?.kind === 'list' && asked.limit;
    });
    assert.deepEqual(limits, [2, 4, 8, 16, 32, 64, 128, 256, MAX_PAGE_SIZE, MAX_PAGE_SIZE]);
  });

  it('asks for as many objects as fill half of the largest page', () => {
    for (const objectBytes of [2_048, 16_384, MAX_PAGE_BYTES]) {
      const driver = new Driver();
      for (let round = 0; round < 5; round++) {
        const page = { items: [item(`o${round}`, 5)], resourceVersion: '40', continueToken: 'next' };
        const bytes = driver.state.pageLimit * objectBytes;
        driver.send({ kind: 'page-listed', attempt: driver.attempt, ...page, bytes });
      }
      assert.partialDeepStrictEqual(driver.asked(), { limit: Math.ceil(MAX_PAGE_BYTES / 2 / objectBytes) });
    }
  });

  for (const [what, pageSize] of [
    ['full', 10_000],
    ['empty', 0],
  ] as const) {
    it(`refuses ${what} pages that never end, keeps its objects, and lists again later`, () => {
      const driver = watching(2);
      driver.send({ kind: 'list-wanted' });
      const items = Array.from({ length: pageSize }, (_, index) => item(`endless${index}`, 5));
      let pages = 0;
      for (; driver.phase === 'listing' && pages <= MAX_LISTED_OBJECTS; pages++)
        driver.page(items, 200, 'more');
      assert.equal(pages, MAX_LISTED_OBJECTS / Math.max(1, pageSize));
      assert.equal(driver.state.error, 'cannot list services: the list has more than 200000 objects');
      assert.deepEqual(driver.keys(), ['o0', 'o1']);
      driver.send({ kind: 'server-recovered' });
      assert.equal(reflectorDeadline(driver.state), 60_000);
      driver.wake();
      driver.page([item('o0', 10), item('o1', 11), item('o2', 12)], 300);
      assert.deepEqual([driver.keys(), driver.state.error], [['o0', 'o1', 'o2'], undefined]);
    });
  }

  it('accepts a list with the most objects allowed', () => {
    const driver = new Driver();
    const items = Array.from({ length: 10_000 }, (_, index) => item(`o${index}`, 5));
    for (let count = items.length; count < MAX_LISTED_OBJECTS; count += items.length)
      driver.page(items, 40, 'more');
    driver.page(items, 40);
    assert.equal(driver.phase, 'watching');
  });

  it('goes on with the same list when a later page is too large', () => {
    const driver = new Driver();
    driver.page([item('a', 5)], 40, 'next');
    driver.fail(otherFailure('too-large', 'an answer'));
    assert.partialDeepStrictEqual(driver.asked(), { kind: 'list', limit: 40, continueToken: 'next' });
    driver.page([item('b', 6)], 41);
    assert.deepEqual(driver.keys(), ['a', 'b']);
  });

  it('returns to pages when all objects are too large for one', () => {
    const driver = new Driver();
    driver.page([item('o0', 10)], 200, 'more');
    driver.fail(GONE);
    assert.partialDeepStrictEqual(driver.asked(), { kind: 'list', limit: 0 });
    driver.fail(otherFailure('too-large', 'an answer'));
    assert.partialDeepStrictEqual(driver.asked(), { kind: 'list', limit: 2 * DEFAULT_PAGE_SIZE });
  });

  it('returns to pages when a single page takes too long', () => {
    for (const failure of [LOST, otherFailure('timeout', 'no answer in 30 s')]) {
      const driver = new Driver();
      driver.page([item('o0', 10)], 200, 'more');
      driver.fail(GONE);
      assert.partialDeepStrictEqual(driver.asked(), { kind: 'list', limit: 0 });
      driver.fail(failure);
      driver.wake();
      assert.partialDeepStrictEqual(driver.asked(), { kind: 'list', limit: 2 * DEFAULT_PAGE_SIZE });
    }
  });

  it('cancels and resumes a watch that stays open after its own timeout', () => {
    const driver = watching(1);
    const before = driver.attempt;
    driver.wake();
    assert.equal(driver.now, 465_000);
    assert.deepEqual(driver.effects[0], { kind: 'cancel' });
    assert.equal(driver.asked()?.kind, 'watch');
    assert.equal(driver.attempt, before + 1);
  });

  it('resumes a watch after a grace period when it misses a change that a second watch received', () => {
    const driver = watching(1);
    driver.send({ kind: 'change-verified', attempt: driver.attempt, resourceVersion: '120' });
    assert.equal(reflectorDeadline(driver.state), 2_000);
    driver.wake();
    const asked = driver.asked();
    assert.ok(asked?.kind === 'watch' && asked.resourceVersion === '100');
    assert.deepEqual(driver.log, ['kube.watch.dead']);
  });

  it('keeps a watch that delivers the change within the grace period', () => {
    const driver = watching(1);
    driver.send({ kind: 'change-verified', attempt: driver.attempt, resourceVersion: '120' });
    driver.change(item('o0', 120));
    const { attempt } = driver;
    driver.wake();
    assert.equal(driver.attempt, attempt);
    driver.send({ kind: 'change-verified', attempt, resourceVersion: '119' });
    assert.ok(reflectorDeadline(driver.state) > 100_000, 'seen already: nothing to wait for');
  });

  it('lists again when a bookmark has an older version, as after a restore', () => {
    const driver = watching(2);
    driver.send({ kind: 'bookmarked', attempt: driver.attempt, resourceVersion: '7' });
    assert.equal(driver.asked()?.kind, 'list');
    driver.page([item('o0', 3)], 7);
    assert.deepEqual(driver.keys(), ['o0']);
    driver.change(item('o0', 8, 'after the restore'));
    assert.equal(driver.state.store.objects.get('o0')?.text, 'after the restore');
  });

  it('checks the version for each watch it opens, and lists again when the server is behind', () => {
    const driver = watching(1);
    driver.fail(LOST);
    driver.wake();
    const check = driver.effects.find((effect) => effect.kind === 'check-version');
    assert.ok(check?.kind === 'check-version');
    assert.equal(check.resumedFrom, '100');
    const { attempt } = driver;
    driver.change(item('o0', 130));
    driver.send({ kind: 'version-checked', attempt, resumedFrom: '100', resourceVersion: '110' });
    assert.equal(driver.phase, 'watching', 'the answer may be older than what the watch brought since');
    driver.send({ kind: 'version-checked', attempt, resumedFrom: '100', resourceVersion: '99' });
    assert.equal(driver.asked()?.kind, 'list');
  });

  it('lists again on request, and remembers since when its view is valid', () => {
    const driver = watching(1);
    driver.now = instant(5_000);
    driver.send({ kind: 'list-wanted' });
    assert.equal(driver.asked()?.kind, 'list');
    driver.now = instant(6_000);
    assert.equal(driver.state.listedSince, 0);
    driver.page([item('o0', 10)], 200);
    assert.equal(driver.state.listedSince, 5_000);
    driver.fail(UNAVAILABLE);
    driver.send({ kind: 'list-wanted' });
    driver.wake();
    assert.equal(driver.asked()?.kind, 'list');
  });

  it('drops an object that exists but no longer concerns lbd', () => {
    const driver = watching(2);
    driver.change({ key: 'o0', resourceVersion: '101', value: undefined });
    assert.deepEqual(driver.keys(), ['o1']);
  });

  it('does not notify when none of the kept fields changed', () => {
    const driver = watching(1);
    const before = driver.notified;
    driver.change(item('o0', 101, 'o0'));
    assert.equal(driver.notified, before);
    assert.equal(driver.state.store.versions.get('o0'), '101');
  });

  it('does nothing after it is stopped', () => {
    const driver = watching(1);
    driver.send({ kind: 'stopped' });
    assert.deepEqual(driver.effects, [{ kind: 'cancel' }]);
    driver.change(item('x', 500));
    driver.send({ kind: 'deadline-passed' });
    assert.deepEqual(driver.effects, []);
    assert.equal(reflectorDeadline(driver.state), NEVER);
  });
});

describe('a refused list', () => {
  it('is reported until the first list succeeds, so that code that waits for it can continue', () => {
    const driver = new Driver();
    driver.fail(httpFailure(503, {}, undefined));
    assert.equal(driver.notified, 0);
    driver.wake();
    const begun = driver.now;
    driver.fail(httpFailure(403, {}, undefined));
    assert.equal(driver.notified, 1);
    assert.equal(driver.state.deniedSince, begun);
    driver.wake();
    driver.fail(httpFailure(503, {}, undefined));
    assert.equal(driver.notified, 1);
    assert.equal(driver.state.deniedSince, undefined);
  });
});

describe('server-recovered', () => {
  const refusal = httpFailure(401, {}, undefined);

  function refusedOften(): Driver {
    const driver = new Driver();
    driver.page([item('a', 5)], 40);
    for (let round = 0; round < 5; round += 1) {
      driver.fail(refusal);
      if (round < 4) driver.wake();
    }
    assert.equal(driver.asked(), undefined);
    return driver;
  }

  it('ends the wait at once, and only once until a request succeeds', () => {
    const driver = refusedOften();
    driver.send({ kind: 'server-recovered' });
    assert.equal(driver.asked()?.kind, 'watch');
    driver.fail(refusal);
    driver.send({ kind: 'server-recovered' });
    assert.equal(
      driver.asked(),
      undefined,
      'two failing reflectors would shorten each other’s pauses for ever',
    );
    driver.send({ kind: 'list-wanted' });
    driver.wake();
    driver.page([item('a', 5)], 41);
    assert.ok(driver.effects.some(({ kind }) => kind === 'recovered'));
    driver.fail(refusal);
    driver.send({ kind: 'server-recovered' });
    assert.equal(driver.asked()?.kind, 'watch');
  });

  it('does not shorten a Retry-After of the server, and leaves working requests alone', () => {
    const driver = new Driver();
    driver.page([item('a', 5)], 40);
    driver.send({ kind: 'server-recovered' });
    assert.deepEqual(driver.effects, []);
    driver.fail({ ...httpFailure(429, {}, undefined), retryAfterMs: 7_000 });
    driver.send({ kind: 'server-recovered' });
    assert.equal(driver.asked(), undefined);
    assert.ok(reflectorDeadline(driver.state) >= 7_000);
  });
});

describe('object-written', () => {
  it('is applied at once, and not undone by the older event that follows', () => {
    const driver = watching(1);
    driver.send({ kind: 'object-written', item: item('o0', 120, 'written') });
    driver.change(item('o0', 110, 'before'));
    assert.equal(driver.state.store.objects.get('o0')?.text, 'written');
    driver.change(item('o0', 130, 'after'));
    assert.equal(driver.state.store.objects.get('o0')?.text, 'after');
  });

  it('does not restore an object that was deleted meanwhile', () => {
    const driver = watching(1);
    driver.change(item('o0', 125), true);
    driver.send({ kind: 'object-written', item: item('o0', 120) });
    assert.deepEqual(driver.keys(), []);
  });

  it('is newer than a list that began before it, and older than one that began later', () => {
    const driver = watching(2);
    restart(driver);
    driver.page([item('o0', 10, 'listed')], 200, 'more');
    driver.send({ kind: 'object-written', item: item('o0', 220, 'written') });
    driver.send({ kind: 'object-written', item: item('o1', 150, 'written, then deleted before the list') });
    driver.page([], 200);
    assert.equal(driver.state.store.objects.get('o0')?.text, 'written');
    assert.deepEqual(driver.keys(), ['o0']);
  });
});

describe('confirmation of a mass disappearance', () => {
  const gone = (driver: Driver) => {
    restart(driver);
    driver.page([item('o0', 10)], 200);
  };

  it('keeps missing objects until a second list 30 s later confirms that they are gone', () => {
    const driver = watching(10, { doubts: 'most' });
    gone(driver);
    assert.equal(driver.keys().length, 10);
    assert.equal(driver.phase, 'doubting');
    assert.deepEqual(reflectorStatus(driver.state, driver.now).doubt, { missing: 9, known: 10 });
    driver.change(item('new', 201));
    assert.equal(driver.keys().length, 11, 'new ones are added meanwhile');
    driver.wake();
    assert.equal(driver.now, 30_000);
    assert.equal(driver.asked()?.kind, 'list');
    driver.page([item('o0', 10), item('new', 201)], 210);
    assert.deepEqual(driver.keys(), ['new', 'o0']);
    assert.equal(reflectorStatus(driver.state, driver.now).doubt, undefined);
    assert.deepEqual(driver.log, ['status-changed', 'status-changed']);
  });

  it('does not keep cached objects of another cluster', () => {
    const cached = Array.from({ length: 10 }, (_, index) => item(`o${index}`, 10 + index));
    const driver = new Driver({ cached });
    const page = { kind: 'page-listed', resourceVersion: '5', continueToken: undefined } as const;
    driver.send({ ...page, attempt: driver.attempt, items: [item('new', 3)], isOtherCluster: true });
    assert.deepEqual(driver.keys(), ['new']);
  });

  it('ends without a deletion when the second list has the objects again', () => {
    const driver = watching(10, { doubts: 'most' });
    gone(driver);
    driver.wake();
    driver.page(
      Array.from({ length: 10 }, (_, index) => item(`o${index}`, 10 + index)),
      220,
    );
    assert.equal(driver.keys().length, 10);
    assert.equal(reflectorStatus(driver.state, driver.now).doubt, undefined);
  });

  it('ignores a list that arrives before the 30 s are over', () => {
    const driver = watching(10, { doubts: 'most' });
    gone(driver);
    driver.now = instant(20_000);
    restartAfterSecond410(driver);
    driver.page([item('o0', 10)], 210);
    assert.equal(driver.keys().length, 10);
    assert.equal(reflectorDeadline(driver.state), 30_000, 'counted from the first list');
  });

  it('accepts watch events about the missing objects at once', () => {
    const driver = watching(10, { doubts: 'most' });
    gone(driver);
    driver.change(item('o5', 201), true);
    driver.change(item('o6', 3, 'back, on a restored server'));
    driver.change(item('o6', 202, 'back'));
    assert.ok(!driver.keys().includes('o5'));
    assert.equal(driver.state.store.objects.get('o6')?.text, 'back');
    assert.equal(driver.state.store.absentSince.has('o6'), false);
  });

  it('ends for an object when another one gets its exclusive key, in the list or later', () => {
    const driver = watching(10);
    restart(driver);
    driver.page([item('o0', 10), item('next', 150, 'o3')], 200);
    assert.equal(driver.keys().length, 10);
    assert.ok(!driver.keys().includes('o3'));
    driver.change(item('next', 201, 'o4'));
    assert.ok(!driver.keys().includes('o4'));
    assert.equal(driver.state.store.absentSince.size, 7);
  });

  it('is not needed with fewer than ten known objects, or when only half are missing', () => {
    const few = watching(9, { doubts: 'most' });
    gone(few);
    assert.deepEqual(few.keys(), ['o0']);
    const half = watching(10, { doubts: 'most' });
    restart(half);
    half.page(
      Array.from({ length: 5 }, (_, index) => item(`o${index}`, 10 + index)),
      200,
    );
    assert.equal(half.keys().length, 5);
  });

  it('covers each single missing object when configured so', () => {
    const driver = watching(3, { doubts: 'each' });
    const list = (...indices: readonly number[]) => indices.map((index) => item(`o${index}`, 10 + index));
    restart(driver);
    driver.page(list(0, 2), 200);
    assert.deepEqual(driver.keys(), ['o0', 'o1', 'o2']);
    driver.wake();
    driver.page(list(0, 1, 2), 210);
    assert.deepEqual(reflectorStatus(driver.state, driver.now).doubt, undefined);
    restartAfterSecond410(driver);
    driver.page(list(0, 2), 220);
    driver.wake();
    driver.page(list(0, 2), 230);
    assert.deepEqual(driver.keys(), ['o0', 'o2']);
  });

  it('is not needed when the objects exist but no longer concern lbd', () => {
    const driver = watching(10, { doubts: 'most' });
    restart(driver);
    driver.page(
      Array.from({ length: 10 }, (_, index) => ({
        key: `o${index}`,
        resourceVersion: '150',
        value: undefined,
      })),
      200,
    );
    assert.deepEqual(driver.keys(), []);
  });

  it('covers objects from the cache of an earlier run', () => {
    const cached = Array.from({ length: 12 }, (_, index) => item(`c${index}`, 10 + index));
    const driver = new Driver({ doubts: 'most', cached });
    assert.equal(driver.keys().length, 12);
    assert.equal(driver.state.synced, false);
    driver.page([], 5);
    assert.equal(driver.state.synced, true);
    assert.equal(driver.keys().length, 12, 'an empty cluster is what a wrong restore looks like');
    driver.wake();
    driver.page([], 6);
    assert.deepEqual(driver.keys(), []);
  });
});

function restartAfterSecond410(driver: Driver): void {
  driver.fail(GONE);
  if (driver.phase === 'backing-off') driver.wake();
  assert.equal(driver.asked()?.kind, 'list');
}

/**
 * A minimal server: versions, pages of one version, a log to watch, and a history that can be lost. fast-check
 * injects the network faults between server and machine. At the end the network works, and both must agree.
 */
class Server {
  version = 100;
  compacted = 100;
  readonly objects = new Map<string, Item<Value>>();
  readonly log: { readonly version: number; readonly item: Item<Value>; readonly deleted: boolean }[] = [];
  #snapshot: { readonly version: number; readonly items: readonly Item<Value>[] } | undefined;

  put(key: string): Item<Value> {
    const put = item(key, ++this.version, `v${this.version}`);
    this.objects.set(key, put);
    this.log.push({ version: this.version, item: put, deleted: false });
    return put;
  }

  delete(key: string): void {
    if (!this.objects.delete(key)) return;
    this.log.push({ version: ++this.version, item: item(key, this.version), deleted: true });
  }

  compact(): void {
    this.compacted = this.version;
  }

  /** The next page: all objects without a limit, else two from the snapshot of the first page. */
  page(
    continueToken: string | undefined,
    limit: number,
  ): { items: readonly Item<Value>[]; version: number; next?: string } | undefined {
    if (continueToken === undefined) {
      this.#snapshot = {
        version: this.version,
        items: [...this.objects.values()].sort((a, b) => (a.key < b.key ? -1 : 1)),
      };
    }
    const from = Number(continueToken ?? 0);
    const snapshot = this.#snapshot;
    if (snapshot === undefined || (from > 0 && snapshot.version < this.compacted)) return undefined;
    const most = limit === 0 ? snapshot.items.length : 2;
    const items = snapshot.items.slice(from, from + most);
    const more = from + most < snapshot.items.length;
    return { items, version: snapshot.version, ...(more ? { next: String(from + 2) } : {}) };
  }
}

class Simulation {
  readonly server = new Server();
  readonly driver = new Driver();
  /** The position of the open watch in the log of the server. */
  position: number | undefined;
  /** Of the open list. */
  token: string | undefined;
  limit = 0;

  constructor() {
    this.took();
  }

  send(event: ReflectorEvent<Value>): void {
    this.driver.send(event);
    this.took();
  }

  took(): void {
    const asked = this.driver.asked();
    if (asked?.kind === 'watch') this.position = Number(asked.resourceVersion);
    if (asked?.kind === 'list') {
      this.token = asked.continueToken;
      this.limit = asked.limit;
    }
    if (this.driver.effects.some((effect) => effect.kind === 'cancel') && asked?.kind !== 'watch') {
      this.position = undefined;
    }
  }

  /** The server answers the open request by one step. Returns false when it has nothing to send. */
  answer(): boolean {
    const { driver, server } = this;
    const { attempt } = driver;
    const { phase } = driver.state;
    if (phase.kind === 'backing-off') {
      driver.wake();
      this.took();
      return true;
    }
    if (phase.kind === 'listing') {
      const page = server.page(this.token, this.limit);
      if (page === undefined) this.send({ kind: 'request-failed', attempt, failure: GONE });
      else
        this.send({
          kind: 'page-listed',
          attempt,
          items: page.items,
          resourceVersion: String(page.version),
          continueToken: page.next,
        });
      return true;
    }
    const { position } = this;
    if (position === undefined) return false;
    if (position < server.compacted) {
      this.send({ kind: 'request-failed', attempt, failure: GONE });
      return true;
    }
    const next = server.log.find((entry) => entry.version > position);
    if (next === undefined) return false;
    this.position = next.version;
    driver.send({ kind: 'object-changed', attempt, item: next.item, deleted: next.deleted });
    return true;
  }
}

describe('any interleaving of pages, events, 410s, drops, replays and own writes', () => {
  const action = fc.oneof(
    {
      weight: 4,
      arbitrary: fc.record({ kind: fc.constant('put' as const), key: fc.constantFrom(...'abcdefgh') }),
    },
    {
      weight: 3,
      arbitrary: fc.record({ kind: fc.constant('delete' as const), key: fc.constantFrom(...'abcdefgh') }),
    },
    { weight: 8, arbitrary: fc.record({ kind: fc.constant('answer' as const) }) },
    {
      weight: 1,
      arbitrary: fc.record({ kind: fc.constantFrom('compact', 'drop', 'close', 'replay', 'bookmark') }),
    },
    {
      weight: 2,
      arbitrary: fc.record({ kind: fc.constant('write' as const), key: fc.constantFrom(...'abcdefgh') }),
    },
  );

  it('ends with the same objects as the server', async () => {
    await fc.assert(
      fc.property(fc.array(action, { maxLength: 120 }), fc.integer(), (actions, seed) => {
        const random = seededRandom(seed);
        const simulation = new Simulation();
        const { server, driver } = simulation;
        const delayed: Item<Value>[] = [];
        for (const each of actions) {
          driver.now = instant(driver.now + random() * 3_000);
          const { attempt } = driver;
          if (each.kind === 'put') server.put(each.key);
          else if (each.kind === 'delete') server.delete(each.key);
          else if (each.kind === 'answer') simulation.answer();
          else if (each.kind === 'compact') server.compact();
          else if (each.kind === 'write') {
            // The machine writes an object that it knows; the answer may arrive at any later time.
            const known = driver.state.store.objects.has(each.key) && server.objects.has(each.key);
            if (known) delayed.push(server.put(each.key));
            const answered = random() < 0.7 ? delayed.shift() : undefined;
            if (answered !== undefined) simulation.send({ kind: 'object-written', item: answered });
          } else if (each.kind === 'drop')
            simulation.send({ kind: 'request-failed', attempt, failure: LOST });
          else if (each.kind === 'close') simulation.send({ kind: 'watch-closed', attempt });
          else if (each.kind === 'bookmark' && simulation.position !== undefined) {
            const at = simulation.position;
            if (!server.log.some((entry) => entry.version > at)) {
              simulation.send({ kind: 'bookmarked', attempt, resourceVersion: String(server.version) });
              simulation.position = server.version;
            }
          } else if (each.kind === 'replay' && driver.state.phase.kind === 'watching') {
            for (const entry of server.log
              .filter((old) => old.version <= (simulation.position ?? 0))
              .slice(-5)) {
              driver.send({ kind: 'object-changed', attempt, item: entry.item, deleted: entry.deleted });
            }
          }
        }
        for (const item of delayed) simulation.send({ kind: 'object-written', item });
        let rounds = 0;
        while (simulation.answer()) assert.ok(rounds++ < 10_000, 'must come to rest');
        const seen = [...driver.state.store.objects].sort().map(([key, value]) => `${key} ${value.text}`);
        const truth = [...server.objects].sort().map(([key, object]) => `${key} ${object.value?.text}`);
        assert.deepEqual(seen, truth);
        assert.equal(driver.phase, 'watching');
      }),
      { numRuns: runs(1_000) },
    );
  });
});
