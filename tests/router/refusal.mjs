// Arguments: the client, and the frame with which a document refuses a message. Writes what the page reads of it.
const { Refused } = await import(process.argv[2]);
const error = new Refused(JSON.parse(process.argv[3]).events[0].reply.error);
console.log(JSON.stringify([error.name, error.arguments, error.fields]));
