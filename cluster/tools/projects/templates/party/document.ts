/** One room of Snack Grab. Everyone secretly grabs a snack, and scores its points unless somebody else grabbed it too. */
import { anyone, bool, datetime, document, hours, int, list, literal, maybe, principal, record, refusal, seconds, str, table } from "moot-client/document";
import type { Ctx, Policy, Values } from "moot-client/document";

const PLAYERS_MAX = 8;
const POINTS_TO_WIN = 20;
const ROUND = seconds(30);

export const BadName = refusal("Choose a name of 1 to 16 characters.");
export const NameTaken = refusal("Another player has that name.");
export const RoomFull = refusal("This room is full.");
export const TooFew = refusal("It takes two to play.");
export const NotNow = refusal("That round cannot start now.");
export const TooLate = refusal("Your last tap came too late for its round.");
export const NoSuchSnack = refusal("That snack is not on the table.");

const Player = record("Player", { id: principal, name: str, score: int.default(0), isAway: bool.default(false) });
const Grab = record("Grab", { player: principal, snack: int });

export const room = document({
  space: "template",
  version: 1, // increase it when you change `state` after a deployment
  gate: anyone, // whoever has the room's code
  guests: true, // visitors get an identity without signing in
  deleteAfter: hours(1), // without commands or viewers
  state: {
    phase: literal("lobby", "grabbing", "revealed").default("lobby"),
    round: int.default(0), // never reset, so that it also tells the rounds of two games apart
    players: table(Player, "id"),
    snacks: list(int), // a snack is identified by its points
    grabs: table(Grab, "player"),
    deadline: maybe(datetime),
    winner: maybe(str), // a name, because the player may leave
  },
  visible: {
    phase: anyone,
    round: anyone,
    players: anyone,
    snacks: anyone,
    grabs: (doc, who, row) => doc.phase === "revealed" || row.player === who, // hidden rows never leave the server
    deadline: anyone,
    winner: anyone,
  },
});

type Room = Values<typeof room.state>;
const isPlayer: Policy<typeof room.state> = (doc, who) => doc.players.has(who);

/** Adds a player, or brings back one who was away. */
export const join = room.message({
  args: { name: str },
  run(doc, ctx, args) {
    const name = args.name.trim();
    if (!name || name.length > 16) throw new BadName();
    const others = doc.players.values().filter(({ id }) => id !== ctx.sender);
    if (others.length >= PLAYERS_MAX) throw new RoomFull();
    if (others.some((other) => other.name === name)) throw new NameTaken();
    doc.players.put({ id: ctx.sender, name, score: doc.players.get(ctx.sender)?.score ?? 0 });
  },
});

export const leave = room.message({
  run(doc, ctx) {
    doc.players.delete(ctx.sender);
    if (doc.phase !== "grabbing") return;
    doc.grabs.delete(ctx.sender);
    revealIfReady(doc, ctx);
  },
});

// A phone that was offline delivers its messages late, so `start` and `grab` name their round.
export const start = room.message({
  args: { round: int },
  allow: isPlayer,
  run(doc, ctx, { round }) {
    doc.players.get(ctx.sender)!.isAway = false;
    if (round <= doc.round) return; // another player was faster
    if (round > doc.round + 1 || doc.phase === "grabbing") throw new NotNow();
    if (doc.players.size < 2) throw new TooFew();
    if (doc.winner) for (const player of doc.players) player.score = 0;
    doc.winner = null;
    doc.round = round;
    doc.phase = "grabbing";
    doc.snacks = ctx.shuffled([1, 2, 3, 4, 5, 6, 7, 8, 9]).slice(0, doc.players.size + 1);
    doc.grabs.clear();
    doc.deadline = new Date(ctx.now.getTime() + ROUND);
    ctx.at(doc.deadline, timeUp);
  },
});

export const grab = room.message({
  args: { round: int, snack: int },
  allow: isPlayer,
  run(doc, ctx, { round, snack }) {
    if (round !== doc.round || doc.phase !== "grabbing") throw new TooLate();
    if (!doc.snacks.includes(snack)) throw new NoSuchSnack();
    doc.grabs.put({ player: ctx.sender, snack });
    doc.players.get(ctx.sender)!.isAway = false;
    revealIfReady(doc, ctx);
  },
});

export const timeUp = room.alarm({ run: reveal });

/** Who has grabbed, but not what. */
export const ready = room.view({ returns: list(principal), run: (doc) => doc.grabs.keys() });

export const goal = room.view({ returns: int, run: () => POINTS_TO_WIN });

/** Nobody waits for a player who missed the previous round. */
function revealIfReady(doc: Room, ctx: Ctx) {
  if (doc.players.values().every(({ id, isAway }) => isAway || doc.grabs.has(id))) reveal(doc, ctx);
}

function reveal(doc: Room, ctx: Ctx): undefined {
  ctx.cancel(timeUp);
  doc.phase = "revealed";
  doc.deadline = null;
  for (const player of doc.players) player.isAway = !doc.grabs.has(player.id);
  for (const snack of doc.snacks) {
    const takers = doc.grabs.values().filter((row) => row.snack === snack);
    if (takers.length === 1) doc.players.get(takers[0].player)!.score += snack;
  }
  const [first, second] = doc.players.values().sort((a, b) => b.score - a.score);
  if (first && first.score >= POINTS_TO_WIN && first.score !== second?.score) doc.winner = first.name; // a tie plays on
}
