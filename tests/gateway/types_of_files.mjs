// Downloads a file of each media type. Arguments: the module for files, and the types. Prints the type of each Blob.
const [module, ...types] = process.argv.slice(2);
const { download } = await import(module);

const told = {};
for (const media_type of types) {
  const client = { submit: async () => ({ value: { data: "dGVh", hash: "h", size: 3, media_type } }) };
  told[media_type] = (await download({ client }, { hash: "h" })).type;
}
console.log(JSON.stringify(told));
