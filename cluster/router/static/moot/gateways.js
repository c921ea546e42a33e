// Gateway selection and failover, equivalent to cluster/foundation/session/client_gateways.py.
//
// A gateway that cannot reach a document's leader names gateways that can, and the client moves to one of them. It then avoids
// the previous gateway with exponential backoff. Other addresses that the cluster advertises are spares, used when all others
// fail.

export const LEARNT_MAX = 16;
const AVOID_MIN_MS = 1000;
const AVOID_MAX_MS = 10_000;

export class Gateways {
  /** given: the addresses from the page, which are never forgotten. jitter: random numbers from 0 to 1. */
  constructor(given, jitter) {
    this.given = [...given];
    this.order = [...given];
    this.told = [];
    this.jitter = jitter;
    this.avoided = new Map();
  }

  /** The address for the next connection. All take turns. */
  take() {
    this.order.push(this.order.shift());
    return this.order.at(-1);
  }

  /** Replaces the spare gateways. */
  learn(others) {
    this.told = others.slice(0, LEARNT_MAX);
  }

  /** The spare gateways that may be tried now. */
  spare(now) {
    return this.openTo(this.told.filter((address) => !this.order.includes(address)), "", now);
  }

  /** An address that was learnt is not of this cluster. */
  forget(address) {
    this.told = this.told.filter((each) => each !== address);
    this.order = this.order.filter((each) => each !== address);
  }

  /** Those of the named gateways that the page may move to now, best first. If there is none, it stays here. */
  openTo(named, here, now) {
    return named.filter((address) => address !== here && (this.avoided.get(address)?.until ?? now) <= now);
  }

  /** Avoids a gateway that could not serve the page, or could not be reached. */
  avoid(address, now) {
    let { until, times } = this.avoided.get(address) ?? { until: now, times: 0 };
    this.avoided.delete(address);
    if (now - until > AVOID_MAX_MS) times = 0;
    const length = Math.min(AVOID_MIN_MS * 2 ** times, AVOID_MAX_MS) * (0.5 + this.jitter());
    this.avoided.set(address, { until: now + length, times: times + 1 });
    if (this.avoided.size > LEARNT_MAX + this.given.length) this.avoided.delete(this.avoided.keys().next().value);
  }

  /** Uses this address next. */
  prefer(address) {
    this.order = this.order.filter((each) => each !== address);
    if (this.order.length >= LEARNT_MAX + this.given.length)
      this.order.splice(this.order.findLastIndex((known) => !this.given.includes(known)), 1);
    this.order.unshift(address);
  }
}
