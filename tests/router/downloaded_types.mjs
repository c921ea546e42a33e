// Prints the types of the files that the client downloads, small and in chunks. Arguments: the module, and the stored types.
const [module, ...types] = process.argv.slice(2);
const { download } = await import(module);

async function typeOf(value) {
  const submit = async (_, { read }) => ({ value: read.blob === "hash" ? value : { data: "" } });
  return (await download({ client: { submit } }, { hash: "hash" })).type;
}

const told = [];
for (const media_type of types) told.push([await typeOf({ data: "", media_type }), await typeOf({ hash: "hash", size: 1, media_type })]);
console.log(JSON.stringify(told));
