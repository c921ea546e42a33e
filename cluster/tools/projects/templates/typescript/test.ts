import { simulate } from "moot-client/test";
import { expect, test } from "vitest";

import type * as module from "./template";

test("everybody sees what anybody adds", async () => {
  const template = await simulate<typeof module>();
  const alice = template.visitor("alice@acme"), ben = template.visitor("ben@acme");
  const screen = await ben.watch();
  expect(await alice.send("add", { amount: 2 })).toBe(2);
  expect(screen.view).toEqual({ total: 2 });
});

test("too much at once is refused and changes nothing", async () => {
  const template = await simulate<typeof module>();
  const alice = template.visitor("alice@acme");
  await expect(alice.send("add", { amount: 1000 })).rejects.toMatchObject({ name: "TooMuch" });
  expect(await alice.view()).toEqual({ total: 0 });
});
