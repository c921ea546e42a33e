/* Whatever handlers do. Recorded calls depend on this text. */
(() => {
  let calls = 0;
  const seen = [];
  return (request) => {
    const { name, rows, text, at } = JSON.parse(request);
    calls++;
    seen.push(text);
    const found = {
      sum: () => Object.values(JSON.parse(mootRead("rows", ""))).reduce((sum, row) => sum + row.cents, 0),
      each: () => rows.map((row) => JSON.parse(mootRead("rows", row) || "null")),
      sort: () => text.split("").sort().join("") + text.replace(/[aeiou]+/g, (found) => found.length),
      date: () => [new Date(at).toISOString(), Date.parse(new Date(at).toISOString()) === at],
      big: () => (BigInt(at) ** 9n).toString(36) + (at / 7).toFixed(9),
      room: () => new Uint8Array(at % 9e6).length,
    }[name]();
    return JSON.stringify({ found, calls, seen });
  };
})();
