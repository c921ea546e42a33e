/** One room of Snack Grab. Everyone secretly grabs a snack, and scores its points unless somebody else grabbed it too. */
import { anyone, datetime, document, hours, int, list, literal, maybe, principal, record, refusal, seconds, str, table } from "moot-client/document";
import type { Ctx, Policy, Values } from "moot-client/document";

const PLAYERS_MAX = 8;
const ROUND = seconds(30);

export const BadName = refusal("Choose a name of 1 to 16 characters.");
export const RoomFull = refusal("This room is full.");
export const TooFew = refusal("It takes two to play.");
export const NotNow = refusal("The game has moved on.");
export const NoSuchSnack = refusal("That snack is not on the table.");

const Player = record("Player", { id: principal, name: str, score: int.default(0) });
const Grab = record("Grab", { player: principal, snack: int });

export const room = document({
  space: "template",
  version: 1, // increase it when you change `state` after a deployment
  gate: anyone, // whoever has the room's code
  guests: true, // visitors get an identity without signing in
  deleteAfter: hours(1), // without commands or viewers
  state: {
    phase: literal("lobby", "grabbing", "revealed").default("lobby"),
    players: table(Player, "id"),
    snacks: list(int), // a snack is identified by its points
    grabs: table(Grab, "player"),
    deadline: maybe(datetime),
  },
  visible: {
    phase: anyone,
    players: anyone,
    snacks: anyone,
    grabs: (doc, who, row) => doc.phase === "revealed" || row.player === who, // hidden rows never leave the server
    deadline: anyone,
  },
});

const isPlayer: Policy<typeof room.state> = (doc, who) => doc.players.has(who);

export const join = room.message({
  args: { name: str },
  run(doc, ctx, { name }) {
    if (!name.trim() || name.length > 16) throw new BadName();
    const known = doc.players.get(ctx.sender);
    if (!known && doc.players.size >= PLAYERS_MAX) throw new RoomFull();
    doc.players.put({ id: ctx.sender, name: name.trim(), score: known?.score ?? 0 });
  },
});

export const start = room.message({
  allow: isPlayer,
  run(doc, ctx) {
    if (doc.phase === "grabbing") throw new NotNow();
    if (doc.players.size < 2) throw new TooFew();
    doc.phase = "grabbing";
    doc.snacks = ctx.shuffled([1, 2, 3, 4, 5, 6, 7, 8, 9]).slice(0, doc.players.size + 1);
    doc.grabs.clear();
    doc.deadline = new Date(ctx.now.getTime() + ROUND);
    ctx.at(doc.deadline, timeUp);
  },
});

export const grab = room.message({
  args: { snack: int },
  allow: isPlayer,
  run(doc, ctx, { snack }) {
    if (doc.phase !== "grabbing") throw new NotNow();
    if (!doc.snacks.includes(snack)) throw new NoSuchSnack();
    doc.grabs.put({ player: ctx.sender, snack });
    if (doc.grabs.size === doc.players.size) reveal(doc, ctx);
  },
});

export const timeUp = room.alarm({ run: reveal });

/** Who has grabbed, but not what. */
export const ready = room.view({ returns: list(principal), run: (doc) => doc.grabs.keys() });

function reveal(doc: Values<typeof room.state>, ctx: Ctx): undefined {
  ctx.cancel(timeUp);
  doc.phase = "revealed";
  doc.deadline = null;
  for (const snack of doc.snacks) {
    const takers = doc.grabs.values().filter((row) => row.snack === snack);
    if (takers.length === 1) doc.players.get(takers[0].player)!.score += snack;
  }
}
