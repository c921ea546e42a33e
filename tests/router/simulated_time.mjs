// A clock for a page whose pauses take no time: they end in their order, and the time moves on to each.
let lastTimer = 0;
const timers = new Map();
export const clock = { time: 0 };
performance.now = () => clock.time;
globalThis.clearTimeout = (timer) => { timers.delete(timer); };
globalThis.setTimeout = (step, pause = 0) => {
  timers.set(++lastTimer, { step, at: clock.time + pause });
  return lastTimer;
};

export async function runUntil(probe) {
  while (!probe() && clock.time < 600_000) {
    await new Promise(setImmediate);
    const [timer, { step, at }] = [...timers].reduce((first, other) => (other[1].at < first[1].at ? other : first));
    timers.delete(timer);
    clock.time = Math.max(clock.time, at);
    step();
  }
}
