// Tests two users in a real browser. Requires Chrome or Chromium; set CHROME to its path if it is not found.

import { existsSync } from "node:fs";
import test from "node:test";
import { chromium } from "playwright-core";
import { createServer } from "vite";

const places = ["/usr/bin/chromium", "/usr/bin/google-chrome", "/Applications/Google Chrome.app/Contents/MacOS/Google Chrome"];
const executablePath = [process.env.CHROME, ...places].find((place) => place && existsSync(place));

test("what ann adds, ben sees", { skip: !executablePath && "there is no Chrome: name one in CHROME" }, async (t) => {
  const server = await createServer({ server: { host: "127.0.0.1", port: 0 } });
  t.after(() => server.close());
  await server.listen();
  const browser = await chromium.launch({ executablePath, chromiumSandbox: process.getuid?.() !== 0 });
  t.after(() => browser.close());
  const open = async (who) => {
    const page = await browser.newPage();
    page.on("dialog", (asked) => asked.accept(who));
    await page.goto(`http://127.0.0.1:${server.httpServer.address().port}`);
    await page.getByText("Log in").click();
    return page;
  };
  const [ann, ben] = [await open("ann@acme"), await open("ben@acme")];
  await ann.fill("input", "tea");
  await ann.press("input", "Enter");
  await ben.getByText("tea").waitFor();
});
