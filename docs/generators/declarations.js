// Prints the exports of an npm package as JSON, by entry point: node declarations.js FOLDER
//
// Signatures are abridged for reading: a type is left out if it is long, or has a meaning only to the type checker.
// Declarations with the tag @hidden are left out too.

import { readFileSync } from "node:fs";
import { join } from "node:path";
import ts from "typescript";

const TYPE_LENGTH_MAX = 80;

const folder = process.argv[2];
const manifest = JSON.parse(readFileSync(join(folder, "package.json"), "utf8"));
const files = Object.entries(manifest.exports).map(([path, { types }]) => [manifest.name + path.slice(1), join(folder, types)]);
const program = ts.createProgram(files.map(([, file]) => file), { noLib: true, types: [], module: ts.ModuleKind.NodeNext });
const checker = program.getTypeChecker();

const resolved = (symbol) => (symbol?.flags & ts.SymbolFlags.Alias ? checker.getAliasedSymbol(symbol) : symbol);
const declarationOf = (name) => resolved(checker.getSymbolAtLocation(name))?.declarations?.[0];
const isHidden = (node) => ts.getJSDocTags(node).some((tag) => tag.tagName.text === "hidden");
const isListed = (node) => ts.getCombinedModifierFlags(node) & ts.ModifierFlags.Export && !isHidden(node);
/** Whether the declaration exists only to make the compiler report an unsupported feature. */
const isPlaceholder = (node) => node.type?.typeName?.text === "NotYet";

/** Follows private aliases. Of a conditional type or an intersection, returns the first part, which is the usual form. */
function unwrapped(type) {
  if (!type) return undefined;
  if (ts.isConditionalTypeNode(type)) return unwrapped(type.trueType);
  if (ts.isIntersectionTypeNode(type)) return unwrapped(type.types[0]);
  const target = type.typeName && declarationOf(type.typeName);
  return target?.type && !isListed(target) ? unwrapped(target.type) : type;
}

/** Whether the type mentions a type parameter, or a type of this package that the reference does not list. */
function isOpaque(node) {
  const target = node.typeName && declarationOf(node.typeName);
  return (target && !isListed(target)) || ts.forEachChild(node, isOpaque);
}

/** Returns the abridged text of a type, or undefined. */
function typeText(type) {
  if (!type) return undefined;
  const target = type.typeName && declarationOf(type.typeName);
  if (target && isListed(target)) return type.typeName.text;
  if (target?.type?.typeName && declarationOf(target.type.typeName)) return typeText(target.type);
  const text = type.getText().replace(/\s+/g, " ");
  if (!isOpaque(type) && text.length <= TYPE_LENGTH_MAX) return text;
  if (["Promise", "AsyncGenerator"].includes(type.typeName?.text)) return `${type.typeName.text}<${typeText(type.typeArguments[0]) ?? "…"}>`;
  return undefined;
}

const nameOf = (node) => node.name.getText() + (node.questionToken ? "?" : "");
const annotated = (text, type) => [text, typeText(type)].filter(Boolean).join(": ");

/** Returns a name, with the names of its parameters if it is a callback. */
function outline(node) {
  const parameters = node.parameters ?? node.type?.parameters;
  return nameOf(node) + (parameters ? `(${parameters.map(nameOf).join(", ")})` : "");
}

/** Returns the text of a parameter. The object that declares a part of a document, `of`, appears without its name. */
function parameterText(node) {
  const type = unwrapped(node.type);
  if (node.dotDotDotToken) return type.elements?.map(parameterText).join(", ") ?? `...${nameOf(node)}`;
  if (type.members) return `${nameOf(node) === "of" ? "" : `${nameOf(node)}: `}{ ${type.members.map(outline).join(", ")} }`;
  return typeText(node.type) ? annotated(nameOf(node), node.type) : outline(node);
}

function signature(node) {
  const callable = node.parameters ? node : unwrapped(node.type);
  const name = ts.isConstructorDeclaration(node) ? `new ${node.parent.name.text}` : nameOf(node);
  if (!callable?.parameters || ts.isConstructorTypeNode(callable)) return annotated(name, node.type);
  return annotated(`${name}(${callable.parameters.map(parameterText).join(", ")})`, callable.type);
}

/** Returns the paragraphs of a doc comment, and one for each @param. */
function paragraphs(node) {
  const comment = ts.getJSDocCommentsAndTags(node).findLast(ts.isJSDoc);
  const tags = (comment?.tags ?? []).filter(ts.isJSDocParameterTag);
  const texts = [...(comment?.comment?.split("\n\n") ?? []), ...tags.map((tag) => `\`${tag.name.text}\`: ${tag.comment}`)];
  return texts.map((text) => text.replace(/\s+/g, " "));
}

const basesOf = (node) => (node.heritageClauses ?? []).flatMap((clause) => clause.types.map((type) => type.expression));

/** Returns the members of a class or interface and its private bases, or the documented members of inline object types. */
function membersOf(node) {
  if (node.members) {
    const inherited = basesOf(node).map(declarationOf).filter((base) => base && !isListed(base));
    return [...inherited.flatMap(membersOf), ...node.members];
  }
  const inline = [...(node.parameters ?? []), node].flatMap((each) => each.type?.members ?? []);
  return inline.filter((member) => paragraphs(member).length > 0);
}

/** Describes declarations. The overloads of one name become one item. */
function described(nodes) {
  const items = new Map();
  for (const node of nodes.filter((each) => !isHidden(each) && !isPlaceholder(each))) {
    const name = ts.isConstructorDeclaration(node) ? "constructor" : node.name?.text;
    if (!name) continue;
    if (!items.has(name)) {
      const bases = basesOf(node).filter((base) => !declarationOf(base) || isListed(declarationOf(base)));
      items.set(name, { name, signatures: [], paragraphs: [], bases: bases.map((base) => base.text), members: described(membersOf(node)) });
    }
    const item = items.get(name);
    item.is_constant = ts.isVariableDeclaration(node);
    item.paragraphs.push(...paragraphs(node));
    if (!node.members && !ts.isTypeAliasDeclaration(node)) item.signatures.push(signature(node));
  }
  return [...items.values()];
}

function exportsOf(file) {
  const symbols = checker.getExportsOfModule(checker.getSymbolAtLocation(program.getSourceFile(file)));
  const fileIndex = (node) => program.getSourceFiles().indexOf(node.getSourceFile());
  const nodes = symbols.flatMap((symbol) => resolved(symbol).declarations).filter(isListed);
  return described(nodes.sort((a, b) => fileIndex(a) - fileIndex(b) || a.pos - b.pos));
}

console.log(JSON.stringify(Object.fromEntries(files.map(([name, file]) => [name, exportsOf(file)]))));
