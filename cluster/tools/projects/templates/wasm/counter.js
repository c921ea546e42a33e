/* A counter that anyone can increment. document.json declares its state and messages; moot.js documents the API. */
import { document } from "./moot.js";

export const handle = document((call) => {
  if (call.is("message", "add")) {
    const { amount } = call.args;
    if (amount < 1 || amount > 100) return call.refuse("TooMuch");
    const total = call.state.total + amount;
    call.replace("/total", total);
    return total;
  }
});
