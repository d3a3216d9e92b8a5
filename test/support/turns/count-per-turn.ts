export type WorkPerTurn = { readonly total: number; readonly mostInOneTurn: number };

/** Runs `work`, and counts how often it calls `count` in each turn of the event loop. */
export async function countPerTurn(work: (count: () => void) => Promise<void>): Promise<WorkPerTurn> {
  let [total, inTurn, mostInOneTurn] = [0, 0, 0];
  let immediate = setImmediate(nextTurn);
  function nextTurn(): void {
    inTurn = 0;
    immediate = setImmediate(nextTurn);
  }
  try {
    await work(() => {
      total += 1;
      inTurn += 1;
      mostInOneTurn = Math.max(mostInOneTurn, inTurn);
    });
  } finally {
    clearImmediate(immediate);
  }
  return { total, mostInOneTurn };
}
