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
  await ann.send("start");
  return { room, ann, ben, screen, snacks: screen.view.snacks };
}

test("a snack that two players grab scores nothing", async () => {
  const { ann, ben, screen, snacks } = await playing();
  await ann.send("grab", { snack: snacks[0] });
  await ben.send("grab", { snack: snacks[0] });
  expect(screen.view).toMatchObject({ phase: "revealed", players: { [ann.who]: { score: 0 }, [ben.who]: { score: 0 } } });
});

test("the round is scored when time is up", async () => {
  const { room, ann, ben, screen, snacks } = await playing();
  await ann.send("grab", { snack: snacks[0] });
  await room.advance(seconds(30));
  expect(screen.view.players[ann.who].score).toBe(snacks[0]);
  await expect(ben.send("grab", { snack: snacks[1] })).rejects.toMatchObject({ name: "NotNow" });
});

test("grabs are secret during the round", async () => {
  const scenario = async (choice: number) => {
    const { ann, snacks } = await playing();
    await ann.send("grab", { snack: snacks[choice] });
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
