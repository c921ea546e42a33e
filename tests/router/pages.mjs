// A page asks for the pages beside what windows show. Arguments: the client, and the windows.
const { pageAfter, pageBefore } = await import(process.argv[2]);
const asked = JSON.parse(process.argv[3]).map((window) => [pageBefore(window, 5) ?? null, pageAfter(window, 5) ?? null]);
console.log(JSON.stringify(asked));
