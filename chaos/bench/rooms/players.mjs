// The workload and its checker. A position is a function of the player and the move's number, so every row can be verified.
import { totals } from "./schedule.mjs";

const xOf = (player, move) => (player.number * 7919 + move * 104_729) % 100_003;
const yOf = (player, move) => (player.number * 613 + move * 7907) % 100_019;

/** A member of a room, which is a `key` and a map of `players` by name. */
export class Player {
  constructor(number, room) {
    Object.assign(this, { number, room, name: `p${number}@bench`, seat: room.players.size, moves: 0 });
    this.undelivered = new Map(); // by move
    this.seen = []; // the latest move of each seat
    room.players.set(this.name, this);
  }

  /** Returns the payload of the next move. Its latency from `dueAt` to each other member will be appended to `latencies`. */
  move(dueAt, latencies) {
    const move = ++this.moves;
    this.undelivered.set(move, { dueAt, waiting: this.room.players.size, latencies });
    totals.sent++;
    return { x: xOf(this, move), y: yOf(this, move) };
  }

  /** Verifies a row that this player received. A server may merge changes, so a row also delivers the moves before it. */
  saw(row) {
    const mover = this.room.players.get(row.name);
    if (!mover) this.reject(row, "a player of another room");
    const before = this.seen[mover.seat] ?? 0;
    if (row.moves < before) this.reject(row, "an outdated row");
    if (row.moves > mover.moves) this.reject(row, "a move that was never sent");
    if (row.x !== xOf(mover, row.moves) || row.y !== yOf(mover, row.moves)) this.reject(row, "a wrong position");
    for (let move = before + 1; move <= row.moves; move++) {
      const message = mover.undelivered.get(move);
      if (mover !== this) message.latencies.push(performance.now() - message.dueAt);
      if (--message.waiting === 0) {
        mover.undelivered.delete(move);
        totals.delivered++;
      }
    }
    this.seen[mover.seat] = row.moves;
  }

  reject(value, what) {
    throw new Error(`${this.name} received ${what}: ${JSON.stringify(value)}`);
  }
}
