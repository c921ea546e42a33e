import { hours, seconds } from "moot-client/document";
import { assertHidden, simulate } from "moot-client/test";
import { expect, test } from "vitest";

import type * as module from "./template";

/** A room in its first round, with Ben's screen. */
async function playing() {
  const room = await simulate<typeof module>();
  const ann = room.guest("ann"), ben = room.guest("ben");
  const screen = await ben.watch();
  await ann.send("join", { name: "Ann" });
  await ben.send("join", { name: "Ben" });
  await ann.send("start", { round: 1 });
  return { room, ann, ben, screen, snacks: screen.view.snacks };
}

test("a snack that two players grab scores nothing", async () => {
  const { ann, ben, screen, snacks } = await playing();
  await ann.send("grab", { round: 1, snack: snacks[0] });
  await ben.send("grab", { round: 1, snack: snacks[0] });
  expect(screen.view).toMatchObject({ phase: "revealed", players: { [ann.who]: { score: 0 }, [ben.who]: { score: 0 } } });
});

test("the round is scored when time is up", async () => {
  const { room, ann, ben, screen, snacks } = await playing();
  await ann.send("grab", { round: 1, snack: snacks[0] });
  await room.advance(seconds(30));
  expect(screen.view.players[ann.who].score).toBe(snacks[0]);
  await expect(ben.send("grab", { round: 1, snack: snacks[1] })).rejects.toMatchObject({ name: "TooLate" });
});

test("a late tap or start does not affect another round", async () => {
  const { room, ann, ben, screen } = await playing();
  await room.advance(seconds(30));
  await ben.send("start", { round: 1 });
  expect(screen.view).toMatchObject({ round: 1, phase: "revealed" });
  await ann.send("start", { round: 2 });
  await expect(ben.send("grab", { round: 1, snack: screen.view.snacks[0] })).rejects.toMatchObject({ name: "TooLate" });
});

test("nobody waits for a player who missed a round, until that player returns", async () => {
  const { room, ann, ben, screen } = await playing();
  await room.advance(seconds(30));
  await ann.send("start", { round: 2 });
  await ann.send("grab", { round: 2, snack: screen.view.snacks[0] });
  expect(screen.view.phase).toBe("revealed");
  await ben.send("join", { name: "Ben" });
  await ann.send("start", { round: 3 });
  await ann.send("grab", { round: 3, snack: screen.view.snacks[0] });
  expect(screen.view.phase).toBe("grabbing");
});

test("a player who leaves takes no snack, and delays nobody", async () => {
  const { room, ann, ben, screen, snacks } = await playing();
  const cy = room.guest("cy");
  await cy.send("join", { name: "Cy" });
  await ann.send("grab", { round: 1, snack: snacks[0] });
  await cy.send("grab", { round: 1, snack: snacks[0] });
  await cy.send("leave");
  await ben.send("leave");
  expect(Object.values(screen.view.players)).toMatchObject([{ name: "Ann", score: snacks[0] }]);
});

test("the first to reach the goal wins, and the next game starts from zero", async () => {
  const { ann, ben, screen } = await playing();
  while (screen.view.players[ann.who].score < screen.view.goal) {
    expect(screen.view.winner).toBeNull();
    if (screen.view.phase === "revealed") await ann.send("start", { round: screen.view.round + 1 });
    const { round, snacks } = screen.view;
    await ann.send("grab", { round, snack: Math.max(...snacks) });
    await ben.send("grab", { round, snack: Math.min(...snacks) });
  }
  expect(screen.view.winner).toBe("Ann");
  await ben.send("start", { round: screen.view.round + 1 });
  expect(screen.view).toMatchObject({ winner: null, players: { [ann.who]: { score: 0 } } });
});

test("grabs are secret during the round", async () => {
  const scenario = async (choice: number) => {
    const { ann, snacks } = await playing();
    await ann.send("grab", { round: 1, snack: snacks[choice] });
  };
  const { ben } = await playing();
  await assertHidden(scenario, { secrets: [0, 1], viewer: ben.who });
});

test("an abandoned room is deleted", async () => {
  const { room, ann, screen } = await playing();
  await screen.close();
  await room.advance(hours(2));
  // On a secure cluster, later visitors get UNKNOWN_DOCUMENT instead, so pages must handle both.
  await expect(ann.view()).rejects.toMatchObject({ reason: "DOCUMENT_DELETED" });
});
