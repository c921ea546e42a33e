/* Answers what an earlier call has left behind, like remains.wat: a variable, a property of all objects, the last request. In a
   fresh instance it is "11". It also counts, so that a read of another call would show. */
(() => {
  let calls = 0;
  const asked = [];
  return (text) => {
    const { name } = JSON.parse(text);
    const total = JSON.parse(mootRead("total", ""));
    if (name === "twice") return JSON.stringify({ ok: 2 * total });
    calls += 1;
    Object.prototype.calls = (Object.prototype.calls ?? 0) + 1;
    asked.push(text);
    if (name === "fail") Date.now();
    if (name === "grow") new Uint8Array(12 << 20).fill(1);
    const now = { found: `${calls}${{}.calls}`, total: total + asked.length };
    const patch = Object.entries(now).map(([field, value]) => ({ op: "replace", path: `/${field}`, value }));
    return JSON.stringify({ ok: null, patch });
  };
})();
