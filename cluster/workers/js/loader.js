// The module hooks with which main.js imports a compiled workers.ts without writing a file.

let compiled;

export function initialize(data) {
  compiled = data;
}

export function load(url, context, next) {
  return url === compiled.url ? { format: "module", source: compiled.source, shortCircuit: true } : next(url, context);
}
